/** Many regions on the virtual clock, each with three nodes and a group that only they have, and the traffic between them. */
import type { NodeId } from "../../core/ids.ts";
import { parseTopology, type Topology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { Prng } from "../sim/prng.ts";
import { Cluster } from "./cluster.ts";

/** One way. */
export const farMs = 40;
export const nearMs = 0.25;
/** By then, the links that were opened on demand have closed. */
export const quietMs = 16_000;

export interface Traffic {
  packets: number;
  bytes: number;
}

/** Regions are numbered from 0. */
export const nodesOf = (region: number): NodeId[] => [1, 2, 3].map((place) => 3 * region + place);
export const regionOf = (node: NodeId): number => Math.floor((node - 1) / 3);
export const prefixOf = (region: number): string => `${String(region).padStart(3, "0")}/`;

/** `proposers` has its default, as in files that limit only `learners`. */
export function regionalTopology(regions: number): Topology {
  const all = Array.from({ length: regions }, (_, region) => region);
  const names = (region: number): string[] => nodesOf(region).map((node) => `n${node}`);
  return withMeta(parseTopology({
    nodes: all.flatMap(nodesOf).map((id) => ({
      name: `n${id}`,
      region: `r${regionOf(id)}`,
    })),
    groups: all.map((region) => ({
      name: `r${region}`,
      acceptors: names(region),
      learners: names(region),
      keys: [{
        from: region === 0 ? "" : prefixOf(region),
        to: region + 1 < regions ? prefixOf(region + 1) : null,
      }],
    })),
  }));
}

/** Resolves once the cluster has its command level, and is quiet. The next round of age probes is 9.6 s away. */
export async function startRegions(regions: number, driver: LinkDriver = "udp"): Promise<Cluster> {
  const delayMs = (from: NodeId, to: NodeId): number => regionOf(from) === regionOf(to) ? nearMs : farMs;
  const cluster = await Cluster.start(regionalTopology(regions), {
    delayMs,
    options: () => ({ links: { driver } }),
  });
  await cluster.sleep(4_400 + quietMs);
  return cluster;
}

/** What each node receives while `act` runs, and for at least `forMs`. */
export async function trafficDuring(
  cluster: Cluster,
  forMs: number,
  act: () => Promise<unknown> = () => Promise.resolve(),
): Promise<ReadonlyMap<NodeId, Traffic>> {
  const received = new Map(cluster.ids.map((node) => [node, { packets: 0, bytes: 0 }]));
  cluster.onArrival((_from, to, bytes) => {
    received.get(to)!.packets++;
    received.get(to)!.bytes += bytes;
  });
  await Promise.all([act(), cluster.sleep(forMs)]);
  cluster.onArrival(() => {});
  return received;
}

export interface Costs {
  /** Received per second by the average and by the busiest idle node. */
  readonly idle: Traffic;
  readonly busiest: Traffic;
  /** What one put adds to the whole cluster, at 100 a second. */
  readonly put: Traffic;
  /** What one transaction between the first and the last region adds, at 10 a second. None conflicts. */
  readonly transaction: Traffic;
  /** The most packets per second that the puts add to a node of another region. */
  readonly elsewhere: number;
  /** The regions whose nodes receive more while transactions run between the first and the last. */
  readonly involved: readonly number[];
}

const windowMs = 3_000;
const [puts, transactions] = [300, 25];

export async function measureCosts(regions: number): Promise<Costs> {
  await using cluster = await startRegions(regions);
  const paced = (count: number, act: (index: number) => Promise<unknown>): Promise<unknown> =>
    Promise.all(
      Array.from(
        { length: count },
        (_, at) => cluster.sleep(at * (windowMs - 500) / count).then(() => act(at)),
      ),
    );
  const idle = await trafficDuring(cluster, windowMs);
  // The first region has the coordinator of the configuration group, and the most edges in the tree.
  const { kv } = cluster.at(1);
  const loaded = await trafficDuring(
    cluster,
    windowMs,
    () => paced(puts, (at) => kv.put(`${prefixOf(0)}${at}`, "value")),
  );
  await cluster.sleep(500);
  const crossed = await trafficDuring(
    cluster,
    windowMs,
    () =>
      paced(
        transactions,
        (at) =>
          cluster.at(1).txn().put(`${prefixOf(0)}${at}`, "a").put(`${prefixOf(regions - 1)}${at}`, "b")
            .commit(),
      ),
  );
  const seconds = windowMs / 1_000;
  const added = (during: typeof idle, node: NodeId, what: keyof Traffic): number =>
    during.get(node)![what] - idle.get(node)![what];
  const both = (of: (what: keyof Traffic) => number): Traffic => ({
    packets: of("packets"),
    bytes: of("bytes"),
  });
  const sum = (of: (node: NodeId) => number): number =>
    cluster.ids.reduce((total, node) => total + of(node), 0);
  // A window has a heartbeat more or less from each neighbour. A transaction would add at least a packet each.
  const involved = cluster.ids.filter((node) => added(crossed, node, "packets") >= 12).map(regionOf);
  return {
    idle: both((what) => sum((node) => idle.get(node)![what]) / cluster.ids.length / seconds),
    busiest: both((what) => Math.max(...cluster.ids.map((node) => idle.get(node)![what])) / seconds),
    put: both((what) => sum((node) => added(loaded, node, what)) / puts),
    transaction: both((what) => sum((node) => added(crossed, node, what)) / transactions),
    elsewhere: Math.max(...cluster.ids.slice(3).map((node) => added(loaded, node, "packets"))) / seconds,
    involved: [...new Set(involved)],
  };
}

/**
 * What one command for two regions adds to the whole cluster, while every region sends 20 a second for itself and the next.
 * They write one key and one log of each group, so a chain of conflicts connects all regions.
 */
export async function measureCommit(regions: number): Promise<Traffic> {
  await using cluster = await startRegions(regions);
  const idle = await trafficDuring(cluster, windowMs);
  const all = Array.from({ length: regions }, (_, region) => region);
  const entryOf = (region: number) => cluster.at(nodesOf(region)[0]!);
  await Promise.all(
    all.map((region) => entryOf(region).log(`audit${region}`).create({ group: `r${region}` })),
  );
  const [each, everyMs] = [30, 50];
  const prng = new Prng(1);
  const send = (region: number, index: number): Promise<unknown> => {
    const next = (region + 1) % regions;
    return index % 2 === 0
      ? entryOf(region).append([`audit${region}`, `audit${next}`], ["x"])
      : entryOf(region).txn().sum(`${prefixOf(region)}hot`, -1).sum(`${prefixOf(next)}hot`, 1).commit();
  };
  await Promise.all(all.map((region) => send(region, 0)));
  const loaded = await trafficDuring(
    cluster,
    windowMs,
    () =>
      Promise.all(all.flatMap((region) =>
        Array.from({ length: each }, async (_, index) => {
          await cluster.sleep((index + prng.unit()) * everyMs);
          await send(region, index);
        })
      )),
  );
  const added = (what: keyof Traffic): number =>
    cluster.ids.reduce((sum, node) => sum + loaded.get(node)![what] - idle.get(node)![what], 0) /
    (each * regions);
  return { packets: added("packets"), bytes: added("bytes") };
}
