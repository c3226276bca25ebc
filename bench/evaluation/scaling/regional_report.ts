/** The verdicts, chart and tables of horizontal scaling. */
import { lineChart, type Point } from "../../report/chart.ts";
import { median } from "../../report/statistics.ts";
import { count } from "../../report/table.ts";
import { figure, ranged, type Report, rounds, table } from "../experiment.ts";
import { ratios, type Verdict, verdict } from "../verdict.ts";
import type { Merge } from "./layouts.ts";
import { describeRegionalLatency, type RegionalLatency } from "./regional_latency.ts";
import {
  accuracyOf,
  capacitiesOf,
  describeModel,
  fullnessOf,
  type Measured,
  type Modelled,
  percentOf,
  type Study,
} from "./study.ts";

const merges = ["ts", "rr"] as const;
export const titles = { ts: "our merge", rr: "global ring" } as const;
export const crossPercents = [0, 1, 10];
/** Of each region, in the measured rows that are compared. */
export const standardRate = 640;

export interface Data extends Study {
  readonly latency: RegionalLatency;
}

export function report(data: Data): Report {
  const sizes = [...new Set(data.modelled.map(({ groups }) => groups))];
  const most = sizes.at(-1)!;
  const capacities = (merge: Merge, regions: number, percent: number): number[] =>
    capacitiesOf(data, modelledAt(data, merge, regions, percent));
  const complete = data.modelled.find(({ isFocused }) => !isFocused)!;
  return {
    run: `${rounds(data.costs.length, data.measureMs)} for each measured row.`,
    verdicts: [...capacityVerdicts(data, sizes), latencyVerdict(data)],
    body: [
      "### Modelled",
      {
        name: "capacity",
        svg: lineChart({
          title: "Capacity with a core for each node (modelled)",
          x: { label: "regions", ticks: Array.from({ length: most }, (_, at) => at + 1) },
          y: { label: "commands per second" },
          series: crossPercents.flatMap((percent, colour) =>
            merges.map((merge) => ({
              name: `${titles[merge]}, ${percent} % cross-region`,
              colour,
              isDashed: merge === "rr",
              points: sizes.map((regions): Point => [regions, capacities(merge, regions, percent)]),
            }))
          ),
        }),
      },
      table(
        [
          "merge",
          "regions",
          "cross-region, %",
          "commands per second",
          "busiest core in the simulated run, %",
          "local p50 ms",
          "cross-region p50 ms",
        ],
        data.modelled.filter(({ isFocused }) => isFocused).map((
          row,
        ) => [
          row.variant,
          ...[row.groups, row.crossPercent].map(String),
          ranged(capacitiesOf(data, row)),
          ...[100 * fullnessOf(data, row), row.localMs, row.crossMs].map(figure),
        ]),
      ),
      `These latencies contain no CPU time. With the local appends of both regions, two regions have ${
        figure(
          median(
            ratios(capacitiesOf(data, complete), capacities("ts", complete.groups, complete.crossPercent)),
          ),
        )
      } times the capacity shown at ${complete.crossPercent} %.`,
      describeModel(data),
      "### Measured",
      table(
        [
          "merge",
          "regions",
          "cross-region, %",
          "per second and region",
          "busiest node, % of a core",
          "predicted",
          "machine, %",
          "local p50 ms",
          "cross-region p50 ms",
        ],
        data.measured.map((row) => [
          row.variant,
          ...[row.groups, row.crossPercent].map(String),
          count(row.perSecond) + (row.isFocused && row.groups > 1 ? " †" : ""),
          ranged(row.cpu.map((cpu) => 100 * cpu)),
          ...[row.predicted, median(row.machine)].map((share) => figure(100 * share)),
          ranged(row.localMs),
          figure(median(row.crossMs)),
        ]),
      ),
      `† Local appends in the first region only. A row has no CPU time if the machine could not carry its load. On a machine that is almost full, ` +
      `commands wait for a core: in the simulator, the local median with our merge is at most ${
        figure(Math.max(...data.measured.flatMap((row) =>
          row.variant === titles.ts ? row.simulatedLocalMs : []
        )))
      } ms at all of these loads.`,
      ...describeRegionalLatency(data.latency),
    ],
  };
}

/** One region has no cross-region commands, so its row stands for every percentage. */
function modelledAt(
  { modelled }: Data,
  merge: Merge,
  regions: number,
  percent: number,
): Modelled | undefined {
  return modelled.find((row) =>
    row.variant === titles[merge] && row.groups === regions && row.isFocused &&
    (regions === 1 || row.crossPercent === percent)
  );
}

function capacityVerdicts(data: Data, sizes: readonly number[]): Verdict[] {
  const most = sizes.at(-1)!;
  /** The paper's largest cluster. */
  const few = Math.min(4, most);
  const at = (merge: Merge, regions: number, percent: number) => modelledAt(data, merge, regions, percent);
  const over = (above: Modelled | undefined, below: Modelled | undefined): number[] =>
    ratios(capacitiesOf(data, above), capacitiesOf(data, below));
  const packets = (row: Modelled | undefined): string => percentOf(data, row?.work[0], ["packets"]);
  const commits = (row: Modelled | undefined): string =>
    percentOf(data, row?.work[0], ["transactions", "parts"]);
  const linear = (merge: Merge, regions: number, percent: number, cause: string): Verdict =>
    verdict({
      claim: `Throughput grows almost linearly (${titles[merge]}, ${percent} % cross-region)`,
      what: `modelled: capacity of ${regions} regions as a share of linear`,
      values: over(at(merge, regions, percent), at(merge, 1, 0)).map((ratio) => ratio / regions),
      bound: "≥",
      threshold: 0.8,
      finding: (found) =>
        `With ${
          merge === "rr" ? "a global ring and " : ""
        }${percent} % cross-region commands, the modelled capacity of ${regions} regions is ${found} of linear.`,
      miss: "loses",
      cause,
    });
  const againstRing = (regions: number): Verdict =>
    verdict({
      claim: `Our merge carries as much as a global ring (${regions} regions)`,
      what: "modelled, 10 % cross-region: our merge ÷ global ring",
      values: over(at("ts", regions, 10), at("rr", regions, 10)),
      bound: "≥",
      threshold: 1,
      finding: (found) =>
        `With ${regions} regions and 10 % cross-region commands, our merge carries ${found} times what a global ring does.`,
      miss: "loses",
      cause: `A transaction does more than a message: it is parked, voted on and resolved. That takes ${
        commits(at("ts", regions, 10))
      } % of the busiest node's time.`,
    });
  const [two, ten] = [at("ts", 2, 10), at("ts", 10, 10)];
  const { error } = accuracyOf(data.measured, titles.ts);
  const overOne = (row: Modelled | undefined): string => figure(median(over(row, at("ts", 1, 0))));
  const crossing = at("ts", most, 10);
  const crossCause =
    `Transactions take ${commits(crossing)} % of the busiest node's time, and packets ${
      packets(crossing)
    } %. ` +
    `One region has no transactions, and its packets take ${packets(at("ts", 1, 0))} %.`;
  return [
    verdict({
      claim: "Ten regions carry four times what two do",
      isAim: true,
      what: "modelled, 10 % cross-region: capacity of ten regions ÷ of two",
      values: over(ten, two),
      bound: "≥",
      threshold: 4,
      finding: (found) =>
        `With 10 % cross-region commands, ten modelled regions carry ${found} times what two do. ` +
        `Compared with one region, which has no such commands, ten carry ${
          overOne(ten)
        } times as much, and two ${overOne(two)} times.`,
      doubt: median(over(ten, two)) >= 4 * (1 + error)
        ? ""
        : `The margin is less than the model's error of ${
          count(100 * error)
        } %, and [another fit](decisions/0086-scaling-is-measured-and-modelled.md) misses the aim.`,
      miss: "loses",
      cause: `A region's transactions are spread over nine peers instead of one, so fewer share a packet. ` +
        `Packets take ${packets(ten)} % of the busiest node's time, against ${
          packets(two)
        } % with two regions.`,
    }),
    linear(
      "ts",
      most,
      0,
      `Packets take ${packets(at("ts", most, 0))} % of the busiest node's time, against ${
        packets(at("ts", 1, 0))
      } % with one region.`,
    ),
    linear("ts", most, 10, crossCause),
    linear(
      "rr",
      few,
      0,
      `The idle ring's messages pass every node. Packets take ${
        packets(at("rr", few, 0))
      } % of the busiest node's time, against ${packets(at("rr", 1, 0))} % with one region.`,
    ),
    ...[...new Set([2, few, most])].map(againstRing),
  ];
}

function latencyVerdict({ measured }: Data): Verdict {
  const ours = measured.filter(({ variant }) => variant === titles.ts);
  const standard = ours.filter(({ perSecond, isFocused }) => perSecond === standardRate && !isFocused);
  const [one, many] = [standard[0]!, standard.findLast(({ crossPercent }) => crossPercent === 10)!];
  const busy = ({ machine }: Measured): string => `${figure(100 * median(machine))} %`;
  return verdict({
    claim: "Local latency is unaffected (our merge, 10 % cross-region)",
    what: `measured: ms that ${many.groups} regions add to the median`,
    values: many.localMs.map((ms, round) => Math.max(0, ms - one.localMs[round]!)),
    bound: "≤",
    threshold: 5,
    finding: (found) =>
      `${many.groups} regions with 10 % cross-region commands add ${found} ms to a local append.`,
    miss: many.simulatedLocalMs - one.simulatedLocalMs <= 5 ? "machine" : "loses",
    cause:
      `The nodes and the generator use ${busy(many)} of the machine, against ${busy(one)} with one region. ` +
      `In the simulator, where no node waits for a core, the median is ${
        figure(many.simulatedLocalMs)
      } ms, against ${figure(one.simulatedLocalMs)} ms.`,
  });
}
