/** What an experiment is: a measurement that yields plain data, and a report that is a function of that data alone. */
import { count, decimal } from "../report/table.ts";

export interface Experiment<Data> {
  readonly name: string;
  readonly title: string;
  /** The usual duration on two idle cores. */
  readonly seconds: { readonly full: number; readonly quick: number };
  /** What the paper did and found. */
  readonly paper: string;
  readonly method: string;
  /** The result is saved as JSON. */
  measure(settings: Settings): Promise<Data>;
  report(data: Data): Report;
}

export interface Settings {
  readonly quick: boolean;
  readonly dir: string;
  /** Starts a Carillon node. */
  readonly command: readonly string[];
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
  readonly verdicts: readonly Verdict[];
  /** Markdown and charts. */
  readonly body: readonly (string | Chart)[];
}

export interface Chart {
  readonly name: string;
  readonly svg: string;
}

export interface Verdict {
  readonly claim: string;
  readonly test: string;
  readonly found: string;
  /** Null if this run has no figure for it. */
  readonly holds: boolean | null;
}

/** Tests a figure against a threshold. NaN stands for a missing figure. */
export function verdict(
  claim: string,
  what: string,
  value: number,
  bound: "≥" | "≤",
  threshold: number,
): Verdict {
  const holds = Number.isNaN(value) ? null : bound === "≥" ? value >= threshold : value <= threshold;
  return { claim, test: `${what} ${bound} ${threshold}`, found: figure(value), holds };
}

/** A dash for a missing figure. JSON stores NaN as null. */
export function figure(value: number | null | undefined): string {
  if (value === 0) return "0";
  return typeof value === "number" && Number.isFinite(value) ? decimal(value) : "–";
}

export function duration(ms: number): string {
  return `${ms / 1_000} s`;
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
