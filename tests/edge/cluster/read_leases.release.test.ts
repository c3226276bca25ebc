/** Holders of read leases as real processes, with the demo's distances. `npm run bench -- reads` times the same faults. */
import { expect, test } from "bun:test";
import {
  Counter,
  disturb,
  type Fault,
  heal,
  read,
  startGlobal,
  untilLeased,
} from "../../harness/global_data.ts";
import type { RealNode } from "../../harness/real_cluster.ts";

test(
  "no read is stale while holders are frozen past their lease, killed, cut off and restarted",
  async () => {
    await using cluster = await startGlobal(1, { middlebox: true });
    // The first is the coordinator.
    const [fra, iad, sin] = cluster.nodes as [RealNode, RealNode, RealNode];
    const story: [Fault, RealNode][] = [["frozen", sin], ["killed", fra], ["cut off", iad], [
      "restarted",
      sin,
    ]];
    for (const [fault, node] of story) {
      await untilLeased([node]);
      const counter = new Counter(cluster.nodes.filter((other) => other !== node), cluster.nodes);
      try {
        await counter.advanced();
        await disturb(cluster, node, fault, counter);
        await counter.advanced();
      } finally {
        heal(cluster);
        node.signal("SIGCONT");
        await counter[Symbol.asyncDispose]();
      }
      expect([fault, counter.stale, counter.reads > 0]).toEqual([fault, [], true]);
      expect(await read(node, counter.key)).toBeGreaterThanOrEqual(counter.visible);
    }
    await untilLeased(cluster.nodes);
  },
  240_000,
);
