/** A node recognizes a directory that its unit or container discards. */
import { expect, spyOn, test } from "bun:test";
import { Directory, whyDiscarded } from "../../../edge/backups/destinations/directory.ts";
import { DirectoryMarker } from "../../../edge/backups/schedule/directory_marker.ts";
import * as mountTable from "../../../edge/runtime/mounts.ts";
import { mountIn } from "../../../edge/runtime/mounts.ts";

const mounts = String.raw`
20 1 0:30 / / rw - overlay overlay rw
21 20 8:1 /volumes/a /data rw shared:1 - ext4 /dev/sda1 rw
22 20 0:31 / /run rw - tmpfs tmpfs rw
23 22 0:32 / /run/my\040disk rw - nfs4 nas:/ rw
24 20 8:1 /var/tmp /var/tmp rw - ext4 /dev/sda1 rw
25 24 8:1 /var/tmp/systemd-private-1-carillon@a.service-x/tmp /var/tmp rw - ext4 /dev/sda1 rw
`;

test.each([
  ["/var/tmp/b", "/data", "PrivateTmp"],
  ["/run/b", "/data", "in memory"],
  ["/database", "/data", "with the container"],
  ["/run/my disk/b", "/data", "fine"],
  ["/b", "/trial", "fine"],
])("backups in %s with data in %s: %s", (path, data, why) => {
  expect(whyDiscarded(mountIn(mounts, path)!, mountIn(mounts, data)) ?? "fine").toContain(why);
});

test("a node writes no backup to a directory that a reboot would delete", async () => {
  using _ = spyOn(mountTable, "mountOf").mockImplementation((path) =>
    Promise.resolve(mountIn(`1 0 0:1 / / rw - ${path.endsWith("/ram") ? "tmpfs" : "ext4"} none rw\n`, path))
  );
  await expect(new DirectoryMarker("/absent/data").check(new Directory("/absent/ram"))).rejects.toThrow(
    "is in memory",
  );
});
