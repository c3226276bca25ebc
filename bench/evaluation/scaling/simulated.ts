/** A layout as whole nodes on the virtual clock, and the work that each does under a load. */
import type { NodeId } from "../../../core/ids.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { Cluster } from "../../../tests/harness/cluster.ts";

import { quietMs } from "../../../tests/harness/virtual_regions.ts";
import { noWork, type Work } from "./cost_model.ts";
import { type Layout, nodeName, roundTripMs } from "./layouts.ts";
import { createLogs, drive, type Driven, type Load, type Site, type Timing } from "./load.ts";

/** The time of a tick, and of a packet within a region. What arrives within one tick is handled together. */
const stepMs = 0.25;
const startMs = 3_000;
/** The UDP payload of an Ethernet frame. */
const mtuBytes = 1_472;

/** Meters the work of each node. */
export interface Simulation extends AsyncDisposable {
  readonly layout: Layout;
  run(load: Load, timing: Timing): Promise<Driven<Work[]>>;
}

export async function simulate(layout: Layout): Promise<Simulation> {
  const { regions, groups, writers } = layout;
  const nodes = regions.map((region, at) => ({ name: nodeName(at), region }));
  const delayMs = (from: NodeId, to: NodeId): number => roundTripMs(regions[from - 1]!, regions[to - 1]!) / 2;
  const topology = withMeta(parseTopology({ ...layout.cluster, nodes, groups }));
  const cluster = await Cluster.start(topology, { delayMs, simulation: { mtuBytes, stepMs } });
  const site: Site = {
    layout,
    clients: writers.map(({ node }) => cluster.at(node + 1)),
    sleep: (ms) => cluster.sleep(ms),
    time: (act) => cluster.time(act),
  };
  await cluster.sleep(startMs);
  await createLogs(site);
  // The links of the start must not close during a measurement. In a global ring they stay open.
  if (layout.cluster.merge !== "rr") await cluster.sleep(quietMs);
  const run: Simulation["run"] = async (load, timing) => {
    const seconds = timing.measureMs / 1_000;
    const driven = await drive(site, load, timing, () => meterLinks(cluster, seconds));
    for (const [at, { calls, transactions, parts }] of driven.sent.entries()) {
      const entry = driven.metered[writers[at]!.node]!;
      entry.calls += calls / seconds;
      entry.transactions += transactions / seconds;
      for (const [node, { name }] of nodes.entries()) {
        if (groups[at]!.learners!.includes(name)) driven.metered[node]!.parts += parts / seconds;
      }
    }
    return driven;
  };
  return { layout, run, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

function meterLinks(cluster: Cluster, seconds: number): () => ReturnType<typeof noWork>[] {
  const work = cluster.ids.map(() => ({ ...noWork(), seconds: 1 }));
  cluster.onArrival((from, to, bytes) => {
    for (const node of [work[from - 1]!, work[to - 1]!]) {
      node.packets += 1 / seconds;
      node.kilobytes += bytes / 1_024 / seconds;
    }
  });
  return () => {
    cluster.onArrival(() => {});
    return work;
  };
}
