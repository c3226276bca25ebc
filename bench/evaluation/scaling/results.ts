/** The table, the chart and the verdict that the throughput of more regions gets with either merge. */
import { lineChart, type Point } from "../../report/chart.ts";
import { median, sum } from "../../report/statistics.ts";
import { count } from "../../report/table.ts";
import { type Chart, figure, ranged, table } from "../experiment.ts";
import { ratios, type Verdict, verdict } from "../verdict.ts";
import { costOf, failuresOf } from "./capped.ts";
import { type Merge, mergeTitles } from "./layouts.ts";
import { gainsOf, type Round, type Row, sharesOf, slowdown, titleOf } from "./throughput.ts";

const sizesOf = (rows: readonly Row[]): number[] => [...new Set(rows.map(({ regions }) => regions))].sort();

/** For each load, its rows from the smallest cluster to the largest. Those with a whole core come last. */
function curvesOf(rows: readonly Row[]): [title: string, curve: Row[]][] {
  const rank = ({ isWhole }: Row): number => isWhole ? 1 : 0;
  return [...Map.groupBy(rows.toSorted((a, b) => rank(a) - rank(b) || a.regions - b.regions), titleOf)];
}

/** The median of a rate, in the nodes' own seconds. */
function perSecond({ pairs, isWhole }: Row, of: (round: Round) => number): string {
  return figure(median(pairs.map(of)) * (isWhole ? slowdown : 1));
}

/** The refusals and the failed calls of all rounds. */
function troublesOf(rows: readonly Row[]): string[] {
  const pairs = rows.flatMap(({ pairs }) => pairs);
  const refused = sum(pairs.map(({ refused }) => refused ?? NaN));
  return [Number.isNaN(refused) ? figure(NaN) : count(refused), count(sum(pairs.map(failuresOf)))];
}

export function sharesTable(rows: readonly Row[], merge: Merge): string {
  const sizes = sizesOf(rows);
  return table(
    [
      "merge, cross-region commands",
      ...sizes.map((regions) => `${regions} regions`),
      `per second, ${sizes.at(-1)} regions`,
      "a coordinator's messages per second, roughly",
      "busiest node, % of its quota",
      "machine busy, %",
      "refusals",
      "failed calls",
    ],
    curvesOf(rows).map(([title, curve]) => {
      const largest = curve.at(-1)!;
      const percent = (of: (round: Round) => number): string => count(100 * median(largest.pairs.map(of)));
      return [
        `${mergeTitles[merge]}, ${title}`,
        ...sizes.map((size) => ranged(curve.filter(({ regions }) => regions === size).flatMap(sharesOf))),
        perSecond(largest, ({ perSecond }) => perSecond),
        perSecond(largest, ({ messages }) => messages),
        percent(({ quotas }) => Math.max(...quotas)),
        percent(({ machine }) => machine),
        ...troublesOf(curve),
      ];
    }),
  );
}

/** Compares each of another release's rows with this build's. */
export function releaseTable(own: readonly Row[], others: readonly Row[]): string {
  const { release } = others[0]!;
  return table(
    [
      "cross-region commands",
      `share of linear, ${release}`,
      "its refusals",
      "its failed calls",
      `our share ÷ ${release}'s`,
      `our rate ÷ ${release}'s`,
    ],
    curvesOf(others).map(([title, [other]]) => {
      const row = own.find((one) => titleOf(one) === title && one.regions === other!.regions)!;
      const ratio = (of: (row: Row) => number[]): string => ranged(ratios(of(row), of(other!)));
      return [
        title,
        ranged(sharesOf(other!)),
        ...troublesOf([other!]),
        ratio(sharesOf),
        ratio(({ pairs }) => pairs.map(({ perSecond }) => perSecond)),
      ];
    }),
  );
}

export function throughputChart(rows: readonly Row[], merge: Merge): Chart {
  const [sizes, origin]: [number[], Point] = [sizesOf(rows), [1, 1]];
  const mixes = [...new Set(rows.map((row) => titleOf({ ...row, isWhole: false })))];
  const curves = curvesOf(rows).map(([name, curve]) => ({
    name,
    colour: mixes.indexOf(titleOf({ ...curve[0]!, isWhole: false })),
    isDashed: curve[0]!.isWhole === true,
    points: [origin, ...curve.map((row): Point => [row.regions, gainsOf(row)])],
  }));
  return {
    name: "throughput",
    svg: lineChart({
      title: `Throughput by regions and by the share of cross-region commands (${mergeTitles[merge]})`,
      x: { label: "regions", ticks: [1, ...sizes] },
      y: { label: "throughput ÷ that of one region" },
      series: [...curves, {
        name: "linear",
        colour: 5,
        points: [origin, ...sizes.map((size): Point => [size, size])],
      }],
    }),
  };
}

/** Judges the largest capped cluster without cross-region commands. */
export function linearVerdict(
  rows: readonly Row[],
  merge: Merge,
  { why, miss }: { readonly why: string; readonly miss: string },
): Verdict {
  const row = curvesOf(rows.filter(({ crossPercent }) => crossPercent === 0))[0]![1].at(-1)!;
  return verdict({
    claim: `Throughput grows almost linearly (${
      mergeTitles[merge]
    }, ${row.regions} regions, no cross-region commands)`,
    what: `commands per second ÷ ${row.regions} times one region's`,
    values: sharesOf(row),
    bound: "≥",
    threshold: 0.8,
    cause: `A command takes ${
      figure(median(row.pairs.map(costOf)))
    } times the CPU time that it takes in one region, and a coordinator handles ${
      perSecond(row, ({ messages }) => messages)
    } messages per second instead of ${perSecond(row, ({ referenceMessages }) => referenceMessages)}. ${why}`,
    miss,
  });
}
