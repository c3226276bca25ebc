/** Vertical scaling: more groups in one region. */
import { lineChart, type Point } from "../report/chart.ts";
import { count } from "../report/table.ts";
import { duration, type Experiment, figure, type Report, type Settings, table } from "./experiment.ts";
import {
  calibrate,
  type Calibration,
  describeModel,
  type Figures,
  measured,
  type Modelled,
  modelled,
  timingOf,
} from "./scaling/figures.ts";
import { localLayout } from "./scaling/layouts.ts";
import { rateOf, standardLoad } from "./scaling/load.ts";
import { verdict } from "./verdict.ts";

const sizes = [1, 2, 3, 4, 5];

interface Row {
  readonly isShared: boolean;
  readonly measured: Figures;
  readonly modelled: Modelled;
}

interface Data {
  readonly measureMs: number;
  readonly calibration: Calibration;
  readonly rows: readonly Row[];
}

export const vertical: Experiment<Data> = {
  name: "vertical",
  title: "Vertical scaling",
  seconds: { full: 400, quick: 45 },
  paper:
    `With one to five rings on the same servers, each with its own disk, the log's throughput grows almost linearly, and latency does not change.`,
  method:
    `A node uses one thread, so a larger machine runs more nodes. Each group has either three \`async\` nodes of its own, or the same three as all
others. Its coordinator gets ${
      count(rateOf(standardLoad))
    } appends of 1 KB per second, 32 at a time. One small machine cannot show throughput growing, so the **measured**
figure is the CPU time of the busiest node for each append to the cluster. It falls as the work is divided, and at this light load it includes
much fixed cost, such as heartbeats. The **modelled** figure comes from the same nodes and
load in the simulator, which counts each node's requests, packets and bytes. Their costs are fitted to three real nodes in the same run, and the load is
extrapolated until one node fills a core. The model has a fixed batch size, loopback's 64 KB packets, and no disk or bandwidth limit
([decision 0086](decisions/0086-scaling-is-measured-and-modelled.md)).`,
  measure,
  report,
};

async function measure(settings: Settings): Promise<Data> {
  const calibration = await calibrate(settings);
  const rows: Row[] = [];
  for (const groups of sizes) {
    for (const isShared of groups === 1 ? [false] : [false, true]) {
      const layout = localLayout(groups, isShared);
      const [real] = await measured(settings, layout, [0]);
      const [model] = await modelled(calibration.costs, layout, [0]);
      rows.push({ isShared, measured: real!, modelled: model! });
      settings.say(
        `${groups} groups on ${layout.regions.length} nodes: ${
          figure(real!.busiestMicros)
        } µs at the busiest`,
      );
    }
  }
  return { measureMs: timingOf(settings).measureMs, calibration, rows };
}

function report({ measureMs, calibration, rows }: Data): Report {
  // With one group, the two layouts are the same.
  const along = (isShared: boolean): Row[] =>
    rows.filter((row) => row.isShared === isShared || row.measured.groups === 1);
  const [one, most] = [rows[0]!, along(false).at(-1)!];
  const { groups } = most.measured;
  const nameOf = (isShared: boolean): string => isShared ? "same three nodes" : "own nodes";
  const series = (colour: number, kind: string, pick: (row: Row) => number) => {
    const isShared = colour === 1;
    const points = along(isShared).map((row): Point => [row.measured.groups, pick(row)]);
    return { name: `${nameOf(isShared)}, ${kind}`, colour, isDashed: kind === "modelled", points };
  };
  const x = { label: "groups", ticks: sizes };
  return {
    run: `one measurement of ${duration(measureMs)} for each row.`,
    verdicts: [
      verdict({
        claim: "Load per node falls almost linearly",
        what: `measured, own nodes: CPU time with 1 group ÷ with ${groups}, as a share of linear`,
        values: [one.measured.busiestMicros / most.measured.busiestMicros / groups],
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `Load per node falls almost linearly: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Throughput grows almost linearly",
        what: `modelled, own nodes: capacity of ${groups} groups as a share of linear`,
        values: [most.modelled.capacity / one.modelled.capacity / groups],
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `Throughput grows almost linearly: ${found}.`,
        miss: "loses",
        cause: "",
      }),
      verdict({
        claim: "Latency does not change",
        what: `measured, own nodes on shared cores: median with ${groups} groups ÷ with 1`,
        values: [most.measured.localMs / one.measured.localMs],
        bound: "≤",
        threshold: 1.5,
        finding: (found) => `Latency does not change: ${found}.`,
        miss: "loses",
        cause: "",
      }),
    ],
    body: [
      {
        name: "cpu",
        svg: lineChart({
          title: "CPU time of the busiest node for each append to the cluster",
          x,
          y: { label: "microseconds" },
          series: [0, 1].flatMap((colour) =>
            (["measured", "modelled"] as const).map((kind) =>
              series(colour, kind, (row) => row[kind].busiestMicros)
            )
          ),
        }),
      },
      {
        name: "capacity",
        svg: lineChart({
          title: "Capacity with a core for each node (modelled)",
          x,
          y: { label: "appends per second" },
          series: [0, 1].map((colour) => series(colour, "modelled", (row) => row.modelled.capacity)),
        }),
      },
      table(
        [
          "layout",
          "groups",
          "measured: busiest node, µs",
          "p50 ms",
          "p99 ms",
          "modelled: busiest node, µs",
          "appends per second",
        ],
        [...along(false), ...along(true).slice(1)].map(({ isShared, measured, modelled }) => [
          nameOf(isShared),
          String(measured.groups),
          ...[
            measured.busiestMicros,
            measured.localMs,
            measured.localP99Ms,
            modelled.busiestMicros,
            modelled.capacity,
          ].map(figure),
        ]),
      ),
      describeModel(
        calibration,
        rows.map(({ measured, modelled }) => [measured.busiestMicros, modelled.busiestMicros]),
      ),
    ],
  };
}
