/** Delayed delivery: records that are in the log, but are withheld from consumers until a given time. */
import { CarillonError } from "../../core/errors.ts";
import { type Micros, wallBeginsAtMs } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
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
  opDelay,
  opDelayJobs,
  type Timing,
} from "../machines/queue/command.ts";
import { delayedMax } from "../machines/queue/consumer.ts";
import type { QueueResult, TooManyDelays } from "../machines/queue/machine.ts";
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
  // Earlier releases have such appends too. A retry has their fingerprint, in case the level has risen meanwhile.
  const isReleased = dueAt === undefined && id === undefined && delayMs <= msMax;
  const identify = (log: Homed): Uint8Array =>
    isReleased
      ? encodeAppendDelayed(log.name, delayMs * 1_000, records, encode(log))
      : encodeAppendJobs(log.name, timingOf(job), encode(log));
  // A needless pause would let later appends overtake this one.
  const supports = !isReleased || context.upgraded.supports(5, options);
  const hasTables = typeof supports === "boolean" ? supports : await supports;
  const { log, reply } = await orderFor<LogResult | TooManyDelays>(context, name, {
    service: queueService,
    encode: hasTables
      ? (log) => encodeAppendJobs(log.name, timingOf(job, context.times()), encode(log))
      : identify,
    identify,
    what,
    options,
  });
  const { result } = reply;
  if (result.kind === "too-many-delays") throw tooManyDelays(name, what());
  return { log, reply: { ...reply, result } };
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
  const op = await context.upgraded.supports(5, options) ? opDelayJobs : opDelay;
  const { reply: { result, position } } = await orderFor<QueueResult>(context, name, {
    service: queueService,
    encode: (log) => encodeDelay(log.name, dues, op),
    what,
    options: withoutConsistency(options),
  });
  if (result.kind === "too-many-delays") throw tooManyDelays(name, what());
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

function tooManyDelays(log: string, what: string): CarillonError {
  return errorFrom("too-large", {
    action: what,
    text: `a log can have at most ${delayedMax} delayed records until all nodes are upgraded`,
    remark: ". Nothing was written; wait until some are due, or spread them over several logs",
  }, { facts: { log, limit: delayedMax } });
}
