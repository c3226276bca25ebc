/** How the steps of key moves and log moves are ordered, retried and cancelled. edge/cluster/move_driver.ts has the stages. */
import { CarillonError } from "../../core/errors.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import type { Context } from "./context.ts";
import { orderAt, type Step } from "./order_at.ts";

const retryMs = 5;

/**
 * Orders a step in its group. The step is `early` if it carries a position that the group has not reached. It then
 * changes nothing, and is repeated.
 */
export async function orderStep<R extends { readonly kind: string }>(
  context: Context,
  step: Step,
  isRepeatable: boolean,
): Promise<Reply<Exclude<R, BadRequest>>> {
  for (;;) {
    const reply = await orderAt<R>(context, { ...step, isBulk: true }, isRepeatable);
    if (reply.result.kind !== "early") return reply;
    await beforeRetry(context);
  }
}

export function beforeRetry({ after }: Context): Promise<void> {
  return new Promise((resolve) => after(retryMs, resolve));
}

/** Lets the node do other work. */
export function pause({ after }: Context): Promise<void> {
  return new Promise((resolve) => after(0, resolve));
}

export function checkNotCancelled(signal: AbortSignal, what: string): void {
  if (!signal.aborted) return;
  throw new CarillonError(
    "cancelled",
    `Cannot ${what} any further: the move is cancelled, or this node is closing`,
  );
}

export function overtaken(what: string): CarillonError {
  return new CarillonError("in-progress", `Cannot ${what} yet: another move or node is working on them`, {
    retryable: true,
  });
}
