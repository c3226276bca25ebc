// Nodes on one file system do not plan with the same free space.
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { usageAt } from "../../../edge/cluster/regions/balance/calls.ts";
import type { SharedDisk } from "../../../edge/node/disk/shared_disk.ts";
import type { Services } from "../../../services/services.ts";
import { Cluster } from "../../harness/cluster.ts";

const gib = 2 ** 30;

test("nodes on one disk respect each other's reservations, and divide it for the balancer", async () => {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })), {
    durability: "sync",
    runtime: (own) => ({
      ...own,
      openDisk: async (path) => ({
        ...await own.openDisk(path),
        space: () =>
          Promise.resolve({
            freeBytes: 10 * gib,
            totalBytes: 20 * gib,
            volume: path.endsWith("3") ? "b" : "a",
          }),
      }),
    }),
  });
  await cluster.settled();
  let isOver = false;
  const lack = async (node: string) => {
    await cluster.sleep(1_000);
    return (await cluster.at(node).context.room.reserve(
      node,
      { indexBytes: 0, dataBytes: 6 * gib },
      () => isOver,
    ))?.of;
  };
  expect([await lack("n1"), await lack("n2"), await lack("n3")]).toEqual([undefined, "disk", undefined]);
  const { sharedDisk } = cluster.at("n1") as Services & { sharedDisk: SharedDisk };
  const slow = spyOn(sharedDisk, "claim").mockReturnValue(new Promise(() => {}));
  expect(await lack("n2")).toBe("disk");
  slow.mockRestore();
  isOver = true;
  expect(await lack("n2")).toBeUndefined();

  const share = async (node: number) =>
    Math.round((await usageAt(cluster.at(1).context, node, { shards: [] })).disk.bytesMax / gib);
  expect([await share(1), await share(2), await share(3)]).toEqual([5, 5, 10]);
  cluster.kill("n2");
  await cluster.sleep(3_000);
  expect(await share(1)).toBe(5);
});
