/** What an experiment is: a measurement that yields plain data, and a report that is a function of that data alone. */
import type { Release } from "../compare/builds.ts";
import { median } from "../report/statistics.ts";
import { count, decimal } from "../report/table.ts";
import type { Comparison, Lineup } from "./peers.ts";
import type { Verdict } from "./verdict.ts";

export interface Experiment<Data> {
  readonly name: string;
  readonly title: string;
  /** The usual duration on two idle cores. */
  readonly seconds: { readonly full: number; readonly quick: number };
  /** What the paper did and found, if it has this experiment. The others are on the performance page. */
  readonly paper?: string;
  readonly method: string;
  /** It runs on virtual time, so a busy machine does not distort it. */
  readonly isSimulated?: boolean;
  /** The result is saved as JSON. */
  measure(settings: Settings): Promise<Data>;
  report(data: Data): Report;
}

export interface Settings {
  readonly quick: boolean;
  readonly rounds: number;
  readonly dir: string;
  /** Starts a Carillon node. */
  readonly command: readonly string[];
  /** Another release, for the experiments that can compare with one. */
  readonly against?: Release | undefined;
  /** A duration in milliseconds, from its seconds in the full and the quick form. */
  ms(full: number, quick: number): number;
  /** The size of a data set, from that of the full and the quick form. */
  size(full: number, quick: number): number;
  /** Shows progress. */
  say(line: string): void;
}

export function settingsOf(
  { scale, ...rest }: Omit<Settings, "ms" | "size"> & { readonly scale: number },
): Settings {
  const scaled = (full: number, quick: number): number => (rest.quick ? quick : full) * scale;
  return {
    ...rest,
    ms: (full, quick) => Math.ceil(scaled(full, quick) * 1_000),
    size: (full, quick) => Math.ceil(scaled(full, quick)),
  };
}

export interface Report {
  /** The sizes and durations of this run. */
  readonly run: string;
  /** Whether the paper's findings hold. */
  readonly verdicts?: readonly Verdict[];
  /** A chart that is shown with the verdicts at the top of the page. */
  readonly opening?: Chart;
  /** For the table that opens the performance page. */
  readonly comparisons?: readonly Comparison[];
  readonly lineup?: Lineup;
  /** Markdown and charts. */
  readonly body: readonly (string | Chart)[];
}

export interface Chart {
  readonly name: string;
  readonly svg: string;
}

/** A dash for a missing figure. JSON stores NaN as null. */
export function figure(value: number | null | undefined): string {
  if (value === 0) return "0";
  if (value === Infinity) return "∞";
  return typeof value === "number" && Number.isFinite(value) ? decimal(value) : "–";
}

/** The median of the rounds that have a figure, and their range: `0.65 (0.61–0.70)`. */
export function ranged(values: readonly number[]): string {
  const known = values.filter((value) => !Number.isNaN(value));
  if (known.length === 0) return figure(NaN);
  const [least, most] = [figure(Math.min(...known)), figure(Math.max(...known))];
  return figure(median(known)) + (least === most ? "" : ` (${least}–${most})`);
}

/** The order of a round. Each round starts with another entry, so that none always runs first. */
export function inTurns<T>(entries: readonly T[], round: number): T[] {
  return entries.map((_, at) => entries[(at + round) % entries.length]!);
}

export function duration(ms: number): string {
  return `${Math.round(ms / 10) / 100} s`;
}

export function rounds(number: number, measureMs: number): string {
  return number === 1
    ? `one round of ${duration(measureMs)}`
    : `medians of ${count(number)} rounds of ${duration(measureMs)}`;
}

/** The first `labels` columns are text, and the others are aligned as numbers. */
export function table(head: readonly string[], rows: readonly (readonly string[])[], labels = 1): string {
  const rule = head.map((_, column) => column < labels ? "---" : "--:");
  return [head, rule, ...rows].map((cells) => `|${cells.join("|")}|`).join("\n");
}
