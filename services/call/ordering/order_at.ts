/** Orders a command in a group that this node may not replicate. The command reaches no node outside that group. */
import type { BadRequest, Reply } from "../../machines/machine.ts";
import type { Context } from "../context.ts";
import { type Command, order } from "../order.ts";
import { peerCall } from "../peers/operations.ts";
import { byTheRule } from "./synced.ts";

/** A command in the form in which it is sent to another node. */
export interface Step extends Pick<Command, "group" | "service" | "bytes" | "identity" | "isAdmitted"> {
  /** Completes "Cannot …". */
  readonly what: string;
  /** See `Calling`. Not sent. */
  readonly isBulk?: boolean;
}

const stepCall = peerCall(
  "order",
  (
    context,
    { what, idempotencyKey, ...command }: Step & { idempotencyKey?: string | undefined },
    options,
  ) => {
    // The result comes from this node's replica.
    context.replicas.kv(command.group);
    const keyed = idempotencyKey === undefined ? options : { ...options, idempotencyKey };
    return order(context, { ...command, what: () => what, options: keyed });
  },
);

/** Unless the command `isRepeatable`, it fails if it may have reached a replica that does not respond. */
export async function orderAt<R extends { readonly kind: string }>(
  context: Context,
  { isBulk = false, ...step }: Step,
  isRepeatable: boolean,
  options?: Command["options"],
): Promise<Reply<Exclude<R, BadRequest>>> {
  const calling = {
    what: () => step.what,
    options,
    isBulk,
    effect: isRepeatable ? "repeatable" : "write",
  } as const;
  const args = { ...step, idempotencyKey: options?.idempotencyKey };
  const call = (): Promise<unknown> => context.peers.call(stepCall, [step.group], args, calling);
  // The replica that orders it may run 0.5.0.
  return await byTheRule(context, step, options, call) as Reply<Exclude<R, BadRequest>>;
}
