/** Vertical scaling: more nodes in one region. */
import { lineChart, type Point } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { shareMin } from "../systems/cpu_caps.ts";
import { type Experiment, figure, ranged, type Report, type Settings, table } from "./experiment.ts";
import { costOf, failuresOf, meanQuota, quotaMin, rateOf, type Sample } from "./scaling/capped.ts";
import {
  clientBurst,
  clients,
  type Forwarding,
  fullBurst,
  gains,
  type Growth,
  type Load,
  measureForwarding,
  measureGrowth,
  type Row,
} from "./scaling/growth.ts";
import { keys, operations, tenants, valueBytes } from "./scaling/region.ts";
import { ratios, type Verdict, verdict } from "./verdict.ts";

export const defaults = { burst: clientBurst, warmUpCalls: 40_000 } as const;

/** As much as two cores allow beside a reference of three nodes, since a lower cap magnifies a node's fixed work. */
export const shareOf = (nodes: number): number => Math.max(shareMin, Math.floor(110 / (nodes + 3)) / 100);

/** By number of nodes: the gain over three that counts as almost linear. */
const linearGains: Readonly<Record<number, number>> = { 6: 1.8, 12: 3 };

type Data = Growth & { readonly forwarding: Forwarding };

export const vertical: Experiment<Data> = {
  name: "vertical",
  title: "Vertical scaling",
  seconds: { full: 790, quick: 120 },
  paper:
    `With one to five rings on the same servers, each with its own disk, the log's throughput grows almost linearly, and latency does not change.`,
  method:
    `A node uses one thread, so a region grows by nodes. Each region starts with three \`sync\` nodes and \`shards = "auto"\`, and gets ${
      count(keys)
    } keys of ${tenants}
tenants, with values of ${valueBytes} bytes. The other nodes are then invited, and the region creates and fills its shards. A cgroup caps every node at the same
share of a core, so that one machine can stand for many; this needs root, and leaves latency untested. For each shard, ${clients} clients of the library
each make ${clientBurst} calls at once. The verdicts are for clients with the URLs and keys of **one shard**, as each of the paper's requests goes to one ring.
Clients of **all shards** are shown too. Gets are linearizable. Each larger region runs at the same moment as one of three nodes. A round counts only if the busiest node of both uses ${
      100 * quotaMin
    } % of its quota. Forwarding is measured without caps:
one client sends bursts of ${fullBurst} puts to a replica, or to a fourth node that has none.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const plan = {
    ...settings,
    sizes: settings.quick ? [3, 6] : [3, 6, 12],
    shareOf,
    burst: defaults.burst,
    // Checkpoints make the rate of puts vary, the more so the fewer nodes there are.
    measureMsOf: ({ operation, spread }: Load, nodes: number): number =>
      spread === "all" ? settings.ms(6, 2) : settings.ms(operation === "put" ? 540 / nodes : 25, 3),
    warmUpCalls: settings.size(defaults.warmUpCalls, defaults.warmUpCalls / 2),
  };
  return { ...await measureGrowth(plan), forwarding: await measureForwarding(plan) };
}

export const loadTitle = ({ operation, spread }: Row): string =>
  `${operation}s, ${spread === "one" ? "one shard" : "all shards"}`;

function report(data: Data): Report {
  const { rows, referenceNodes, forwarding: { local, forwarded } } = data;
  const origin: Point = [referenceNodes, 1];
  const sizes = [...new Set(rows.map(({ nodes }) => nodes))];
  return {
    run: `${rows[0]!.pairs.length === 1 ? "one round" : `medians of ${rows[0]!.pairs.length} rounds`}.`,
    verdicts: rows.filter(({ nodes, spread }) => spread === "one" && nodes in linearGains).map((row) =>
      linear(data, row)
    ),
    body: [
      {
        name: "throughput",
        svg: lineChart({
          title: "Throughput of a region whose nodes have equal shares of a core",
          x: { label: "nodes", ticks: [referenceNodes, ...sizes] },
          y: { label: `throughput ÷ that of ${referenceNodes} nodes` },
          series: [
            ...[...Map.groupBy(rows, loadTitle)].map(([name, curve]) => ({
              name,
              colour: operations.indexOf(curve[0]!.operation),
              isDashed: curve[0]!.spread === "all",
              points: [origin, ...curve.map((row): Point => [row.nodes, gains(row)])],
            })),
            {
              name: "linear",
              colour: 5,
              points: [origin, ...sizes.map((nodes): Point => [nodes, nodes / referenceNodes])],
            },
          ],
        }),
      },
      table(...growthTable(data)),
      `A client of all shards costs more as the region grows. It splits each burst into a smaller request for every shard, and probes every node twice a minute.`,
      `A forwarded put in a batch costs ${ranged(ratios(forwarded, local))} local ones: ${
        ranged(forwarded)
      } µs of all nodes' CPU time, instead of ${ranged(local)}.`,
    ],
  };
}

function linear({ referenceNodes }: Growth, row: Row): Verdict {
  const { operation, nodes, pairs } = row;
  const percent = (samples: readonly Sample[]): string => count(100 * median(samples.map(meanQuota)));
  return verdict({
    claim: `Throughput grows almost linearly (${operation}s, ${nodes} nodes, each client on one shard)`,
    what: `${operation}s per second of ${nodes} nodes ÷ of ${referenceNodes}`,
    values: gains(row),
    bound: "≥",
    threshold: linearGains[nodes]!,
    cause: `A ${operation} takes ${
      figure(median(pairs.map(costOf)))
    } times the CPU time that it takes on ${referenceNodes} nodes, and the mean node uses ${
      percent(pairs)
    } % of its quota against ${percent(pairs.map(({ reference }) => reference))} % there.`,
    miss: "a call costs more",
  });
}

function largestShare({ shards }: Row): number {
  return Math.max(...shards) / sum(shards);
}

export function growthTable({ rows, referenceNodes }: Growth): [head: string[], rows: string[][]] {
  return [
    [
      "bursts",
      "nodes",
      "largest shard, %",
      "cores for a node",
      "a round, s",
      "per second",
      `${referenceNodes} nodes meanwhile`,
      "ratio",
      "machine busy, %",
      "failed",
    ],
    [...Map.groupBy(rows, loadTitle).values()].flat().map((row) => [
      loadTitle(row),
      String(row.nodes),
      count(100 * largestShare(row)),
      String(row.share),
      String(row.measureMs / 1_000),
      figure(median(row.pairs.map(rateOf))),
      figure(median(row.pairs.map(({ reference }) => rateOf(reference)))),
      ranged(gains(row)),
      count(100 * median(row.pairs.map(({ machine }) => machine))),
      count(sum(row.pairs.map(failuresOf))),
    ]),
  ];
}
