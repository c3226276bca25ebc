/** Validates the options of consumer calls. */
import { CarillonError } from "../../core/errors.ts";
import type { Settlement, TakeOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { defaultFailures, parseLogName } from "../log/names.ts";
import { parseOffset } from "../log/offsets.ts";
import { parseCount } from "../call/arguments/parse.ts";
import type { Disposition } from "../machines/queue/command.ts";
import { delayedMax, openMax } from "../machines/queue/consumer.ts";
import { parseJobId } from "./job.ts";
import { parseDelay, parseLease, recordsMax, triesDefault, wholeMs } from "./times.ts";
import { checkTimed } from "../call/time.ts";

export interface FailuresOptions {
  readonly failures?: string | undefined;
  /** Set by authorization for a caller that may not create the log `failures`. It travels with a forwarded call. */
  readonly failuresMustExist?: boolean | undefined;
}

export interface DeadLetterLog {
  readonly name: string;
  /** It is not created on first use. */
  readonly mustExist: boolean;
}

export interface Taking {
  readonly limit: number;
  readonly leaseMicros: number;
  /** 0 for unlimited. */
  readonly triesMax: number;
  readonly failures: DeadLetterLog;
  readonly waitMs: number;
  readonly mustExist: boolean;
  readonly countsCrashes: boolean;
}

/** Throws `bad-request` or `too-large`. */
export function parseTake(log: string, options: TakeOptions, context: Context): Taking {
  checkTimed(context, "lease records");
  const { limit, leaseMs, waitMs = 0, maxTries = triesDefault } = options;
  return {
    limit: parseCount(limit, 1, recordsMax, "limit"),
    leaseMicros: parseLease(leaseMs) * 1_000,
    triesMax: maxTries === 0 || maxTries === Infinity
      ? 0
      : parseCount(maxTries, triesDefault, 65_534, "maxTries"),
    failures: parseFailures(log, options),
    waitMs: waitMs === 0 ? 0 : parseCount(wholeMs(waitMs), 0, context.limits.timeoutMsMax, "waitMs"),
    mustExist: Boolean(options.mustExist),
    countsCrashes: Boolean(options.countCrashes),
  };
}

/**
 * Throws `bad-request` or `too-large`. Failed jobs are returned separately, because their records must be
 * read first.
 */
export function parseSettlement(
  log: string,
  {
    done = [],
    retry = [],
    postpone = [],
    afterMs,
    release = [],
    extend = [],
    start = [],
    leaseMs,
    fail = [],
    reason = "",
    ...rest
  }: Settlement,
): {
  readonly dispositions: readonly { readonly id: string; readonly disposition: Disposition }[];
  readonly fail: readonly string[];
  readonly reason: string;
  readonly failures: DeadLetterLog;
} {
  const count = done.length + retry.length + postpone.length + release.length + extend.length + start.length +
    fail.length;
  if (count === 0) throw new CarillonError("bad-request", "Cannot settle records: no job is named");
  parseCount(count, 1, recordsMax, "number of jobs");
  const againMicros = parseDelay(afterMs) * 1_000;
  const lastError = reason === "" ? {} : { reason: shortened(String(reason)) };
  const leaseMicros = parseLease(leaseMs) * 1_000;
  const each = (ids: readonly string[], dispositionOf: (job: Leased) => Disposition) =>
    ids.map((id) => {
      const { offset, lease } = parseJobId(id);
      return { id, disposition: dispositionOf({ offset, lease }) };
    });
  return {
    dispositions: [
      ...each(done, (job) => ({ kind: "done", ...job })),
      ...each(retry, (job) => ({ kind: "retry", ...job, micros: againMicros, ...lastError })),
      ...each(postpone, (job) => ({ kind: "postpone", ...job, micros: againMicros })),
      ...each(release, (job) => ({ kind: "release", ...job })),
      ...each(extend, (job) => ({ kind: "extend", ...job, micros: leaseMicros })),
      ...each(start, (job) => ({ kind: "start", ...job, micros: leaseMicros })),
    ],
    fail,
    reason: String(reason),
    failures: parseFailures(log, rest),
  };
}

/** Throws `bad-request` or `too-large`. */
export function parseUnfinished(offsets: readonly number[] = []): readonly number[] {
  if (offsets.length > 0) parseCount(offsets.length, 0, openMax + delayedMax, "number of unfinished records");
  return offsets.map((offset) => parseOffset(offset, "unfinished"));
}

/** A command has the reason once for each retried job. */
const reasonBytesMax = 1_000;

function shortened(reason: string): Uint8Array {
  const bytes = new Uint8Array(reasonBytesMax);
  return bytes.subarray(0, new TextEncoder().encodeInto(reason, bytes).written);
}

type Leased = Pick<Disposition, "offset" | "lease">;

function parseFailures(log: string, options: FailuresOptions): DeadLetterLog {
  const { failures: name = defaultFailures(log), failuresMustExist } = options;
  const mustExist = failuresMustExist === true && name !== defaultFailures(log);
  if (parseLogName(name) !== log) return { name, mustExist };
  throw new CarillonError(
    "bad-request",
    `Cannot use log "${log}" as its own dead-letter log: name another one`,
    {
      facts: { log },
    },
  );
}
