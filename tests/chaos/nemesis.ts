/** Kills nodes and cuts links, one fault at a time, independently of the clients. */
import type { RealCluster, RealNode } from "../harness/real_cluster.ts";
import { elapse } from "../harness/until.ts";
import { bridge, deafen, isolate, type NetworkFault } from "./network_faults.ts";

export type Fault = (cluster: RealCluster, victim: RealNode) => Promise<void>;

const aWhile = (): Promise<void> => elapse(500 + Math.random() * 1_500, "the schedule of faults");

async function restart(nodes: readonly RealNode[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.kill()));
  await aWhile();
  for (const node of nodes) node.start();
}

function cut(injectNetworkFault: NetworkFault): Fault {
  return async (cluster, victim) => {
    injectNetworkFault(cluster.middlebox, victim, cluster);
    await aWhile();
    cluster.middlebox.heal();
  };
}

export const killOne: Fault = (_, victim) => restart([victim]);

export const allFaults: readonly Fault[] = [
  killOne,
  cut(isolate),
  ({ nodes }) => restart(nodes),
  cut(deafen),
  cut(bridge),
];

/** Cycles through the faults and the victims. Returns the number of faults, once all nodes are ready again. */
export async function runNemesis(
  cluster: RealCluster,
  troubles: readonly Fault[],
  isOver: (count: number) => boolean,
): Promise<number> {
  let count = 0;
  for (await aWhile(); !isOver(count); count++) {
    await troubles[count % troubles.length]!(cluster, cluster.nodes[count % cluster.nodes.length]!);
    await cluster.ready();
    await aWhile();
  }
  return count;
}
