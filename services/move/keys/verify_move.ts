/** Compares the entries of a moving range in its source and its target, by count and hash (docs/design/placement.md). */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { readable } from "../../call/reads/blocked.ts";
import type { Context } from "../../call/context.ts";
import { checkNotCancelled, MoveMismatch, overtaken, pause } from "../../call/ordering/move_steps.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import type { Move } from "../../machines/kv/moves.ts";
import type { RangeDigest } from "../../machines/kv/range_digests.ts";
import { rangeClaim } from "../../machines/parking/claims.ts";

/** Fewer keys are hashed in one go after the hand-over. */
const preparedKeysMin = 4_096;
/** Keeps a call well within its timeout. */
const stepsPerCall = 64;
const what = (): string => "verify moved keys";

type Route = Move & { readonly source: GroupId; readonly target: GroupId };

interface Question {
  readonly group: GroupId;
  readonly move: Move;
  readonly isTarget: boolean;
  readonly from: string;
}

interface Hashed {
  /** Where the pass continues; null at its end. */
  readonly next: string | null;
  /** Null if some entries have changed since they were hashed. */
  readonly digest: RangeDigest | null;
  /** Entries expire here although the group does not serve them, since its stored move names no source. */
  readonly mayExpire: boolean;
}

const digestCall = peerCall(
  "move-digest",
  async (context, { group, move, isTarget, from }: Question, options): Promise<Hashed> => {
    const { replica, machine } = context.replicas.kv(group);
    // Never under a read lease, so that this shares no shortcut with the reads that made the copy.
    await ready(context, replica, options, what);
    await readable(context, replica, rangeClaim(move), options, what);
    for (let steps = 1;; steps++) {
      const { moves, digests } = machine;
      // The copies of another attempt may differ for a while.
      if (isTarget && (moves.isOver(move) || moves.check(move) !== null)) throw overtaken(what());
      const next = digests.step(move, from);
      if (next === null || steps === stepsPerCall) {
        const digest = digests.of(move);
        // Every write looks at the tracked ranges, and hundreds of new tenants may be moving.
        if (machine.sizes(move, 1).length === 0) digests.drop(move);
        return { next, digest, mayExpire: moves.sourceOf(move) === null };
      }
      from = next;
      await pause(context);
    }
  },
);

export class KeyVerifier {
  readonly #context: Context;
  readonly #move: Route;
  readonly #signal: AbortSignal;

  constructor(context: Context, move: Route, signal: AbortSignal) {
    this.#context = context;
    this.#move = move;
    this.#signal = signal;
  }

  /** Hashes a large range while it is in use, so that `compare` hashes only what changes. Returns whether it was large. */
  async prepare(): Promise<boolean> {
    if (this.#context.replicas.kv(this.#move.source).machine.count(this.#move) < preparedKeysMin) {
      return false;
    }
    await this.#inBoth(1);
    return true;
  }

  /** Call this after the hand-over, when all copies have arrived. Returns null if the groups agree. */
  async compare(): Promise<MoveMismatch | null> {
    const [source, target] = await this.#inBoth(Infinity);
    // A cancel or a recovery has undone the hand-over.
    if (!this.#context.replicas.kv(this.#move.source).machine.moves.hasLeft(this.#move.from)) {
      throw overtaken(what());
    }
    const kinds = source.mayExpire || target.mayExpire
      ? ["permanent"] as const
      : ["permanent", "expiring"] as const;
    const [original, copy] = [source.digest!, target.digest!];
    const count = (digest: RangeDigest): number => kinds.reduce((sum, kind) => sum + digest[kind].count, 0);
    const isSame = count(original) === count(copy) &&
      kinds.every((kind) => original[kind].hash === copy[kind].hash);
    return isSame ? null : new MoveMismatch("keys", count(original), count(copy));
  }

  close(): void {
    this.#context.replicas.kvs.get(this.#move.source)?.machine.digests.drop(this.#move);
  }

  async #inBoth(passesMax: number): Promise<[source: Hashed, target: Hashed]> {
    const both = [this.#hash(false, passesMax), this.#hash(true, passesMax)] as const;
    // A step after `close` would track the range again.
    await Promise.allSettled(both);
    return await Promise.all(both);
  }

  async #hash(isTarget: boolean, passesMax: number): Promise<Hashed> {
    const [context, signal] = [this.#context, this.#signal];
    const { source, target, from, to, number, attempt } = this.#move;
    let question = { group: isTarget ? target : source, move: { from, to, number, attempt }, isTarget, from };
    for (let passes = 0;; await pause(context)) {
      checkNotCancelled(signal, what());
      const hashed = isTarget
        ? await context.peers.call(digestCall, [target], question, { what })
        : await digestCall.run(context, question, { signal });
      if (hashed.digest !== null || hashed.next === null && ++passes === passesMax) return hashed;
      question = { ...question, from: hashed.next ?? from };
    }
  }
}

const arrivedCall = peerCall(
  "move-arrived",
  async (context, { group, move }: Pick<Question, "group" | "move">, options) => {
    const { replica, machine } = context.replicas.kv(group);
    if (!machine.moves.isOver(move)) await ready(context, replica, options, what);
    return machine.moves.isOver(move) ? replica.applied : null;
  },
);

/**
 * Returns a position that the group had reached at the end of the move. Throws `in-progress`
 * if the group has been recovered from a copy that lacks that end.
 */
export async function checkArrived(
  context: Context,
  group: GroupId,
  { from, to, number, attempt }: Move,
): Promise<Position> {
  const question = { group, move: { from, to, number, attempt } };
  const position = await context.peers.call(arrivedCall, [group], question, { what });
  if (position === null) throw overtaken(what());
  return position;
}
