/** Delayed delivery: records that are in the log, but are withheld from consumers until a given time. */
import { CarillonError } from "../../core/errors.ts";
import { type Micros, wallBeginsAtMs } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { CallOptions, Cancelled, Delay, IdempotentOptions, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Homed } from "../machines/log/command.ts";
import { type Found, orderFor, withoutConsistency } from "../log/find.ts";
import { parseOffset, pastTail } from "../log/offsets.ts";
import type { LogResult } from "../machines/log/outcome.ts";
import { parseCount } from "../call/arguments/parse.ts";
import { queueService } from "../machines/command.ts";
import {
  type Due,
  encodeAppendDelayed,
  encodeAppendJobs,
  encodeCancel,
  encodeDelay,
  type Timing,
} from "../machines/queue/command.ts";
import { delayedMax } from "../machines/queue/consumer.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { checkTimed, unixMs } from "../call/time.ts";
import type { Reply } from "../machines/machine.ts";
import type { Times } from "../../core/timekeeper.ts";
import { textBinary } from "../memory/text.ts";
import { replayed } from "../call/idempotency/idempotency.ts";
import { msMax, type ParsedJobOptions, parseId } from "./times.ts";

/** Without `times`, the result is the same at every node and time, as the fingerprint of a request must be. */
export function timingOf({ delayMs = 0, dueAt, id = "" }: ParsedJobOptions, times?: Times): Timing {
  return { micros: delayMs * 1_000, due: dueAt === undefined ? 0 : stampAt(dueAt, times), id: storedId(id) };
}

export function storedId(id: string): string {
  return textBinary(id);
}

export function stampAt(ms: number, times?: Times): Micros {
  const stamp = (ms - wallBeginsAtMs) * 1_000 + Math.round(times?.shift ?? 0);
  return Math.max(0, Math.min(stamp, Number.MAX_SAFE_INTEGER));
}

/** Orders the append built by `encode` and the delay of its records as one command. */
export async function appendDelayed(
  context: Context,
  name: string,
  { job, records, encode, what, options }: {
    readonly job: ParsedJobOptions;
    readonly records: number;
    readonly encode: (log: Homed) => Uint8Array;
    readonly what: () => string;
    readonly options: IdempotentOptions | undefined;
  },
): Promise<{ readonly log: Found; readonly reply: Reply<LogResult> }> {
  checkTimed(context, "delay records");
  const { delayMs = 0, dueAt, id } = job;
  // Stored idempotency records have this fingerprint for a plain delay.
  const isPlain = dueAt === undefined && id === undefined && delayMs <= msMax;
  const identify = (log: Homed): Uint8Array =>
    isPlain
      ? encodeAppendDelayed(log.name, delayMs * 1_000, records, encode(log))
      : encodeAppendJobs(log.name, timingOf(job), encode(log));
  return await orderFor<LogResult>(context, name, {
    service: queueService,
    encode: (log) => encodeAppendJobs(log.name, timingOf(job, context.times()), encode(log)),
    identify,
    what,
    options,
  });
}

/** See `JobLog.cancel`. */
export async function cancelJob(
  context: Context,
  name: string,
  id: string,
  options: IdempotentOptions | undefined,
): Promise<Cancelled> {
  const stored = storedId(parseId(id));
  const { reply } = await orderFor<QueueResult>(context, name, {
    service: queueService,
    encode: (log) => encodeCancel(log.name, stored),
    what: () => `cancel a job of log "${name}"`,
    options,
  });
  const { result, position } = reply;
  return {
    cancelled: result.kind === "deleted" && result.existed,
    position: formatPosition(position),
    ...replayed(reply),
  };
}

/** See `Log.delay`. */
export async function delayRecords(
  context: Context,
  name: string,
  delays: readonly Delay[],
  options: CallOptions | undefined,
): Promise<{ readonly position: Version }> {
  checkTimed(context, "delay records");
  const dues = parseDelays(delays, delayedMax, context.times());
  const what = (): string => `delay records of log "${name}"`;
  const { reply: { result, position } } = await orderFor<QueueResult>(context, name, {
    service: queueService,
    encode: (log) => encodeDelay(log.name, dues),
    what,
    options: withoutConsistency(options),
  });
  if (result.kind === "past-tail") {
    throw pastTail(name, `${what()} at`, dues.find(([offset]) => offset >= result.next)![0], result.next);
  }
  return { position: formatPosition(position) };
}

/** Throws `bad-request` or `too-large`. */
export function parseDelays(delays: readonly Delay[], max: number, times: Times): readonly Due[] {
  if (!Array.isArray(delays)) {
    throw new CarillonError("bad-request", "Cannot use these delays: give a list of { offset, untilMs }");
  }
  if (delays.length > 0) parseCount(delays.length, 0, max, "number of delayed records");
  return delays.map((delay: Delay | null) => {
    const offset = parseOffset(delay?.offset ?? NaN, "offset");
    const untilMs = parseCount(delay?.untilMs ?? NaN, 0, unixMs(Number.MAX_SAFE_INTEGER), "untilMs");
    return [offset, stampAt(untilMs, times)];
  });
}

export function delayOf([offset, due]: readonly [number, Micros], times: Times): Delay {
  return { offset, untilMs: unixMs(due, times) };
}
