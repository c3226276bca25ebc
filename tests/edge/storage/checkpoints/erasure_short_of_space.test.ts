/** Erasures on a node that has dropped history for space, and so compacts one file at a time. */
import { expect } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { HistoryKeeper } from "../../../../edge/node/disk/history.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith } from "./erasure_kit.ts";

onVirtualTime();

const secret = "ERASE-ME";
const topology = withMeta(parseTopology({
  nodes: [{ name: "n1" }],
  groups: [{ name: "first", keys: [{ to: "m" }] }, { name: "second", keys: [{ from: "m" }] }],
}));

/** As on a disk whose live data leaves less than the margin, so that the history is dropped again and again. */
function shortOfSpace(): Disposable {
  const original = Object.getOwnPropertyDescriptor(HistoryKeeper.prototype, "isReclaiming")!;
  Object.defineProperty(HistoryKeeper.prototype, "isReclaiming", { get: () => true });
  return {
    [Symbol.dispose]: () => void Object.defineProperty(HistoryKeeper.prototype, "isReclaiming", original),
  };
}

slow.test.each([["the same", "a/"], ["another", "z/"]])(
  "an erasure completes while writes to %s group keep the compaction busy",
  async (_, prefix) => {
    await using cluster = await Cluster.start(topology, {
      durability: "async",
      segmentBytes: 64 << 10,
      serviceLimits: { dataFileBytes: 20_000, historyBytes: 1 },
      options: hurried(),
    });
    await cluster.settled();
    const db = cluster.node(1);
    // The file is so full that no compaction would choose it for its waste.
    await db.kv.put(`${prefix}tenant/k`, secret);
    for (let n = 0; n < 30; n++) await db.kv.put(`${prefix}kept/${n}`, "v".repeat(2_000));
    using _short = shortOfSpace();
    await db.kv.delete(`${prefix}tenant/k`);
    const id = (await db.kv.purge({ prefix: `${prefix}tenant/` })).erasure!;
    for (let n = 0; n < 1_200 && (n % 20 > 0 || !(await db.erasure(id)).complete); n++) {
      await db.kv.put(`busy/${(n * n + (n >> 3)) % 97}`, "v".repeat(2_000));
      await cluster.sleep(50);
    }
    expect((await db.erasure(id)).remaining).toEqual([]);
    expect(kindsWith(cluster, secret, "n1")).toEqual([]);
  },
);
