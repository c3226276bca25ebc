/** What a restart of all nodes costs apart from CPU time. `npm run bench -- failover` measures it with real processes. */
import { expect } from "bun:test";
import { defaultLimits } from "../../../core/limits.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

slow.test("after a crash of all nodes, writes wait only for the last start and one election", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));
  await using cluster = await Cluster.start(topology, { durability: "sync", hasPageCache: true });
  await cluster.settled();
  for (const delaysMs of [[0, 0, 0], [0, 50, 100], [300, 0, 310], [0, 700, 700]]) {
    cluster.kill(...cluster.ids);
    const ms = await cluster.time(() =>
      Promise.all(cluster.ids.map(async (node, at) => {
        await cluster.sleep(delaysMs[at]!);
        await cluster.open(node);
        await cluster.node(node).kv.put("key", "value");
      }))
    );
    expect(ms - Math.max(...delaysMs)).toBeLessThan(2.5 * defaultLimits.electionMs);
  }
});
