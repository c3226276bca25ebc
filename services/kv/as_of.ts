/**
 * Reads as of a time (docs/design/store.md). The node that a client calls turns the time into a position, so replicas and other
 * nodes see only positions.
 */
import { CarillonError } from "../../core/errors.ts";
import { type Micros, wallBeginsAtMs } from "../../core/ids.ts";
import { formatPosition, parsePosition, type Position } from "../../core/position.ts";
import { extended, substituted } from "../../core/reasons.ts";
import type { Leap, Times } from "../../core/timekeeper.ts";
import { toleranceMicros } from "../../core/witnesses.ts";
import type { KvReadOptions, Moment, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { isPosition, momentText, parseMoment, timeText, unusableMoment } from "../call/arguments/moment.ts";
import { checkTimed, stampBefore, unixMs } from "../call/time.ts";

/** Throws `bad-position`, `bad-request` under the merge `rr`, or `joining`. */
export function positionAt(context: Context, moment: Moment): Version {
  if (isPosition(moment)) return moment;
  const parsed = parseMoment(moment);
  checkTimed(context, "use a time in place of a position");
  const [now, times] = [context.now(), context.times()];
  if (times.trust === "unknown") {
    const why = "this node has just started, and does not know the cluster's time yet; try again";
    throw new CarillonError("joining", `Cannot use a time in place of a position: ${why}`, {
      retryable: true,
    });
  }
  const age = parsed.kind === "time"
    ? now - times.shift - parsed.time
    : parsed.kind === "ago"
    ? parsed.age
    : 0;
  // A read waits for a time that is slightly ahead, as the client's clock may be.
  if (age < -toleranceMicros) {
    const shown = timeText(unixMs(now, times));
    throw unusableMoment(momentText(moment), `it is in the future, as the cluster's time is ${shown}`);
  }
  const major = Math.floor(stampBefore(now, age, { ...times, leaps: datedLeaps(times) }));
  if (major < 0) throw unusableMoment(momentText(moment), "it is before 2024, when timestamps begin");
  // After the commands of all groups with this timestamp, and never the position of a command.
  return formatPosition({ major, group: 0xffff, minor: 0xff });
}

/** The inverse of `positionAt`, in Unix milliseconds. Undefined under the merge `rr`. */
export function timeAt(context: Context, { major }: Position): number | undefined {
  if (context.orderer.topology.order.merge !== "ts") return undefined;
  return timeOfStamp(major, context.times());
}

/** In Unix milliseconds. */
export function timeOfStamp(stamp: Micros, times: Times): number {
  return wallBeginsAtMs + Math.floor((stamp + skippedSince(stamp, times) - times.shift) / 1_000);
}

/** How far timestamps have leapt since this one, without any time passing. */
export function skippedSince(stamp: Micros, times: Times): Micros {
  return datedLeaps(times).reduce(
    (sum, { since, from, to }) => stamp >= since && stamp < to ? sum + to - Math.max(from, stamp) : sum,
    0,
  );
}

/** Runs a read whose `at` may be a time. */
export function asOf<O extends KvReadOptions, T>(
  context: Context,
  options: O | undefined,
  read: (options: O | undefined) => Promise<T>,
): Promise<T> {
  const at = options?.at;
  if (at === undefined) return read(options);
  return (async () => await read({ ...options!, at: positionAt(context, at) }))().catch((error: unknown) => {
    throw withReach(context, error);
  });
}

/** Adds to a `compacted` error the time from which history is retained. Other errors are returned unchanged. */
export function withReach<T>(context: Context, error: T): T | CarillonError {
  if (!(error instanceof CarillonError) || error.code !== "compacted") return error;
  const { oldest, oldestAtMs: known } = error.facts;
  const position = typeof oldest === "string" && known === undefined ? parsePosition(oldest) : null;
  const oldestAtMs = position === null || position.major === 0 ? undefined : timeAt(context, position);
  if (oldestAtMs === undefined) return error;
  const time = ` (${timeText(oldestAtMs)})`;
  const details = { facts: { oldestAtMs } };
  return substituted(error, oldest as string, oldest + time, details) ??
    extended(error, { remark: time }, details);
}

/** An inherited leap is taken to be long ago. The other guess would turn a recent time into a very old position. */
function datedLeaps({ leaps }: Times): readonly Leap[] {
  return leaps.filter(({ isInherited }) => !isInherited);
}
