/** Horizontal scaling: more regions, with the paper's merge and with ours. */
import { lineChart, type Point } from "../report/chart.ts";
import { duration, type Experiment, figure, type Report, type Settings, table } from "./experiment.ts";
import {
  calibrate,
  type Calibration,
  describeModel,
  type Figures,
  measured,
  type Modelled,
  timingOf,
} from "./scaling/figures.ts";
import { type Merge, regionalLayout, regionNames } from "./scaling/layouts.ts";
import {
  describeRegionalLatency,
  measureRegionalLatency,
  type RegionalLatency,
} from "./scaling/regional_latency.ts";
import { modelledWithin } from "./scaling/simulation_process.ts";
import { verdict } from "./verdict.ts";

const merges = ["ts", "rr"] as const;
const titles = { ts: "our merge", rr: "global ring" } as const;
const crossPercents = [0, 1, 10];

type Row<T> = T & { readonly merge: Merge };

interface Data {
  readonly measureMs: number;
  readonly calibration: Calibration;
  readonly measured: readonly Row<Figures>[];
  readonly modelled: readonly Row<Modelled>[];
  /** Why the simulations ended early; empty if they did not. */
  readonly unfinished: string;
  readonly latency: RegionalLatency;
}

export const horizontal: Experiment<Data> = {
  name: "horizontal",
  title: "Horizontal scaling",
  seconds: { full: 1_200, quick: 120 },
  paper:
    `With a ring in each of one to four regions and a global ring, throughput grows almost linearly. More regions do not hurt local latency,
except for the wait for the global ring.`,
  method:
    `Each region has three \`async\` nodes and a group, with the load and the cost model of [vertical scaling](#vertical-scaling). Regions are added
in the order ${
      regionNames.join(", ")
    }, with approximate round trips between those cloud regions. Of the commands, 0, 1 or 10 % also
address another region; the rest are local appends, because here only logs merge the global ring. With **our merge** (\`ts\`), such a command is a transaction
on a new key in each region, which only the two groups order. The paper's merge (\`rr\`, Δ = 20 ms, λ = 2 000) has no such transactions, so it is a
message through a **global ring** of all nodes. This load favours our merge in one respect: its transactions do not conflict, whereas all cross-region
messages conflict, and take longer. Modelled latencies contain no CPU time.`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const { quick, say } = settings;
  const calibration = await calibrate(settings);
  const real: Row<Figures>[] = [];
  const model: Row<Modelled>[] = [];
  const configurations = (sizes: readonly number[]) =>
    sizes.flatMap((regions) =>
      merges.map((merge) => ({
        regions,
        merge,
        layout: regionalLayout(regions, merge),
        percents: regions === 1 ? [0] : crossPercents,
      }))
    );
  for (const { regions, merge, layout, percents } of configurations(quick ? [1, 3] : [1, 2, 3, 4])) {
    say(`measuring ${regions} regions, ${titles[merge]}`);
    real.push(...(await measured(settings, layout, percents)).map((row) => ({ merge, ...row })));
  }
  const latency = await measureRegionalLatency(settings);
  // The work grows with the square of the nodes, so a slow machine stops before the largest size.
  const endsAt = performance.now() + (quick ? 90_000 : 1_200_000);
  let unfinished = "";
  for (const size of quick ? [1, 3, 5, 10] : [1, 2, 3, 4, 6, 8, 10]) {
    say(`simulating ${size} regions`);
    const results = await Promise.all(
      configurations([size]).map(async ({ merge, layout, percents }) => {
        const rows = await modelledWithin(endsAt - performance.now(), calibration.costs, layout, percents);
        if (typeof rows !== "string") return rows.map((row) => ({ merge, ...row }));
        unfinished = `The simulation of ${size} regions (${
          titles[merge]
        }) ${rows}, so the modelled figures end before that size.`;
        return [];
      }),
    );
    if (unfinished !== "") break;
    model.push(...results.flat());
  }
  if (model.length === 0) throw new Error(unfinished);
  if (unfinished !== "") say(unfinished);
  return {
    measureMs: timingOf(settings).measureMs,
    calibration,
    measured: real,
    modelled: model,
    unfinished,
    latency,
  };
}

/** One region has no cross-region commands, so its row stands for every percentage. */
function find<T extends Figures>(
  rows: readonly Row<T>[],
  merge: Merge,
  regions: number,
  percent: number,
): T | undefined {
  return rows.find((row) =>
    row.merge === merge && row.groups === regions && (regions === 1 || row.crossPercent === percent)
  );
}

const sizesOf = (rows: readonly Figures[]): number[] => [...new Set(rows.map(({ groups }) => groups))];

function chart<T extends Figures>(
  title: string,
  label: string,
  rows: readonly Row<T>[],
  pick: (row: T) => number,
): string {
  const sizes = sizesOf(rows);
  return lineChart({
    title,
    x: { label: "regions", ticks: Array.from({ length: sizes.at(-1)! }, (_, at) => at + 1) },
    y: { label },
    series: crossPercents.flatMap((percent, colour) =>
      merges.map((merge) => ({
        name: `${titles[merge]}, ${percent} % cross-region`,
        colour,
        isDashed: merge === "rr",
        points: sizes.map((regions): Point => [regions, pick(find(rows, merge, regions, percent)!)]),
      }))
    ),
  });
}

function report({ measureMs, calibration, measured, modelled, unfinished, latency }: Data): Report {
  const [real, most] = [sizesOf(measured).at(-1)!, sizesOf(modelled).at(-1)!];
  const linear = (merge: Merge, percent: number) =>
    verdict({
      claim: `Throughput grows almost linearly (${titles[merge]}, ${percent} % cross-region)`,
      what: `modelled: capacity of ${most} regions as a share of linear`,
      values: [
        most === 1
          ? NaN
          : find(modelled, merge, most, percent)!.capacity / find(modelled, merge, 1, 0)!.capacity / most,
      ],
      bound: "≥",
      threshold: 0.8,
      finding: (found) =>
        `Throughput grows almost linearly (${titles[merge]}, ${percent} % cross-region): ${found}.`,
      miss: "loses",
      cause: "",
    });
  const relieved = (merge: Merge) =>
    verdict({
      claim: `Load per node falls almost linearly (${titles[merge]})`,
      what: `measured, 0 %: CPU time with 1 region ÷ with ${real}, as a share of linear`,
      values: [
        find(measured, merge, 1, 0)!.busiestMicros / find(measured, merge, real, 0)!.busiestMicros / real,
      ],
      bound: "≥",
      threshold: 0.8,
      finding: (found) => `Load per node falls almost linearly (${titles[merge]}): ${found}.`,
      miss: "loses",
      cause: "",
    });
  const local = (merge: Merge, percent: number) =>
    verdict({
      claim: `Local latency is unaffected (${titles[merge]}, ${percent} % cross-region)`,
      what: `measured: ms that ${real} regions add to the median`,
      values: [
        Math.max(0, find(measured, merge, real, percent)!.localMs - find(measured, merge, 1, 0)!.localMs),
      ],
      bound: "≤",
      threshold: 5,
      finding: (found) =>
        `Local latency is unaffected (${titles[merge]}, ${percent} % cross-region): ${found}.`,
      miss: "loses",
      cause: "",
    });
  const predicted = (row: Row<Figures>): number =>
    find(modelled, row.merge, row.groups, row.crossPercent)?.busiestMicros ?? NaN;
  const head = [
    "merge",
    "regions",
    "cross-region, %",
    "busiest node, µs",
    "local p50 ms",
    "cross-region p50 ms",
    "failed",
  ];
  const cells = (row: Row<Figures>): string[] => [
    titles[row.merge],
    ...[row.groups, row.crossPercent].map(String),
    ...[row.busiestMicros, row.localMs, row.crossMs].map(figure),
    String(row.failed),
  ];
  const behind = modelled.filter((row) => row.merge === "rr" && row.groups === most).flatMap((ring) => {
    const ratio = ring.capacity / find(modelled, "ts", most, ring.crossPercent)!.capacity;
    return ratio > 1 ? [`${ring.crossPercent} % (${ratio.toFixed(2)}×)`] : [];
  });
  return {
    run: `one measurement of ${duration(measureMs)} for each measured row. ${unfinished}`.trim(),
    verdicts: [
      ...merges.map(relieved),
      ...merges.flatMap((merge) => [linear(merge, 0), linear(merge, 10)]),
      local("ts", 0),
      local("ts", 10),
      local("rr", 0),
    ],
    body: [
      "### Measured",
      {
        name: "cpu",
        svg: chart(
          "CPU time of the busiest node for each command (measured)",
          "microseconds",
          measured,
          (row) => row.busiestMicros,
        ),
      },
      table(head, measured.map(cells)),
      "### Modelled",
      {
        name: "capacity",
        svg: chart(
          "Capacity with a core for each node (modelled)",
          "commands per second",
          modelled,
          (row) => row.capacity,
        ),
      },
      {
        name: "latency",
        svg: chart(
          "Median latency of local appends (modelled)",
          "milliseconds",
          modelled,
          (row) => row.localMs,
        ),
      },
      table(
        [...head, "commands per second"],
        modelled.filter(({ groups }) => [1, real, most].includes(groups)).map((
          row,
        ) => [...cells(row), figure(row.capacity)]),
      ),
      behind.length === 0
        ? ""
        : `**Our merge loses in capacity** to the global ring with ${most} regions at ${behind.join(", ")}.`,
      describeModel(calibration, measured.map((row) => [row.busiestMicros, predicted(row)])),
      ...describeRegionalLatency(latency),
    ],
  };
}
