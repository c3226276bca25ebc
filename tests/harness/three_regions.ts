/** The regions a, b and c on the virtual clock, 20 ms apart. Each has one node and one group of its name, which owns `name/…`. */
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { withArbiters } from "./arbiter.ts";
import { Cluster } from "./cluster.ts";

const names = ["a", "b", "c"];
const regions = parseTopology({
  nodes: names.map((name) => ({ name })),
  groups: names.map((name, index) => ({
    name,
    keys: [{ from: index === 0 ? "" : name, to: names[index + 1] ?? null }],
    acceptors: [name],
    learners: [name],
  })),
});

/** Node `entry` has written the keys `a/0`, `b/0` and `c/0` in one transaction, so it is in contact with all groups. */
export async function startThreeRegions(entry: string, { hasArbiters = false } = {}): Promise<Cluster> {
  const topology = hasArbiters ? withArbiters(regions) : withMeta(regions);
  const cluster = await Cluster.start(topology, { delayMs: () => 20 });
  await cluster.settled();
  await cluster.node(entry).txn().put("a/0", "").put("b/0", "").put("c/0", "").commit();
  await cluster.sleep(200);
  return cluster;
}
