/** Vertical scaling: more groups in one region. */
import { lineChart, type Point } from "../report/chart.ts";
import { median } from "../report/statistics.ts";
import { count } from "../report/table.ts";
import { type Experiment, figure, ranged, type Report, rounds, type Settings, table } from "./experiment.ts";
import { localLayout } from "./scaling/layouts.ts";
import { burst, type Load } from "./scaling/load.ts";
import {
  capacitiesOf,
  describeModel,
  microsOf,
  percentOf,
  type Plan,
  type Row,
  type Study,
  study,
} from "./scaling/study.ts";
import { ratios, verdict } from "./verdict.ts";

const [own, shared] = ["own nodes", "same three nodes"];
/** Of each group, in the rows that are compared. */
const standardRate = 640;

export const vertical: Experiment<Study> = {
  name: "vertical",
  title: "Vertical scaling",
  seconds: { full: 240, quick: 45 },
  paper:
    `With one to five rings on the same servers, each with its own disk, the log's throughput grows almost linearly, and latency does not change.`,
  method:
    `A node uses one thread, so a larger machine runs more nodes. Each group has either three \`async\` nodes of its own, or the same three as all
others. Its coordinator gets appends of 1 KB, ${burst} at a time. One small machine cannot show throughput growing, so the **measured** figure is the
CPU time of the busiest node at ${
      count(standardRate)
    } appends per second and group. For the **modelled** capacity, the simulator runs the same nodes at Ethernet's MTU, and
counts their calls, packets and bytes. The costs of these are fitted to the real nodes, which also run at higher rates. The simulated rate is then raised until
the busiest node fills a core. The model has no disk or bandwidth limit, and its nodes do not form larger batches when they are busy
([decision 0086](decisions/0086-scaling-is-measured-and-modelled.md)). Modelled nodes share no hardware, so linear growth shows only that
the protocol does not couple the groups.`,
  measure,
  report,
};

function measure(settings: Settings): Promise<Study> {
  const plans = (
    sizes: readonly number[],
    ratesOf: (groups: number, variant: string) => readonly number[],
  ): Plan[] =>
    sizes.flatMap((groups) =>
      (groups === 1 ? [own] : [own, shared]).map((variant) => ({
        variant,
        layout: localLayout(groups, variant === shared),
        loads: ratesOf(groups, variant).map((perSecond): Load => ({
          perSecond,
          crossPercent: 0,
          isFocused: false,
        })),
      }))
    );
  return study(settings, { leadMs: settings.ms(0.5, 0.4), measureMs: settings.ms(2.5, 1) }, {
    // The higher rates are for the cost model.
    measured: plans(
      settings.quick ? [1, 5] : [1, 2, 3, 5],
      (groups, variant) =>
        groups === 1
          ? [standardRate, 5_120, 15_360]
          : variant === shared
          ? [standardRate, 15_360 / groups]
          : [standardRate],
    ),
    modelled: plans(
      settings.quick ? [1, 5] : [1, 2, 3, 4, 5],
      (groups, variant) => [24_000 / (variant === own ? 1 : groups)],
    ),
  });
}

/** With one group, the two layouts are the same. */
function along<T extends Row>(rows: readonly T[], variant: string): T[] {
  return rows.filter((row) => row.variant === variant || row.groups === 1);
}

function report(data: Study): Report {
  const standard = data.measured.filter(({ perSecond }) => perSecond === standardRate);
  const [one, most] = [standard[0]!, along(standard, own).at(-1)!];
  const [single, largest] = [data.modelled[0]!, along(data.modelled, own).at(-1)!];
  const x = { label: "groups", ticks: Array.from({ length: largest.groups }, (_, at) => at + 1) };
  const linear = ratios(capacitiesOf(data, largest), capacitiesOf(data, single)).map((ratio) =>
    ratio / largest.groups
  );
  const busy = `${figure(100 * median(most.machine))} % of the machine, against ${
    figure(100 * median(one.machine))
  } % with one group`;
  return {
    run: `${rounds(data.costs.length, data.measureMs)} for each measured row.`,
    verdicts: [
      verdict({
        claim: "Load per node falls almost linearly",
        what: `measured, own nodes: CPU time with 1 group ÷ with ${most.groups}, as a share of linear`,
        values: ratios(microsOf(one), microsOf(most)).map((ratio) => ratio / most.groups),
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `${most.groups} groups divide the busiest node's work, at ${found} of linear.`,
        miss: median(linear) >= 0.8 ? "machine" : "loses",
        cause: `${
          3 * most.groups
        } nodes share the cores and their caches, and use ${busy}. The model, which gives each its own core, predicts ${
          ranged(linear)
        } of linear.`,
      }),
      verdict({
        claim: "Throughput grows almost linearly",
        what: `modelled, own nodes: capacity of ${largest.groups} groups as a share of linear`,
        values: linear,
        bound: "≥",
        threshold: 0.8,
        finding: (found) => `The modelled capacity of ${largest.groups} groups is ${found} of linear.`,
        miss: "loses",
        cause: `Packets take ${
          percentOf(data, largest.work[0], ["packets"])
        } % of the busiest node's time, against ${
          percentOf(data, single.work[0], ["packets"])
        } % with one group.`,
      }),
      verdict({
        claim: "Latency does not change",
        what: `measured, own nodes on shared cores: median with ${most.groups} groups ÷ with 1`,
        values: ratios(most.localMs, one.localMs),
        bound: "≤",
        threshold: 1.5,
        finding: (found) => `With ${most.groups} groups, an append takes ${found} times as long as with one.`,
        miss: most.simulatedLocalMs / one.simulatedLocalMs <= 1.5 ? "machine" : "loses",
        cause: `The nodes and the generator use ${busy}. In the simulator, the median is ${
          figure(most.simulatedLocalMs)
        } ms, against ${figure(one.simulatedLocalMs)} ms.`,
      }),
    ],
    body: [
      {
        name: "capacity",
        svg: lineChart({
          title: "Capacity with a core for each node (modelled)",
          x,
          y: { label: "appends per second" },
          series: [own, shared].map((name) => ({
            name,
            points: along(data.modelled, name).map((row): Point => [row.groups, capacitiesOf(data, row)]),
          })),
        }),
      },
      table(
        [
          "layout",
          "groups",
          "measured: busiest node, µs per append",
          "p50 ms",
          "p99 ms",
          "modelled: appends per second",
        ],
        [...along(standard, own), ...along(standard, shared).slice(1)].map((row) => [
          row.variant,
          String(row.groups),
          ...[
            microsOf(row),
            row.localMs,
            row.localP99Ms,
            capacitiesOf(data, along(data.modelled, row.variant).find(({ groups }) => groups === row.groups)),
          ].map(ranged),
        ]),
      ),
      describeModel(data),
    ],
  };
}
