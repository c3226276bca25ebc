/**
 * What this node's replicas know of recent delegated commands: their votes with the results, and who waits for them.
 * This is not replicated state, and never reaches the disk.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Micros, Origin, Stamp } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import type { CommandId, GroupVote } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Logged } from "./notes.ts";
import type { Replica } from "../replica/replica.ts";

/** A result is kept for one or two periods. A period ends early when it reaches a limit. */
const periodMs = 10_000;
const countMax = 65_536;
const bytesMax = 64 << 20;

export interface Result {
  readonly replica: Replica;
  readonly command: MultiGroupId;
  vote: GroupVote | null;
  /** The entry node, while it waits for the vote. */
  asker: Origin | null;
  logged: Logged | null;
  /** The entry node has addressed this replica, and gets the group's steps. */
  isAsked: boolean;
  /** This node is the command's delegate in this group. */
  isProposedHere: boolean;
  /** By how much the part seemed to be too late when it arrived. */
  late: Micros;
  /** Ends the wait for the replica to pass the command; null if there is none. */
  cancel: (() => void) | null;
}

export class Results {
  readonly #after: (ms: number, callback: () => void) => () => void;
  /** By timestamp, which is cheaper to look up than a name. Few results share one. */
  #current = new Map<Stamp, Result[]>();
  #previous = new Map<Stamp, Result[]>();
  #count = 0;
  #bytes = 0;
  /** The position of the last result that has been dropped. */
  readonly #dropped = new WeakMap<Replica, Position>();
  #cancel: (() => void) | null = null;

  constructor(after: (ms: number, callback: () => void) => () => void) {
    this.#after = after;
  }

  find(group: GroupId, command: CommandId): Result | undefined {
    return findIn(this.#current, group, command) ?? findIn(this.#previous, group, command);
  }

  /** Creates the result if there is none. */
  of(replica: Replica, command: MultiGroupId): Result {
    const known = this.find(replica.home, command);
    // The node may have dropped the group's replica, and got a new one.
    if (known?.replica === replica) return known;
    if (this.#count >= countMax || this.#bytes >= bytesMax) this.#rotate();
    // A parked command must not stay in memory with its result.
    const { position, origin, name, service, participants } = command;
    const result = {
      replica,
      command: { position, origin, name, service, participants },
      vote: null,
      asker: null,
      logged: null,
      isAsked: false,
      isProposedHere: false,
      late: 0,
      cancel: null,
    };
    if (!this.#current.get(position.major)?.push(result)) this.#current.set(position.major, [result]);
    this.#count++;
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
   * replica cannot tell: the command may be in a checkpoint that it has installed, its result may have been dropped, or a
   * recovery may have lost it.
   */
  isMissed({ replica, command: { name, position }, vote }: Result): boolean {
    const isAfter = (other: Position | undefined): boolean =>
      other === undefined || comparePositions(position, other) > 0;
    return vote === null && replica.parking.find(name) === undefined &&
      isAfter(replica.restoredAt) && isAfter(replica.parking.commits.recoveredAt) &&
      isAfter(this.#dropped.get(replica));
  }

  close(): void {
    this.#cancel?.();
  }

  #rotate(): void {
    this.#cancel?.();
    for (const { replica, command: { position }, cancel } of [...this.#previous.values()].flat()) {
      cancel?.();
      const dropped = this.#dropped.get(replica);
      if (dropped === undefined || comparePositions(position, dropped) > 0) {
        this.#dropped.set(replica, position);
      }
    }
    [this.#previous, this.#current, this.#count, this.#bytes] = [this.#current, new Map(), 0, 0];
    this.#cancel = this.#previous.size === 0 ? null : this.#after(periodMs, () => this.#rotate());
  }
}

/** The newest, since a result is replaced when the node gets a new replica of the group. */
function findIn(
  results: ReadonlyMap<Stamp, readonly Result[]>,
  group: GroupId,
  { position, origin }: CommandId,
): Result | undefined {
  return results.get(position.major)?.findLast(({ replica, command }) =>
    replica.home === group && command.origin === origin && comparePositions(command.position, position) === 0
  );
}
