/**
 * The end of a write, which is set once, when the call enters a node. It is forwarded as a timestamp, since a duration would not
 * show how long the request was on its way (docs/design/calls.md#deadlines-of-writes).
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, Stamp } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { errorFrom } from "../../core/reasons.ts";
import type { CallOptions, TakeOptions } from "../api.ts";
import type { Context } from "./context.ts";
import { copyWith } from "./effects.ts";

const key: unique symbol = Symbol("caller's end");
const slackKey: unique symbol = Symbol("slack");

interface Carrier {
  [key]?: Millis;
  /** The most that forwarding has added to the end. A further hop takes it off first. */
  [slackKey]?: Millis;
}

/** Each of the two nodes allows this much for the difference of their clocks. */
const graceMs: Millis = 500;
/** Deadlines are rounded up, so that the calls of a bundle share their head. */
const stepMs: Millis = 250;
/** Calls without options that begin within this time share one object. */
const sharedMs: Millis = 10;

let shared: CallOptions = {};

/** Returns options that carry the end of a write that begins now. One that is part of another call keeps that call's end. */
export function withEnd(context: Context, options: TakeOptions | undefined): CallOptions | undefined {
  const timeoutMs = options?.timeoutMs ?? context.limits.timeoutMs;
  // An invalid timeout is left for the first wait to refuse.
  const isValid = typeof timeoutMs === "number" && timeoutMs > 0;
  if (!isValid || callerEndOf(options) !== Infinity) return options;
  const endsAt = endFromNow(context, timeoutMs, options?.waitMs);
  if (options !== undefined) return endingAt(copyWith(options, undefined), endsAt);
  const laterMs = callerEndOf(shared) - endsAt;
  return laterMs >= 0 && laterMs <= sharedMs ? shared : shared = endingAt({}, endsAt + sharedMs);
}

/**
 * For the further commands of a call that has made progress, each of which has its own timeout. A forwarded call keeps its
 * end, because the first node stops waiting then.
 */
export function forLaterSteps<T extends object | undefined>(options: T): T {
  if (options === undefined || slackKey in options) return options;
  return endingAt(copyWith(options, undefined), Infinity) as T;
}

/** The error for a write whose end has passed before it was proposed or forwarded. */
export function overdue(action: string): CarillonError {
  const text = "its timeout passed while it was waiting at this node";
  return errorFrom("timeout", { action, text }, { retryable: true });
}

/** Whether the context's writes have deadlines. Only applications obey quotas, and nodes of 0.5.0 cannot read a deadline. */
export function hasDeadlines({ obeysQuotas, upgraded }: Context): boolean {
  return obeysQuotas && upgraded.isFinished;
}

/** When a write that is forwarded now times out, on the monotonic clock. Infinity if it has no deadline. */
export function endOfWrite(context: Context, options: CallOptions, waitMs?: Millis): Millis {
  if (!hasDeadlines(context)) return Infinity;
  return Math.min(
    callerEndOf(options) - ((options as Carrier)[slackKey] ?? 0),
    endFromNow(context, options.timeoutMs ?? context.limits.timeoutMs, waitMs),
  );
}

function endFromNow({ mono }: Context, timeoutMs: Millis, waitMs: Millis = 0): Millis {
  // An invalid wait is left for the serving node to refuse.
  return mono() + timeoutMs + (waitMs > 0 ? waitMs * 9 / 8 : 0);
}

/** `reported`: the serving node's clock, which may be ahead of this node's. */
export function deadlineAt(
  { orderer, mono }: Context,
  endsAt: Millis,
  reported: Stamp = 0,
): Stamp | undefined {
  if (endsAt === Infinity) return undefined;
  const { stamp } = orderer.multiGroup.clock();
  return Math.ceil((Math.max(stamp, reported) / 1_000 + endsAt - mono() + graceMs) / stepMs) * stepMs * 1_000;
}

/** Attaches the deadline to `options`, where it survives an object spread. Throws if it has passed. */
export function acceptDeadline(context: Context, options: object, deadline: Stamp): void {
  const { stamp } = context.orderer.multiGroup.clock();
  if (stamp > deadline) {
    MARK: mark?.("deadline: a forwarded write arrives late");
    const message = "Cannot serve this request: its deadline passed on the way from another node";
    throw new CarillonError("timeout", message, { retryable: true, facts: { arrivedAt: stamp } });
  }
  endingAt(options, context.mono() + (deadline - stamp) / 1_000 + graceMs);
  (options as Carrier)[slackKey] = 2 * graceMs + stepMs;
}

/** Gives `options` the end of `source`, and returns them. */
export function endingLike<T extends object>(options: T, source: object): T {
  if (slackKey in source) (options as Carrier)[slackKey] = source[slackKey] as Millis;
  return endingAt(options, callerEndOf(source));
}

/** Sets what `callerEndOf` returns for `options`, and returns them. */
export function endingAt<T extends object>(options: T, endsAt: Millis): T {
  if (endsAt !== callerEndOf(options)) (options as Carrier)[key] = endsAt;
  return options;
}

/** The serving node's clock, if the error refuses a late request. */
export function lateArrival(error: unknown): Stamp | undefined {
  if (!(error instanceof CarillonError) || error.outcome !== "none") return undefined;
  return error.facts["arrivedAt"] as Stamp | undefined;
}

/** When the write's caller stops waiting, on this node's monotonic clock. Infinity for a call without an end. */
export function callerEndOf(options: object | undefined): Millis {
  return (options as Carrier | undefined)?.[key] ?? Infinity;
}
