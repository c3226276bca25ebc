/** Parses a `Moment`: a position, or a time that stands for one. The client shares this file; only a node knows the time. */
import type { CarillonError } from "../../../core/errors.ts";
import { type Micros, wallBeginsAtMs } from "../../../core/ids.ts";
import { parsePosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Moment } from "../../api.ts";
import { monthsTrouble, parseDuration } from "./duration.ts";
import { whyNoPosition } from "./parse.ts";

export type ParsedMoment =
  | { readonly kind: "position"; readonly position: Position }
  /** By the cluster's time. */
  | { readonly kind: "time"; readonly time: Micros }
  | { readonly kind: "ago"; readonly age: Micros };

/**
 * Also as logs, `date` and SQL print it: without seconds, or with a zone such as ` UTC`, ` +0200` or `+02`.
 * An unescaped `+` in a URL arrives as a space.
 */
const rfc3339 =
  /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(?:(:\d\d)(?:[.,](\d+))?)? ?(Z|UTC|[-+]\d\d(?::?\d\d)?| \d\d:\d\d)$/i;
/** The name of a backup, or only its time. */
const backupName = /^(\d{4}-\d\d-\d\d)T(\d\d)(\d\d)(\d\d)Z(?:-(?:[\da-f]{8}|manual))?$/;
/** Milliseconds or seconds. Their lengths tell them apart from each other and from a position, until the year 2286. */
const unixTime = /^(?:(\d{13})|(\d{10}(?:\.\d+)?))$/;
const unitWord = /(?<=\d ?)(sec(?:ond)?|min(?:ute)?|h(?:ou)?r|day|week)s?\b/gi;

/** Throws `bad-position`. */
export function parseMoment(moment: Moment): ParsedMoment {
  const text = momentText(moment);
  const position = parsePosition(text);
  if (position !== null) return { kind: "position", position };
  const ageMs = / ago$/i.test(text) ? durationIn(text.slice(0, -" ago".length)) : null;
  if (ageMs !== null) return { kind: "ago", age: Math.round(ageMs * 1_000) };
  const time = timeIn(asRfc3339(text));
  if (time !== null) return { kind: "time", time };
  throw unusableMoment(text, whyNoMoment(text));
}

/** As a request carries it. Throws `bad-position`. */
export function momentText(moment: Moment): string {
  if (typeof moment === "string") {
    const trouble = monthsTrouble(moment);
    if (trouble === null) return moment;
    throw unusableMoment(moment, `the age ${trouble}`);
  }
  if (moment instanceof Date && !Number.isNaN(moment.getTime())) return moment.toISOString();
  // JavaScript may pass a field such as `oldestAtMs` as it is.
  if (typeof moment === "number" && unixTime.test(String(moment))) return asRfc3339(String(moment));
  throw unusableMoment(String(moment), "it is neither a string, a valid Date nor a Unix time");
}

/** Unix milliseconds in RFC 3339. */
export function timeText(ms: number): string {
  return new Date(ms).toISOString();
}

export function isPosition(moment: Moment): moment is string {
  return typeof moment === "string" && parsePosition(moment) !== null;
}

export function unusableMoment(text: string, why: string): CarillonError {
  const quoted = JSON.stringify(text.slice(0, 64));
  return errorFrom("bad-position", {
    subject: text.slice(0, 64),
    action: `use ${quoted} as a position or time`,
    text: why,
  });
}

/** Also reads `10 minutes` and `1h 30m`. */
function durationIn(text: string): number | null {
  const short = text.replace(unitWord, (word) => word[0]!.toLowerCase()).replace(/(?<=[a-z]) (?=\d)/gi, "");
  return parseDuration(short, null);
}

/** Converts the other forms in which Carillon reports a time. Any other text is returned unchanged. */
function asRfc3339(text: string): string {
  const [, ms, seconds] = unixTime.exec(text) ?? [];
  if (ms !== undefined) return timeText(Number(ms));
  if (seconds !== undefined) return timeText(Math.round(Number(seconds) * 1_000));
  return text.replace(backupName, "$1T$2:$3:$4Z");
}

/** The end of the millisecond, so that `new Date()` includes a write that has just completed. */
function timeIn(text: string): Micros | null {
  const [, day, minute, second = ":00", fraction = "", zone] = rfc3339.exec(text) ?? [];
  if (zone === undefined) return null;
  const ms = Date.parse(`${day}T${minute}${second}${offsetOf(zone)}`);
  // Some runtimes take 30 February for 2 March.
  if (Number.isNaN(ms) || !new Date(`${day}T00:00:00Z`).toISOString().startsWith(day!)) return null;
  const micros = fraction.length > 3 ? fraction.padEnd(6, "0").slice(0, 6) : `${fraction.padEnd(3, "0")}999`;
  return (ms - wallBeginsAtMs) * 1_000 + Number(micros);
}

/** The only form that every runtime's `Date.parse` reads. */
function offsetOf(zone: string): string {
  const digits = zone.replace(/\D/g, "").padEnd(4, "0");
  return `${zone.startsWith("-") ? "-" : "+"}${digits.slice(0, 2)}:${digits.slice(2)}`;
}

function whyNoMoment(text: string): string {
  if (/^[0-9a-f]{20}$/.test(text)) return whyNoPosition(text);
  if (durationIn(text.replace(/^-/, "")) !== null) return `write "${text.replace(/^-/, "")} ago"`;
  if (rfc3339.test(asRfc3339(text))) return "there is no such date or time";
  if (rfc3339.test(`${text}Z`)) return "it lacks a time zone; append Z for UTC, or an offset such as +02:00";
  return 'it is not 20 lowercase hex digits, a time such as 2027-01-31T09:30:00Z, or an age such as "10m ago"';
}
