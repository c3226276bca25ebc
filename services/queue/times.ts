/**
 * Validates leases and delays, for an embedded node and for the client. Fractions of a millisecond round up.
 */
import { CarillonError } from "../../core/errors.ts";
import type { JobOptions } from "../api.ts";
import { durationMsMax } from "../call/arguments/duration.ts";
import { parseCount } from "../call/arguments/parse.ts";

export const whyLost =
  "the lease was lost, because the record was redelivered or finished, or the consumer was moved or deleted";
/** The maximum number of records in one take or settlement. */
export const recordsMax = 1_000;
/** Of the stack trace in a dead letter. */
export const stackLengthMax = 4_000;
export const triesDefault = 5;
export const leaseMsDefault = 30_000;
/** A lease is at most a week. */
export const msMax: number = 7 * 24 * 60 * 60 * 1_000;

/** The reason in the dead letter of a job that has used up its attempts. */
export function exhaustedReason(tries: number, lastError?: string): string {
  return `handed out ${tries} times, and never finished${
    lastError ? `; the last error was: ${lastError}` : ""
  }`;
}

/** Throws `bad-request` or `too-large`. */
export function parseLease(ms: number = leaseMsDefault): number {
  return parseCount(wholeMs(ms), 0, msMax, "leaseMs");
}

/** Throws `bad-request` or `too-large`. */
export function parseDelay(ms: number = 0, name: string = "afterMs"): number {
  return ms === 0 ? 0 : parseCount(wholeMs(ms), 0, durationMsMax, name);
}

/** What is no positive number stays as it is, so that the refusal shows what the caller gave. */
export function wholeMs(ms: number): number {
  return ms > 0 ? Math.ceil(ms) : ms;
}

/** `JobOptions` as they are sent: valid, in whole milliseconds, and without those that have no effect. */
export interface ParsedJobOptions {
  readonly delayMs?: number;
  readonly dueAt?: number;
  readonly id?: string;
}

export const idBytesMax = 200;
/** The year 2200. */
const dueAtMax = 7_258_118_400_000;
/** 1973. A smaller number is in seconds, or is a duration, and its job would run immediately. */
const dueAtMin = 1e11;

/** Undefined for a plain append. Throws `bad-request` or `too-large`. */
export function parseJobOptions(options: JobOptions | undefined, records = 1): ParsedJobOptions | undefined {
  const delayMs = parseDelay(options?.delayMs, "delayMs");
  if (options?.dueAt === undefined && options?.id === undefined) {
    return delayMs === 0 ? undefined : { delayMs };
  }
  const { dueAt, id } = options;
  if (dueAt !== undefined && options.delayMs !== undefined) {
    throw refusal("dueAt", "give either a delay or a due time");
  }
  if (id !== undefined && records !== 1) throw refusal("id", "it names one job, so append one record");
  return {
    ...delayMs > 0 && { delayMs },
    ...dueAt !== undefined && { dueAt: parseDueAt(dueAt) },
    ...id !== undefined && { id: parseId(id) },
  };
}

/** Throws `bad-request`. */
export function parseId(id: string): string {
  if (isId(id)) return id;
  throw refusal("id", `it must be text of 1 to ${idBytesMax} bytes, without control characters`);
}

export function isId(id: unknown): id is string {
  return typeof id === "string" && /^[^\p{Cc}\p{Cs}]+$/u.test(id) &&
    new TextEncoder().encode(id).length <= idBytesMax;
}

function parseDueAt(dueAt: Date | number): number {
  const ms = dueAt instanceof Date || typeof dueAt === "number" ? Math.ceil(+dueAt) : NaN;
  if (ms >= dueAtMin && ms <= dueAtMax) return ms;
  throw refusal("dueAt", "it must be a Date object or Unix milliseconds, between the years 1974 and 2200");
}

function refusal(parameter: string, why: string): CarillonError {
  return new CarillonError("bad-request", `Cannot use this ${parameter}: ${why}`, { facts: { parameter } });
}
