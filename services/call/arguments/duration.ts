/** The one parser and range check for durations: in flags, settings, headers, URLs, bodies and options. */
import { CarillonError } from "../../../core/errors.ts";

/** Milliseconds by unit. A month has no fixed length, so there is none. Weeks are last, because output uses days. */
export const durationUnits: readonly (readonly [unit: string, ms: number])[] = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["m", 60_000],
  ["s", 1_000],
  ["ms", 1],
  ["w", 604_800_000],
];

/** 100 years: the longest duration, where nothing sets a lower limit. */
export const durationMsMax: number = 36_525 * 86_400_000;

/** Both ends are allowed. */
export interface DurationRange {
  /** Default 0. */
  readonly minMs?: number;
  /** Default `durationMsMax`. */
  readonly maxMs?: number;
}

const bareNumber = /^\d+(\.\d+)?$/;
const part = /(\d+(?:\.\d+)?) ?(ms|[smhdw])/giy;
/** Units are case-insensitive, but many programs write a month as `1M`. After a larger unit, as in `1H30M`, it is clearly minutes. */
const months = /^\s*(\d+(?:\.\d+)?) ?M(?![a-zA-Z])/;

/**
 * Milliseconds from `250ms`, `1.5s`, `1h30m`, `7d` or `2w`, to the microsecond; null for any other text, also `6M`. A number
 * without a unit is in `bareUnit`, and is refused if that is null.
 */
export function parseDuration(text: string, bareUnit: "s" | "ms" | null = "s"): number | null {
  if (months.test(text)) return null;
  const trimmed = text.trim();
  const whole = bareNumber.test(trimmed) ? trimmed + (bareUnit ?? "") : trimmed;
  let ms = 0;
  let length = 0;
  for (const [match, number, name] of whole.matchAll(part)) {
    ms += Number(number) * durationUnits.find(([unit]) => unit === name!.toLowerCase())![1];
    length += match.length;
  }
  if (length === 0 || length < whole.length || !Number.isFinite(ms)) return null;
  // In floating point, 1.1 s is slightly more than 1100 ms.
  return Number.isInteger(ms) ? ms : Math.round(ms * 1_000) / 1_000;
}

/** Returns whole milliseconds within the range, or an error phrase to put after the name of the input. */
export function readDuration(
  text: string,
  { minMs = 0, maxMs = durationMsMax }: DurationRange = {},
): number | { readonly trouble: string } {
  const ms = Math.round(parseDuration(text) ?? NaN);
  if (ms >= minMs && ms <= maxMs) return ms;
  const limit = ms < minMs
    ? `, at least ${formatDuration(minMs)}`
    : ms > maxMs || maxMs < durationMsMax
    ? `, at most ${formatDuration(maxMs)}`
    : "";
  return { trouble: monthsTrouble(text) ?? `must be a duration such as 250ms or 2s${limit}` };
}

/** An error phrase to put after the name of the input, if it is a duration or an age such as `6M`. */
export function monthsTrouble(value: unknown): string | null {
  const count = typeof value === "string" ? months.exec(value)?.[1]?.slice(0, 20) : undefined;
  if (count === undefined) return null;
  return `must be written ${count}m for minutes or ${Math.round(Number(count) * 30)}d for months`;
}

/** Throws `bad-request`, with a better message than the caller has for other text that `parseDuration` refuses. */
export function refuseMonths(value: unknown, parameter: string): void {
  const trouble = monthsTrouble(value);
  if (trouble === null) return;
  throw new CarillonError("bad-request", `Cannot use the unit M: ${parameter} ${trouble}`, {
    facts: { parameter },
  });
}

/** Checks an option of the library, and rounds it up to whole milliseconds. Throws `bad-request`. */
export function checkDuration(
  ms: number,
  name: string,
  { minMs = 0, maxMs = durationMsMax }: DurationRange = {},
): number {
  // JavaScript callers pass numbers from the environment as text.
  const whole = typeof ms === "number" || bareNumber.test(String(ms)) ? Math.ceil(ms) : NaN;
  if (ms >= 0 && whole >= minMs && whole <= maxMs) return whole;
  const given = typeof ms === "string" ? JSON.stringify(ms) : String(ms);
  const range = maxMs === Infinity ? `, at least ${minMs}` : ` from ${minMs} to ${maxMs}`;
  throw new CarillonError(
    "bad-request",
    `Cannot use ${name} ${given}: it must be a number of milliseconds${range}`,
    { facts: { parameter: name } },
  );
}

/** `500ms`, `60s`, `10m`, `7d`: text that `parseDuration` reads back. */
export function formatDuration(ms: number): string {
  const [unit, size] = durationUnits.find(([, size]) => ms > size && ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}
