/** Three regions under steady traffic, of which one is lost and returns. */
import type { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";

export const regions = ["a", "b", "c"] as const;
export type Region = typeof regions[number];
export const faults = ["kill", "freeze", "cut", "mute", "deaf"] as const;

export interface Layout {
  readonly size: number;
  readonly replicas: "home" | "all";
  readonly oneWayMs: number;
}

export const nodesOf = (region: Region, { size }: Layout) =>
  Array.from({ length: size }, (_, at) => `${region}${at + 1}`);

export async function startRegions(layout: Layout): Promise<Cluster> {
  const all = regions.flatMap((region) => nodesOf(region, layout));
  const topology = withMeta(parseTopology({
    nodes: all.map((name) => ({ name, region: name[0]! })),
    groups: regions.map((name, index) => ({
      name,
      keys: [{ from: index === 0 ? "" : name, to: regions[index + 1] ?? null }],
      acceptors: nodesOf(name, layout),
      learners: layout.replicas === "all" ? all : nodesOf(name, layout),
    })),
  }));
  const regionOf = (node: NodeId) => Math.floor((node - 1) / layout.size);
  const delayMs = (from: NodeId, to: NodeId) => regionOf(from) === regionOf(to) ? 0.25 : layout.oneWayMs;
  const cluster = await Cluster.start(topology, { delayMs, durability: "sync", hasPageCache: true });
  await cluster.settled();
  return cluster;
}

/** Returns the repair. A mute region sends nothing, and a deaf one receives nothing. */
export function lose(
  cluster: Cluster,
  nodes: readonly string[],
  fault: typeof faults[number],
): () => unknown {
  const others = cluster.names.filter((name) => !nodes.includes(name));
  switch (fault) {
    case "kill":
      cluster.kill(...nodes);
      return () => cluster.open(...nodes);
    case "freeze": {
      const resumes = nodes.map((node) => cluster.pause(node));
      return () => resumes.forEach((resume) => resume());
    }
    case "cut":
      return cluster.partition(nodes);
    case "mute":
      return cluster.cutOneWay(nodes, others);
    case "deaf":
      return cluster.cutOneWay(others, nodes);
  }
}

export interface Call {
  readonly id: string;
  readonly entry: Region;
  readonly groups: readonly Region[];
  /** `pending` if its node was killed. */
  outcome: "pending" | "done" | CarillonError["outcome"];
  error?: string;
  ms: number;
}

/** Sales and messages for each pair of regions, for all three and for each alone, through a node of each region. */
export async function startTraffic(cluster: Cluster, layout: Layout, everyMs: number) {
  for (const region of regions) await cluster.node(`${region}1`).log(`${region}/sales`).create();
  const calls: Call[] = [];
  const down = new Set<Region>();
  let isOver = false;
  const send = async (entry: Region, groups: readonly Region[], isSale: boolean) => {
    const node = cluster.node(nodesOf(entry, layout).at(calls.length % layout.size)!);
    const call: Call = {
      id: `${isSale ? "sale" : "note"}-${calls.length}`,
      entry,
      groups,
      outcome: "pending",
      ms: 0,
    };
    calls.push(call);
    const sell = () =>
      groups.reduce((txn, group) => txn.sum(`${group}/sold`, 1).append(`${group}/sales`, call.id), node.txn())
        .commit();
    call.ms = await cluster.time(() =>
      (isSale ? sell() : node.multicast(groups, call.id)).then(
        () => call.outcome = "done",
        (error: CarillonError) => Object.assign(call, { outcome: error.outcome, error: error.message }),
      )
    );
  };
  const sending = (async () => {
    for (let turn = 0; !isOver; turn++) {
      for (const [at, entry] of regions.entries()) {
        const [next, last] = [regions[(at + 1) % 3]!, regions[(at + 2) % 3]!];
        const groups = [[entry], [entry, next], [entry], [entry, last], regions, [entry], [
          next,
          last,
        ]][turn % 7]!;
        if (!down.has(entry)) void send(entry, groups, turn % 2 === 0);
      }
      await cluster.sleep(everyMs);
    }
  })();
  return { calls, down, stop: () => (isOver = true, sending) };
}

/** The sales and the messages that the region has, each in its order. */
export async function historyOf(
  cluster: Cluster,
  region: Region,
): Promise<{ sales: string[]; notes: string[]; sold: number }> {
  const node = cluster.node(`${region}1`);
  const sales: string[] = [];
  for (let more = true; more;) {
    const { records } = await node.log(`${region}/sales`).read({ from: sales.length });
    sales.push(...records.map((record) => record.text()));
    more = records.length > 0;
  }
  await node.multicast([region], "end");
  const notes: string[] = [];
  for await (const event of node.deliveries([region], { after: "start" })) {
    if (event.kind !== "message") continue;
    if (event.text() === "end") break;
    notes.push(event.text());
  }
  return { sales, notes, sold: Number((await node.kv.get(`${region}/sold`))!.text()) };
}
