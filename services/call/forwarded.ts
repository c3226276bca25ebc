/**
 * Runs a transaction, append or message at another node, if one group orders it and this node lacks that group. Unlike a
 * relayed command, it is not parked, and works with every merge.
 */
import type { GroupId } from "../../core/ids.ts";
import type { CallOptions, IdempotentOptions } from "../api.ts";
import type { Context } from "./context.ts";
import { carrying, Effects } from "./effects.ts";
import { peerCall } from "./peers/operations.ts";
import { trailOf } from "./peers/trail.ts";

export interface Forwarding {
  /** The serving node must replicate all of them. */
  readonly groups: readonly GroupId[];
  readonly what: () => string;
  readonly options: IdempotentOptions | undefined;
  readonly isReadOnly?: boolean;
}

/** Whether this node lacks one of the groups, and can ask their replicas. */
export function canForward(
  { peers }: Context,
  groups: readonly GroupId[],
  options: CallOptions | undefined,
): boolean | Promise<boolean> {
  return peers.isNeeded && !groups.every((group) => peers.has(group)) && peers.whenReady(options);
}

/** Defines a peer call. `run` must not forward again, because nodes may disagree about the topology. */
export function forwardedCall<Args, Result>(
  name: string,
  run: (context: Context, args: Args, options: IdempotentOptions) => Promise<Result>,
): (context: Context, args: Args, forwarding: Forwarding) => Promise<Result> {
  const call = peerCall(
    name,
    (context, { args, passed }: { args: Args; passed: IdempotentOptions }, options) => {
      const effects = new Effects();
      return run(context, args, carrying({ ...options, ...passed }, effects)).catch((error: unknown) => {
        throw effects.correct(error);
      });
    },
  );
  return (context, args, { groups, what, options, isReadOnly }) => {
    const { idempotencyKey, strict } = options ?? {};
    const passed = {
      ...idempotencyKey !== undefined && { idempotencyKey },
      ...strict === true && { strict },
    };
    const effect = isReadOnly ? "read" : idempotencyKey === undefined ? "write" : "repeatable";
    return context.peers.call(call, groups, { args, passed }, {
      what,
      options,
      effect,
      avoidsLag: true,
      trail: trailOf(options),
    });
  };
}
