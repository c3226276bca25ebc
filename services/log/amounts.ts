/** Parses and formats retention limits with units, such as 7d and 10GB. */
import type { Retention } from "../api.ts";
import { durationUnits, monthsTrouble, parseDuration } from "../call/arguments/duration.ts";

type Units = readonly (readonly [unit: string, size: number])[];

const sizes: Units = [
  ["TiB", 2 ** 40],
  ["TB", 1e12],
  ["GiB", 2 ** 30],
  ["GB", 1e9],
  ["MiB", 2 ** 20],
  ["MB", 1e6],
  ["KiB", 2 ** 10],
  ["KB", 1e3],
  ["B", 1],
];

/** A parsed limit, or a description of the valid input. */
export type Amount = number | { readonly trouble: string };

/** The retention limits, by their names in URLs and flags. */
export const limits = {
  "max-age": { field: "ageMs", read: readAge },
  "max-bytes": { field: "bytes", read: readBytes },
  "max-records": { field: "records", read: readRecords },
} as const;
export type LimitName = keyof typeof limits;
export const limitNames = Object.keys(limits) as readonly LimitName[];

/** Milliseconds. A number without a unit is refused, because a wrong guess would delete records. */
function readAge(text: string): Amount {
  const ms = parseDuration(text, null) ?? 0;
  if (ms >= 1 && ms <= Number.MAX_SAFE_INTEGER) return Math.round(ms);
  return { trouble: `it ${monthsTrouble(text) ?? "must be a number with ms, s, m, h, d or w, such as 7d"}` };
}

function readBytes(text: string): Amount {
  return read(/^\d+$/.test(text) ? `${text}B` : text, sizes) ??
    {
      trouble: "it must be a number of bytes, or one with KB, MB, GB, TB, KiB, MiB, GiB or TiB, such as 10GB",
    };
}

function readRecords(text: string): Amount {
  return read(text, [["", 1]]) ?? { trouble: "it must be a whole number from 1" };
}

function read(text: string, units: Units): number | null {
  const [, number, name] = /^(\d{1,16}(?:\.\d{1,3})?) ?([a-z]*)$/i.exec(text.trim()) ?? [];
  const unit = units.find(([unit]) => unit.toLowerCase() === name?.toLowerCase());
  const exact = unit === undefined ? NaN : Number(number) * unit[1];
  // 1.1 GiB is rounded to whole bytes, but a fraction without a unit is a mistake.
  const amount = unit !== undefined && unit[1] > 1 ? Math.round(exact) : exact;
  return amount >= 1 && Number.isSafeInteger(amount) ? amount : null;
}

/** Formats limits as they can be typed: `7d, 10GB, 1000000 records`, or `everything` if there are none. */
export function retentionText({ ageMs, bytes, records }: Retention = {}): string {
  const limits = [
    ...ageMs === undefined ? [] : [written(ageMs, durationUnits)],
    ...bytes === undefined ? [] : [written(bytes, sizes)],
    ...records === undefined ? [] : [`${records} records`],
  ];
  return limits.length === 0 ? "everything" : limits.join(", ");
}

/** Uses the first unit that divides the amount. */
function written(amount: number, units: Units): string {
  const [unit, size] = units.find(([, size]) => amount % size === 0)!;
  return `${amount / size}${unit}`;
}
