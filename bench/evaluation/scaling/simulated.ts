/** A layout as whole nodes on the virtual clock, and the work that each does under a load. */
import type { NodeId } from "../../../core/ids.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { Cluster } from "../../../tests/harness/cluster.ts";
import { quietMs } from "../../../tests/harness/virtual_regions.ts";
import type { Work } from "./cost_model.ts";
import { type Layout, nodeName, roundTripMs } from "./layouts.ts";
import { createLogs, drive, type Driven, type Load, rateOf, type Site, type Timing } from "./load.ts";

/** One way, within a region. */
const nearMs = 0.1;
const startMs = 3_000;
/** That of loopback, where the costs are calibrated. */
const mtuBytes = 65_507;

/** Meters the work of each node. */
export interface Simulation extends AsyncDisposable {
  run(load: Load, timing: Timing): Promise<Driven<Work[]>>;
}

export async function simulate(layout: Layout): Promise<Simulation> {
  const { regions, groups, writers } = layout;
  const nodes = regions.map((region, at) => ({ name: nodeName(at), region }));
  const delayMs = (from: NodeId, to: NodeId): number =>
    Math.max(nearMs, roundTripMs(regions[from - 1]!, regions[to - 1]!) / 2);
  const topology = withMeta(parseTopology({ ...layout.cluster, nodes, groups }));
  const cluster = await Cluster.start(topology, {
    delayMs,
    options: () => ({ links: { mtuBytesMax: mtuBytes } }),
    simulation: { mtuBytes },
  });
  const site: Site = {
    layout,
    clients: writers.map(({ node }) => cluster.at(node + 1)),
    sleep: (ms) => cluster.sleep(ms),
    time: (act) => cluster.time(act),
  };
  await cluster.sleep(startMs);
  await createLogs(site);
  // The links of the start must not close during a measurement. In a global ring they stay open.
  await cluster.sleep(layout.cluster.merge === "rr" ? startMs : quietMs);
  const run: Simulation["run"] = (load, timing) =>
    drive(site, load, timing, () => {
      // A burst shares one request, except for its transactions.
      const hasTransactions = writers.length > 1 && layout.cluster.merge !== "rr";
      const transactions = hasTransactions ? rateOf(load) * load.crossPercent / 100 : 0;
      const work = nodes.map((_, at) => {
        const clients = writers.filter(({ node }) => node === at).length;
        const requests = clients * (load.burstsPerSecond + transactions);
        return { seconds: 1, requests, calls: clients * rateOf(load), packets: 0, kilobytes: 0 };
      });
      const seconds = timing.measureMs / 1_000;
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
    });
  return { run, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}
