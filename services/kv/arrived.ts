/**
 * Guards reads of keys that have just moved to a group. The topology may show the move before this node's
 * replica has the keys, and until then the replica would report them as missing.
 */
import { mark } from "../../core/mark.ts";
import { groupById } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { textBinary } from "../memory/text.ts";
import { ready } from "../call/ready.ts";
import type { Hosted } from "../replica/replicas.ts";
import { type KeyRange, overlap } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";

/**
 * Resolves once the replica has the keys that its group owns; returns null if it already does. Only a quorum
 * knows the group's current position, so the wait is linearizable.
 */
export function arrived(
  context: Context,
  hosted: Hosted<KvMachine>,
  keys: KeyRange,
  options: CallOptions | undefined,
  what: () => string,
): Promise<void> | null {
  if (!mayLack(context, hosted, keys)) return null;
  MARK: mark?.("move: a read waits for the keys to arrive", true, hosted.replica.home);
  return ready(context, hosted.replica, { ...options, consistency: "linearizable" }, what);
}

/** Whether the topology shows an arrival of some of the keys that the replica may not have applied. */
export function mayLack(context: Context, { replica, machine }: Hosted<KvMachine>, keys: KeyRange): boolean {
  const { arrivals = [] } = groupById(context.orderer.topology, replica.home);
  const { done } = machine.moves;
  if (arrivals.length === 0 || arrivals.at(-1)!.move <= done) return false;
  return arrivals.some(({ from, to, move }) => {
    if (move <= done) return false;
    const range = { from: textBinary(from), to: to === null ? null : textBinary(to) };
    return overlap(range, keys) && !machine.moves.hasFinished(range, move);
  });
}
