/** A node without a replica forwards a write after the region of its nearest replica is lost. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { lose } from "../commit/lost_region.ts";

const replicas = ["a", "b", "c"];
const topology = withMeta(parseTopology({
  nodes: [...replicas, "d"].map((name) => ({ name, region: name })),
  groups: [{ name: "g", acceptors: replicas, learners: replicas, keys: [{ from: "", to: null }] }],
}));
/** Nodes c and d are close. */
const delayMs = (from: number, to: number) => from === to ? 0 : from + to === 7 ? 10 : 40;

for (const driver of ["udp", "h2"] as const) {
  test.each([3_500, 5_500])(
    `over ${driver}, it avoids a replica that has been deaf for %d ms`,
    async (ms) => {
      await using cluster = await Cluster.start(topology, {
        delayMs,
        options: () => ({ links: { driver } }),
      });
      await cluster.settled();
      const put = () => cluster.node("d").kv.put("key", "");
      // The node measures the distances meanwhile.
      for (let second = 0; second < 8; second++) await put().then(() => cluster.sleep(1_000));
      lose(cluster, ["c"], "deaf");
      await cluster.sleep(ms);
      expect(await cluster.time(put)).toBeLessThan(3_000 + 200);
    },
  );
}
