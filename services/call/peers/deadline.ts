/**
 * The deadline of a forwarded write. It is sent as a timestamp, since a duration would not show how long the request was on
 * its way (docs/design/calls.md#deadlines-of-writes).
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, Stamp } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";

const key: unique symbol = Symbol("caller's end");

interface Carrier {
  [key]?: Millis;
}

/** Each of the two nodes allows this much for the difference of their clocks. */
const graceMs: Millis = 500;
/** Deadlines are rounded up, so that the calls of a bundle share their head. */
const stepMs: Millis = 250;

/** Whether the context's writes have deadlines. Only applications obey quotas, and nodes of 0.5.0 cannot read a deadline. */
export function hasDeadlines({ obeysQuotas, upgraded }: Context): boolean {
  return obeysQuotas && upgraded.isFinished;
}

/** When a write that is forwarded now times out, on the monotonic clock. Infinity if it has no deadline. */
export function endOfWrite(context: Context, options: CallOptions, waitMs: Millis = 0): Millis {
  if (!hasDeadlines(context)) return Infinity;
  // An invalid wait is left for the serving node to refuse.
  const withinMs = (options.timeoutMs ?? context.limits.timeoutMs) + (waitMs > 0 ? waitMs * 9 / 8 : 0);
  return Math.min(callerEndOf(options), context.mono() + withinMs);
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

/** When the node that forwarded the call stops waiting, on this node's monotonic clock. Infinity for other calls. */
export function callerEndOf(options: object | undefined): Millis {
  return (options as Carrier | undefined)?.[key] ?? Infinity;
}
