/** Vertical scaling: more nodes in one region. */
import { lineChart, type Point } from "../report/chart.ts";
import { median, sum } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { type Experiment, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import {
  callsPerShard,
  clients,
  type Forwarding,
  fullBurst,
  gains,
  type Growth,
  measureForwarding,
  measureGrowth,
  quotaMin,
  rates,
  type Row,
} from "./scaling/growth.ts";
import { keys, type Operation, operations, tenants, valueBytes } from "./scaling/region.ts";
import { ratios, type Verdict, verdict } from "./verdict.ts";

export const defaults = { share: 0.1, burst: fullBurst, warmUpCalls: 40_000 } as const;

/** By number of nodes: the gain over three that counts as almost linear. */
const linearGains: Readonly<Record<number, number>> = { 6: 1.8, 12: 3 };

type Data = Growth & { readonly forwarding: Forwarding };

export const vertical: Experiment<Data> = {
  name: "vertical",
  title: "Vertical scaling",
  seconds: { full: 280, quick: 120 },
  paper:
    `With one to five rings on the same servers, each with its own disk, the log's throughput grows almost linearly, and latency does not change.`,
  method:
    `A node uses one thread, so a region grows by nodes. Each region starts with three \`sync\` nodes and \`shards = "auto"\`, and gets ${
      count(keys)
    } keys of ${tenants}
tenants, with values of ${valueBytes} bytes. The other nodes are then invited, and the region creates and fills its shards. A cgroup caps every node at the same
share of a core, so that one machine can stand for many; this needs root, and leaves latency untested. ${clients} clients of the library have all URLs. They take turns to
make ${fullBurst} calls at once, on keys of all tenants, so that ${
      count(callsPerShard)
    } are in flight for each shard.
Gets are linearizable. The regions take turns, and a run counts only if its busiest node uses ${
      100 * quotaMin
    } % of its quota. Forwarding is measured without caps:
one client sends such bursts of puts to a replica, or to a fourth node that has none.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const plan = {
    ...settings,
    sizes: settings.quick ? [3, 6] : [3, 6, 12],
    share: defaults.share,
    burst: defaults.burst,
    measureMs: settings.ms(4, 3),
    warmUpCalls: settings.size(defaults.warmUpCalls, defaults.warmUpCalls / 2),
  };
  return { ...await measureGrowth(plan), forwarding: await measureForwarding(plan) };
}

function report(data: Data): Report {
  const { rows, share, measureMs, forwarding: { local, forwarded } } = data;
  return {
    run: `${rounds(rows[0]!.put.length, measureMs)} for each figure, with ${share} cores for each node.`,
    verdicts: rows.flatMap((row) =>
      row.nodes in linearGains ? operations.map((operation) => linear(data, row, operation)) : []
    ),
    body: [
      {
        name: "throughput",
        svg: lineChart({
          title: "Throughput of a region whose nodes have equal shares of a core",
          x: { label: "nodes", ticks: rows.map(({ nodes }) => nodes) },
          y: { label: "calls per second" },
          series: operations.map((operation) => ({
            name: `${operation}s`,
            points: rows.map((row): Point => [row.nodes, rates(row, operation)]),
          })),
        }),
      },
      table(...growthTable(data)),
      `A forwarded put in a batch costs ${ranged(ratios(forwarded, local))} local ones: ${
        ranged(forwarded)
      } µs of all nodes' CPU time, instead of ${ranged(local)}.`,
    ],
  };
}

function linear(growth: Growth, row: Row, operation: Operation): Verdict {
  return verdict({
    claim: `Throughput grows almost linearly (${operation}s, ${row.nodes} nodes)`,
    what: `${operation}s per second of ${row.nodes} nodes ÷ of ${growth.rows[0]!.nodes}`,
    values: gains(growth, row, operation),
    bound: "≥",
    threshold: linearGains[row.nodes]!,
    cause:
      "A share of a core does less work while the machine is slow, and the regions take turns, so the rounds vary.",
  });
}

function largestShare({ shards }: Row): number {
  return Math.max(...shards) / sum(shards);
}

export function growthTable(growth: Growth): [head: string[], rows: string[][]] {
  return [
    [
      "call",
      "nodes",
      "largest shard, %",
      "per second",
      "÷ fewest nodes",
      "quota used, %",
      "generator, cores",
      "failed",
    ],
    operations.flatMap((operation) =>
      growth.rows.map((row) => [
        operation,
        String(row.nodes),
        count(100 * largestShare(row)),
        ranged(rates(row, operation)),
        row === growth.rows[0] ? "" : ranged(gains(growth, row, operation)),
        ranged(row[operation].map(({ quotas }) => 100 * Math.max(...quotas))),
        median(row[operation].map(({ generator }) => generator)).toFixed(2),
        count(sum(row[operation].map(({ failed }) => failed))),
      ])
    ),
  ];
}
