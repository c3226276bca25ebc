/** Adds up the usage that several nodes report. Shared by the CLI and the console. */
import { compareKeys } from "../../core/key_ranges.ts";
import type { PrefixUsage, RangeUsage, UsageReport } from "./results.ts";

/** A prefix says nothing new if one below it has this share of its calls and conflicts. */
const coveredShare = 0.9;
/** A prefix with a smaller share of all calls, and of all conflicts, may be an accident of the sample. */
const hotShareMin = 0.01;

/**
 * The ranges are those of the first report. A node that knows others, as during a move, adds nothing to them. Abridged
 * reports list different ranges, so all of them count.
 */
export function rangeTotals(reports: readonly UsageReport[]): RangeUsage[] {
  const idOf = ({ from, to }: RangeUsage): string => JSON.stringify([from, to]);
  const byBounds = Map.groupBy(reports.flatMap(({ ranges }) => ranges), idOf);
  const ranges = reports[0]?.rangeCount === undefined
    ? reports[0]?.ranges ?? []
    : Array.from(byBounds.values(), ([range]) => range!).sort((a, b) => compareKeys(a.from, b.from));
  return ranges.map((range) => {
    const same = byBounds.get(idOf(range))!;
    const { keys, bytes } = same.find(({ keys }) => keys !== null) ?? range;
    return { ...range, keys, bytes, ...sumOf(same) };
  });
}

/** The most used first. The figures of a prefix include those below it. */
export function hottestPrefixes(reports: readonly UsageReport[]): PrefixUsage[] {
  const byPrefix = new Map<string, PrefixUsage>();
  for (const one of reports.flatMap(({ prefixes }) => prefixes)) {
    const both = [one, byPrefix.get(one.prefix) ?? []].flat();
    const groups = [...new Set(both.flatMap(({ groups }) => groups))].sort();
    byPrefix.set(one.prefix, { prefix: one.prefix, groups, ...sumOf(both) });
  }
  const total = sumOf(reports.flatMap(({ ranges }) => ranges));
  const hot = [...byPrefix.values()].filter((one) =>
    callsOf(one) >= Math.max(2, hotShareMin * callsOf(total)) ||
    one.conflicts >= Math.max(1, hotShareMin * total.conflicts)
  );
  const covers = (below: PrefixUsage, one: PrefixUsage): boolean =>
    below !== one && !isKey(one) && below.prefix.startsWith(one.prefix) &&
    callsOf(below) >= coveredShare * callsOf(one) && below.conflicts >= coveredShare * one.conflicts;
  return hot.filter((one) => !hot.some((below) => covers(below, one)))
    .sort((a, b) => callsOf(b) - callsOf(a) || (a.prefix < b.prefix ? -1 : 1));
}

/** `user/*` for a prefix, and a single key as it is. */
export function prefixText(usage: PrefixUsage): string {
  return isKey(usage) ? usage.prefix : `${usage.prefix}*`;
}

type Counts = Pick<RangeUsage, "reads" | "writes" | "conflicts">;

function isKey({ prefix }: PrefixUsage): boolean {
  return !/[/:]$/.test(prefix);
}

function callsOf({ reads, writes }: Counts): number {
  return reads + writes;
}

function sumOf(all: readonly Counts[]): Counts {
  const sum = (name: keyof Counts): number => all.reduce((total, one) => total + one[name], 0);
  return { reads: sum("reads"), writes: sum("writes"), conflicts: sum("conflicts") };
}
