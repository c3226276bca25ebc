/** Checks that every replica of a move's target has room for the keys, before and while they are copied. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import type { Context } from "../../call/context.ts";
import { checkNotCancelled, MoveFailure, pause } from "../../call/move_steps.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { type Need, shortageText } from "../../call/room.ts";
import type { KeyRange } from "../../machines/keys.ts";
import { deadlineIndexBytes } from "../../machines/kv/deadlines.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import type { Move } from "../../machines/kv/moves.ts";
import { indexBytesOf } from "../../machines/store/key_index.ts";

const repeatMs: Millis = 1_000;
/** A replica that takes longer is left out, since a minority that is down must not stop a move. */
const timeoutMs: Millis = 2_000;
/** Keys are measured in steps of a few milliseconds, and a call stays well within its timeout. */
const keysPerStep = 4_096;
const stepsPerCall = 64;
/** What a data file has for an entry besides its contents, and a second copy of its key. */
const itemBytes = 32;
const nothing: Need = { indexBytes: 0, dataBytes: 0 };
const what = (): string => "check the room for moving keys";

type Route = Move & { readonly source: GroupId; readonly target: GroupId };

/** `sizes`: keys of the machine, each with the size of its type and value. */
export function needOf({ deadlines }: KvMachine, sizes: readonly (readonly [string, number])[]): Need {
  let [indexBytes, dataBytes] = [0, 0];
  for (const [key, size] of sizes) {
    indexBytes += indexBytesOf(key.length) +
      (deadlines.of(key) === null ? 0 : deadlineIndexBytes(key.length));
    dataBytes += 2 * key.length + size + itemBytes;
  }
  return { indexBytes, dataBytes };
}

/** `next`: where to continue; null at the end of the range. */
const measureCall = peerCall(
  "move-size",
  async (context, { group, from, to }: KeyRange & { readonly group: GroupId }) => {
    for (let need = nothing, steps = 1;; steps++, await pause(context)) {
      const { machine } = context.replicas.kv(group);
      const sizes = machine.sizes({ from, to }, keysPerStep);
      need = plus(need, needOf(machine, sizes));
      if (sizes.length < keysPerStep) return { need, next: null };
      from = `${sizes.at(-1)![0]}\0`;
      if (steps === stepsPerCall) return { need, next: from };
    }
  },
);

const reserveCall = peerCall(
  "move-room",
  async (context, { group, move, need }: { group: GroupId; move: Move; need: Need }) => {
    const isOver = (): boolean => context.replicas.kvs.get(group)?.machine.moves.isOver(move) ?? false;
    return {
      shortage: await context.room.reserve(move.number, need, isOver),
      isBusy: context.movePacer.isBusy,
    };
  },
);

/** Needs command level 4. */
export class RoomCheck {
  /** Whether clients kept a replica of the target busy at the last check. */
  isTargetBusy = false;
  readonly #context: Context;
  readonly #move: Route;
  readonly #signal: AbortSignal;
  readonly #isCancellable: boolean;
  /** What has yet to be copied. */
  #need: Need = nothing;
  #checkedAt: Millis = 0;
  #isChecking = false;
  #isShort = false;

  /** A move that cannot be cancelled only reserves its room. */
  constructor(context: Context, move: Route, isCancellable: boolean, signal: AbortSignal) {
    this.#context = context;
    this.#move = move;
    this.#isCancellable = isCancellable;
    this.#signal = signal;
  }

  /** Measures what the target lacks, and reserves room for it. Throws `MoveFailure`. */
  async check(): Promise<void> {
    const [all, copied] = await Promise.all([
      this.#measure(this.#move.source),
      this.#measure(this.#move.target),
    ]);
    this.#need = plus(all, copied, -1);
    this.#isShort = false;
    const reason = await this.#reserve();
    MARK: mark?.("move: the target has no room", reason !== null);
    if (reason !== null) throw new MoveFailure(reason);
  }

  /** Call this before each part of the copy. It checks again from time to time, usually in the background. */
  async copying(part: Need): Promise<void> {
    // Keys may have been deleted since they were measured.
    if (this.#isShort) await this.check();
    if (!this.#isChecking && this.#context.mono() - this.#checkedAt >= repeatMs) {
      this.#isChecking = true;
      // `check` reports an unexpected error too.
      void this.#reserve().then((reason) => reason !== null, () => true).then((isShort) => {
        this.#isShort = isShort;
        this.#isChecking = false;
      });
    }
    this.#need = plus(this.#need, part, -1);
  }

  async #measure(group: GroupId): Promise<Need> {
    let whole = nothing;
    for (let from: string | null = this.#move.from; from !== null;) {
      checkNotCancelled(this.#signal, what());
      const range: KeyRange = { from, to: this.#move.to };
      const { need, next } = await this.#context.peers.call(measureCall, [group], { ...range, group }, {
        what,
      });
      [whole, from] = [plus(whole, need), next];
    }
    return whole;
  }

  /** Returns why the move has to be cancelled, or null. */
  async #reserve(): Promise<string | null> {
    const { orderer: { topology }, peers, mono } = this.#context;
    const { target: group, from, to, number, attempt } = this.#move;
    this.#checkedAt = mono();
    const asked = { group, move: { from, to, number, attempt }, need: this.#need };
    const learners = hasGroup(topology, group) ? groupById(topology, group).learners : [];
    const nodes = topology.nodes.filter(({ id }) => learners.includes(id));
    const replies = await Promise.all(
      nodes.map(({ id }) =>
        peers.call(reserveCall, [group], asked, { what, node: id, options: { timeoutMs } }).catch(
          (error: unknown) => {
            if (error instanceof CarillonError) return null;
            throw error;
          },
        )
      ),
    );
    this.isTargetBusy = replies.some((reply) => reply?.isBusy);
    const at = replies.findIndex((reply) => reply?.shortage);
    return at < 0 || !this.#isCancellable ? null : shortageText(nodes[at]!.name, replies[at]!.shortage!);
  }
}

function plus(a: Need, b: Need, sign: 1 | -1 = 1): Need {
  return {
    indexBytes: Math.max(0, a.indexBytes + sign * b.indexBytes),
    dataBytes: Math.max(0, a.dataBytes + sign * b.dataBytes),
  };
}
