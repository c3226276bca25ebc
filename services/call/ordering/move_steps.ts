/** How the steps of key moves and log moves are ordered, retried and cancelled. edge/cluster/controllers/move_driver.ts has the stages. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import type { BadRequest, Reply } from "../../machines/machine.ts";
import type { Claim } from "../../machines/parking/claims.ts";
import { executed } from "../reads/blocked.ts";
import type { Context } from "../context.ts";
import { orderAt, type Step } from "./order_at.ts";
import { passed } from "../ready.ts";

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

/** Waits until this node's replica has executed the step at `position`, which writes these claims. */
export async function executedHere(
  context: Context,
  group: GroupId,
  position: Position,
  claims: readonly Claim[],
  what: string,
): Promise<void> {
  const { replica } = context.replicas.kv(group);
  await passed(context, replica, position, undefined, () => what);
  for (const claim of claims) await executed(context, replica, claim, position, undefined, () => what);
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

/** A move has to be cancelled. */
export class MoveFailure extends Error {
  /** Completes "Cannot …: ". */
  readonly reason: string;

  constructor(reason: string) {
    super(`Cannot complete a move: ${reason}`);
    this.reason = reason;
  }
}

/** The target's copy of moving data differs from the source. */
export class MoveMismatch extends MoveFailure {
  readonly #isShort: boolean;

  /** `items`: a plural. Without counts, only their hashes differ. */
  constructor(items: string, inSource = 0, inTarget = 0) {
    const reason = inSource === inTarget
      ? `the copies of the ${items} differ from the originals`
      : `the number of ${items} is ${inSource} in the source, and ${inTarget} in the copy`;
    super(reason);
    this.#isShort = inTarget < inSource;
  }

  /**
   * Throws this, unless the move has to complete regardless. One that `isCommitted` cannot be cancelled, and its target may
   * have newer data than a source that has been recovered since. It only starts over if the target has less.
   */
  raise(isCommitted: boolean): void {
    if (!isCommitted || this.#isShort) throw this;
  }
}
