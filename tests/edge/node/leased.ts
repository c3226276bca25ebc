/** Whole nodes on virtual time, with the demo's distances and global data that all of them read under leases. */
import type { Millis } from "../../../core/ids.ts";
import { roundTripMs } from "../../../edge/cli/demo/distances.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

const regions = ["fra", "iad", "sin"];
export const [fra, iad, sin] = [1, 2, 3];
const globalGroup = 4;

/** One node in each region. fra coordinates the global data. */
export async function start(options: ClusterOptions = {}): Promise<Cluster> {
  const nodes = regions.map((region) => ({ name: region, region }));
  const topology = parseCluster({ nodes, regions: regions.map((name) => ({ name })), global: {} });
  const cluster = await Cluster.start(withMeta(topology), {
    durability: "sync",
    hasPageCache: true,
    delayMs: (from, to) => roundTripMs(regions[from - 1]!, regions[to - 1]!) / 2,
    ...options,
  });
  await cluster.settled();
  await leased(cluster);
  // The links leave slow start.
  for (const node of cluster.ids) await cluster.node(node).kv.put("global/flag", "old");
  await cluster.sleep(1_000);
  return cluster;
}

const viewOf = (cluster: Cluster, node: number) =>
  cluster.running(node).view().groups.find(({ group }) => group === globalGroup)!;

export const leased = (cluster: Cluster, nodes = cluster.ids): Promise<unknown> =>
  until("the nodes hold leases", () => nodes.every((node) => viewOf(cluster, node).holdsLease), 30_000);

export const text = async (cluster: Cluster, node: number, key: string): Promise<string | undefined> =>
  (await cluster.node(node).kv.get(key))?.text();

/** Starts a put every 20 ms while `act` runs, and returns how long each took. */
export async function writing(
  cluster: Cluster,
  node: number,
  act: () => Promise<unknown>,
): Promise<Millis[]> {
  const puts: Promise<Millis>[] = [];
  let isDone = false;
  const acted = act().finally(() => isDone = true);
  for (; !isDone; await cluster.sleep(20)) {
    puts.push(cluster.time(() => cluster.node(node).kv.put(`global/other/${puts.length}`, "x")));
  }
  await acted;
  return await Promise.all(puts);
}
