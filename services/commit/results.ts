/**
 * What this node's replicas know of recent delegated commands: their votes with the results, and who waits for them.
 * This is not replicated state, and never reaches the disk.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Micros, Origin } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { type CommandId, type GroupVote, nameOf } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Replica } from "../replica/replica.ts";

/** A result is kept for one or two periods. A period ends early when it reaches a limit. */
const periodMs = 10_000;
const countMax = 65_536;
const bytesMax = 64 << 20;

export interface Result {
  readonly replica: Replica;
  readonly command: MultiGroupId;
  vote: GroupVote | null;
  /** The entry node, while it waits for a response. */
  asker: Origin | null;
  /** This node is the command's delegate in this group. */
  isProposedHere: boolean;
  /** By how much the part seemed to be too late when it arrived. */
  late: Micros;
  /** Ends the wait for the replica to pass the command; null if there is none. */
  cancel: (() => void) | null;
}

export class Results {
  readonly #after: (ms: number, callback: () => void) => () => void;
  #current = new Map<string, Result>();
  #previous = new Map<string, Result>();
  #bytes = 0;
  /** The position of the last result that has been dropped. */
  readonly #dropped = new WeakMap<Replica, Position>();
  #cancel: (() => void) | null = null;

  constructor(after: (ms: number, callback: () => void) => () => void) {
    this.#after = after;
  }

  find(group: GroupId, command: CommandId): Result | undefined {
    const name = `${group} ${nameOf(command)}`;
    return this.#current.get(name) ?? this.#previous.get(name);
  }

  /** Creates the result if there is none. */
  of(replica: Replica, { position, origin, name, service, participants }: MultiGroupId): Result {
    const command = { position, origin, name, service, participants };
    const known = this.find(replica.home, command);
    // The node may have dropped the group's replica, and got a new one.
    if (known?.replica === replica) return known;
    if (this.#current.size >= countMax || this.#bytes >= bytesMax) this.#rotate();
    const result = {
      replica,
      command,
      vote: null,
      asker: null,
      isProposedHere: false,
      late: 0,
      cancel: null,
    };
    this.#current.set(`${replica.home} ${name}`, result);
    this.#cancel ??= this.#after(periodMs, () => this.#rotate());
    return result;
  }

  record(result: Result, vote: GroupVote): void {
    assert(
      vote.group === result.replica.home && comparePositions(vote.position, result.command.position) === 0,
      "Cannot record a commit vote: it is for another group or attempt",
    );
    result.vote = vote;
    this.#bytes += vote.reads?.bytes ?? 0;
  }

  /**
   * Whether a command without a vote was never delivered, given that the replica has passed its position. False if the
   * replica cannot tell: the command may be in a checkpoint that it has installed, or its result may have been dropped.
   */
  isMissed({ replica, command: { name, position }, vote }: Result): boolean {
    const isAfter = (other: Position | undefined): boolean =>
      other === undefined || comparePositions(position, other) > 0;
    return vote === null && replica.parking.find(name) === undefined &&
      isAfter(replica.restoredAt) && isAfter(this.#dropped.get(replica));
  }

  close(): void {
    this.#cancel?.();
  }

  #rotate(): void {
    this.#cancel?.();
    for (const { replica, command: { position }, cancel } of this.#previous.values()) {
      cancel?.();
      const dropped = this.#dropped.get(replica);
      if (dropped === undefined || comparePositions(position, dropped) > 0) {
        this.#dropped.set(replica, position);
      }
    }
    [this.#previous, this.#current, this.#bytes] = [this.#current, new Map(), 0];
    this.#cancel = this.#previous.size === 0 ? null : this.#after(periodMs, () => this.#rotate());
  }
}
