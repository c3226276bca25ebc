/** Checks that every replica of a move's target has room for its data, before and while that is copied. */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { groupById, hasGroup } from "../../../core/topology.ts";
import type { Move } from "../../machines/kv/moves.ts";
import type { Context } from "../../call/context.ts";
import { MoveFailure } from "../../call/ordering/move_steps.ts";
import { askNodes } from "../../call/peers/ask_nodes.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { type Need, nothing, plus, shortageText } from "../../call/memory/move_room.ts";

const repeatMs: Millis = 1_000;
/** A replica that takes longer is left out, since a minority that is down must not stop a move. */
const timeoutMs: Millis = 2_000;
const what = (): string => "check the room for a move";

/** Moves of keys and of logs are numbered separately. */
type Reserver = { readonly keys: Move } | { readonly logs: number };

export interface RoomCheckOptions {
  readonly target: GroupId;
  readonly move: Reserver;
  /** Returns what the target still lacks. */
  readonly measure: () => Need | Promise<Need>;
  /** If not, the move only reserves its room. */
  readonly isCancellable: boolean;
}

const reserveCall = peerCall(
  "move-room",
  async (
    { replicas, room, movePacer },
    { group, move, need }: { group: GroupId; move: Reserver; need: Need },
  ) => {
    const id = "keys" in move ? `keys ${move.keys.number}` : `logs ${move.logs}`;
    const isOver = (): boolean =>
      "keys" in move && replicas.kvs.get(group)?.machine.moves.isOver(move.keys) === true;
    return { shortage: await room.reserve(id, need, isOver), isBusy: movePacer.isBusy };
  },
);

export class RoomCheck {
  /** Whether clients kept a replica of the target busy at the last check. */
  isTargetBusy = false;
  readonly #context: Context;
  readonly #options: RoomCheckOptions;
  /** What has yet to be copied. */
  #need: Need = nothing;
  #checkedAt: Millis = 0;
  #isChecking = false;
  #isShort = false;

  constructor(context: Context, options: RoomCheckOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Measures what the target lacks, and reserves room for it. Throws `MoveFailure`. */
  async check(): Promise<void> {
    this.#need = await this.#options.measure();
    this.#isShort = false;
    const reason = await this.#reserve();
    MARK: mark?.("move: the target has no room", reason !== null, this.#options.target);
    if (reason !== null) throw new MoveFailure(reason);
  }

  /** Call this before each part of the copy. It checks again from time to time, usually in the background. */
  async copying(part: Need): Promise<void> {
    // Data may have been deleted since it was measured.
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

  /** Returns why the move has to be cancelled, or null. */
  async #reserve(): Promise<string | null> {
    const { orderer: { topology }, peers, mono } = this.#context;
    const { target: group, move, isCancellable } = this.#options;
    this.#checkedAt = mono();
    const asked = { group, move, need: this.#need };
    const learners = hasGroup(topology, group) ? groupById(topology, group).learners : [];
    const nodes = topology.nodes.filter(({ id }) => learners.includes(id));
    const asking = { what, groups: [group], options: { timeoutMs } };
    const replies = await askNodes(peers, reserveCall, nodes.map(({ id }) => id), asked, asking);
    this.isTargetBusy = replies.some((reply) => reply?.isBusy);
    const at = replies.findIndex((reply) => reply?.shortage);
    return at < 0 || !isCancellable ? null : shortageText(nodes[at]!.name, replies[at]!.shortage!);
  }
}
