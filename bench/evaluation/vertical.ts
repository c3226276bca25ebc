/** Vertical scaling: more groups in one region. */
import { lineChart, type Point } from "../report/chart.ts";
import { type Experiment, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { localLayout } from "./scaling/layouts.ts";
import { burst } from "./scaling/load.ts";
import { crowding, perSecond, type Row, type Study, study } from "./scaling/study.ts";
import { ratios, verdict } from "./verdict.ts";

const [own, shared] = ["own nodes", "same three nodes"];

export const vertical: Experiment<Study> = {
  name: "vertical",
  title: "Vertical scaling",
  seconds: { full: 150, quick: 25 },
  paper:
    `With one to five rings on the same servers, each with its own disk, the log's throughput grows almost linearly, and latency does not change.`,
  method:
    `A node uses one thread, so a larger machine runs more nodes. Each group has either three \`async\` nodes of its own, or the same three as all
others. Its coordinator gets ${perSecond} appends of 1 KB per second, ${burst} at a time. One small machine cannot show throughput growing, so the figure is the
busiest node's CPU time for each append to the cluster. That node is the limit once each node has a core.`,
  measure,
  report,
};

function measure(settings: Settings): Promise<Study> {
  const plans = (settings.quick ? [1, 5] : [1, 2, 3, 5]).flatMap((groups) =>
    (groups === 1 ? [own] : [own, shared]).map((variant) => ({
      variant,
      layout: localLayout(groups, variant === shared),
      crossPercents: [0],
    }))
  );
  return study(settings, { leadMs: settings.ms(0.5, 0.4), measureMs: settings.ms(2.5, 1) }, plans);
}

function microsOf({ cpu, groups }: Row): number[] {
  return cpu.map((share) => share * 1e6 / (groups * perSecond));
}

function report({ rows, measureMs }: Study): Report {
  // With one group, the two layouts are the same.
  const along = (variant: string): Row[] => rows.filter((row) => row.variant === variant || row.groups === 1);
  const [one, most] = [rows[0]!, along(own).at(-1)!];
  return {
    run: `${rounds(one.cpu.length, measureMs)} for each row.`,
    verdicts: [
      verdict({
        claim: "Load per node falls almost linearly",
        what: `own nodes: CPU time with 1 group ÷ with ${most.groups}, as a share of linear`,
        values: ratios(microsOf(one), microsOf(most)).map((ratio) => ratio / most.groups),
        bound: "≥",
        threshold: 0.8,
        cause: crowding(one, most),
      }),
      verdict({
        claim: "Latency does not change",
        what: `own nodes: median with ${most.groups} groups ÷ with 1`,
        values: ratios(most.localMs, one.localMs),
        bound: "≤",
        threshold: 1.5,
        cause: crowding(one, most),
      }),
    ],
    body: [
      {
        name: "cpu",
        svg: lineChart({
          title: "CPU time of the busiest node for each append to the cluster",
          x: { label: "groups", ticks: Array.from({ length: most.groups }, (_, at) => at + 1) },
          y: { label: "µs" },
          series: [own, shared].map((name) => ({
            name,
            points: along(name).map((row): Point => [row.groups, microsOf(row)]),
          })),
        }),
      },
      table(
        ["layout", "groups", "busiest node, µs per append", "p50 ms", "p99 ms"],
        [...along(own), ...along(shared).slice(1)].map((row) => [
          row.variant,
          String(row.groups),
          ...[microsOf(row), row.localMs, row.localP99Ms].map(ranged),
        ]),
      ),
    ],
  };
}
