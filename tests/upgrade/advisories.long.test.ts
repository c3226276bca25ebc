/** Nodes of 0.5.0 and of this release understand each other's advisories. forwarding_upgrade.long.test.ts covers the ping. */
import { expect, spyOn } from "bun:test";
import { join } from "node:path";
import { FullDisks } from "../../edge/node/disk/full_disks.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { RecordedCluster } from "../harness/recorded_cluster.ts";
import { until } from "../harness/until.ts";
import { peerReleases, testMs } from "./kit.ts";

const [{ commit, level }] = peerReleases;

needsRelease(commit)("a full disk stops writes at a node of the other release", async () => {
  await using older = await OlderRelease.of(commit);
  const { open } = await older.library();
  const { FullDisks: OlderDisks } = await import(join(older.directory, "edge/node/disk/full_disks.ts"));
  // Only to get hold of the two nodes' instances.
  using atOlder = spyOn(OlderDisks.prototype, "delivered");
  using atCurrent = spyOn(FullDisks.prototype, "delivered");
  await using cluster = await RecordedCluster.start({
    groups: [{ name: "main", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ from: "" }] }],
    releases: { n1: open, n3: open },
  });
  const outcomeAt = (name: "n1" | "n2"): Promise<string> =>
    cluster.nodes.get(name)!.kv.put("key", "value").then(() => "written", ({ message }) => message);
  await until(
    "n2 has the level",
    async () => (await cluster.nodes.get("n2")!.status()).commandLevel === level,
  );

  for (const [full, spy, other] of [["n2", atCurrent, "n1"], ["n1", atOlder, "n2"]] as const) {
    spy.mockClear();
    for (const name of ["n1", "n2"] as const) expect(await outcomeAt(name)).toBe("written");
    // That of n3 may be among them, which has no role in the group.
    const disks = new Set(spy.mock.contexts as FullDisks[]);
    for (const one of disks) one.setFull(true);
    await until(
      `${other} refuses`,
      async () => (await outcomeAt(other)).includes(`the disk is full at ${full}`),
    );
    for (const one of disks) one.setFull(false);
    await until(`${other} accepts`, async () => await outcomeAt(other) === "written");
  }
}, testMs);
