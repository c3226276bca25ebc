/** Kills nodes and cuts links, one trouble after the other, whatever the users of the cluster do meanwhile. */
import type { RealCluster, RealNode } from "../harness/real_cluster.ts";
import { bridge, deafen, isolate, type Meddle } from "./network_faults.ts";

export type Trouble = (cluster: RealCluster, victim: RealNode) => Promise<void>;

const aWhile = (): Promise<void> => Bun.sleep(500 + Math.random() * 1_500);

async function restart(nodes: readonly RealNode[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.kill()));
  await aWhile();
  for (const node of nodes) node.start();
}

function cut(meddle: Meddle): Trouble {
  return async (cluster, victim) => {
    meddle(cluster.relay, victim, cluster);
    await aWhile();
    cluster.relay.heal();
  };
}

export const killOne: Trouble = (_, victim) => restart([victim]);

export const allTroubles: readonly Trouble[] = [
  killOne,
  cut(isolate),
  ({ nodes }) => restart(nodes),
  cut(deafen),
  cut(bridge),
];

/** Takes the troubles in turn, and the victims too. Returns how many there were; then all nodes are ready. */
export async function unrest(
  cluster: RealCluster,
  troubles: readonly Trouble[],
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
