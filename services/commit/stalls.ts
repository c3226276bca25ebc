/**
 * Marks the parked commands that have waited too long, and finds the groups that are the cause. Requests that conflict
 * with such a command are refused (call/reads/blocked.ts).
 */
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { type CommandId, isReadLock, nameOf, type Parked } from "../machines/parking/parked.ts";
import { willCommit } from "../machines/parking/speculation.ts";
import type { Replica } from "../replica/replica.ts";
import type { Ledger } from "./ledger.ts";
import type { LocalVotes } from "./local_votes.ts";
import { hasVoted, isFinal } from "./votes.ts";

/** After this time a command counts as blocked, and requests that conflict with it are refused. */
export const blockedMs = 1_250;
/** Requests wait this long instead while the arbiter may end the command. That can take an election and two round trips. */
export const arbitratedMs = 3_500;
/** A group that has not responded for this long counts as lost. A query and its response must fit. */
export const silentMs = 1_000;

/** Earlier results of the search for causes. */
export type Causes = Map<Parked, readonly GroupId[]>;

/** Times are those of the ledger. */
export interface Wait {
  readonly sinceMs: Millis;
  /** When a vote was last missing for it, at the earliest when it could be blocked. */
  missedMs: Millis;
}

export class Stalls {
  /** `blockedMs` or `arbitratedMs`. */
  limitMs: Millis = blockedMs;
  readonly #local: LocalVotes;
  readonly #ledger: Ledger;
  /** Only for these does a missing vote show that a group is silent. For a younger command, it may not even have been asked. */
  readonly #overdue = new WeakSet<Parked>();
  readonly #heardMs = new Map<GroupId, Millis>();

  constructor(local: LocalVotes, ledger: Ledger) {
    this.#local = local;
    this.#ledger = ledger;
  }

  /** To be called for each note with votes of the group. */
  heard(group: GroupId, sender: NodeId): void {
    if (this.#local.represents(sender, group)) this.#heardMs.set(group, this.#ledger.nowMs);
  }

  /** Meaningful only while a command has been waiting for the group for `silentMs`. */
  isSilent(group: GroupId): boolean {
    if (this.#local.isLeaderless(group)) return true;
    if (this.#local.isRemoved(group) || this.#local.isRepresented(group)) return false;
    return this.#ledger.nowMs - (this.#heardMs.get(group) ?? -Infinity) >= silentMs;
  }

  /**
   * Once no vote is missing, the group gets a moment to log the decisions, unless it has no quorum itself. If it does log
   * them, the cause of a longer wait is the length of the queue. `isStuck`: it has not logged an overdue decision.
   */
  mark(replica: Replica, parked: Parked, wait: Wait, isStuck: boolean, known: Causes): void {
    const { nowMs } = this.#ledger;
    let followsCongested = false;
    // Requests meet only the end of a queue, which on a busy key is never old enough itself.
    let followsBlocked = false;
    for (const earlier of isReadLock(parked) ? [] : parked.waitsFor) {
      followsCongested ||= earlier.isCongested;
      followsBlocked ||= earlier.blockedBy !== null;
    }
    if (parked.isCongested !== followsCongested) replica.parking.congest(parked, followsCongested);
    if (this.#isOverdue(replica, parked, wait)) this.#overdue.add(parked);
    else if (parked.blockedBy === null && !followsBlocked) return;
    const missing = this.#missingFor(replica, parked, known);
    known.set(parked, missing);
    if (missing.length > 0) wait.missedMs = nowMs;
    const isLate = nowMs - wait.missedMs >= blockedMs;
    const isOwn = this.#local.isLeaderless(replica.home) || (isLate || followsBlocked) && isStuck;
    if (isLate && !isOwn) replica.parking.congest(parked, true);
    replica.parking.block(parked, missing.length > 0 ? missing : isOwn ? [replica.home] : null);
  }

  /** For the responses to one query: why a parked command waits. That is the group itself only if it cannot log decisions. */
  causesAt(group: GroupId): (replica: Replica, command: CommandId) => readonly GroupId[] {
    if (this.#local.isLeaderless(group)) return () => [group];
    const known: Causes = new Map();
    return (replica, command) => {
      const causes = [...replica.parking.find(nameOf(command))!.waitsFor].flatMap((earlier) =>
        known.set(earlier, this.#missingFor(replica, earlier, known)).get(earlier)!
      );
      return [...new Set(causes)];
    };
  }

  /**
   * A node that has restarted or caught up has only just parked the command, but the log shows how long it has
   * waited. Timestamps jump with clocks and after a crash, so they are used only if a group has no coordinator, and
   * this node's steady time agrees.
   */
  #isOverdue(replica: Replica, { position, participants }: Parked, { sinceMs }: Wait): boolean {
    if (this.#ledger.nowMs - sinceMs >= this.limitMs) return true;
    return replica.applied.major - position.major >= this.limitMs * 1_000 &&
      this.#local.isOlder(position, this.limitMs) &&
      participants.some((group) => this.#local.isLeaderless(group));
  }

  /** The other groups whose votes are missing for the command, or for those that it waits for. */
  #missingFor(replica: Replica, first: Parked, known: Causes): readonly GroupId[] {
    const ledger = this.#ledger;
    const found = new Set<GroupId>();
    // The map grows during iteration. Commands that are already marked need not be visited again.
    const open = new Map([[first, replica]]);
    for (const [parked, home] of open) {
      // Its group gives it up alone, whatever precedes it, so no other group can block the writes to its range.
      if (isReadLock(parked)) continue;
      const causes = known.get(parked) ?? (parked === first ? null : parked.blockedBy);
      if (causes !== null) {
        for (const group of causes) found.add(group);
        continue;
      }
      for (const earlier of parked.waitsFor) open.set(earlier, home);
      for (const group of willCommit(parked) === null ? parked.participants : []) {
        if (group === home.home) continue;
        // Its vote is not enough.
        if (parked.prepares && this.#overdue.has(parked) && this.isSilent(group)) found.add(group);
        const entry = ledger.of(parked);
        const status = ledger.statusOf(group, entry, home.home);
        const isCounted = isFinal(status) ||
          hasVoted(status) && status.predecessors!.every((earlier) => ledger.of(earlier).isReady);
        if (isCounted) continue;
        const other = this.#local.healthy(group, parked.service);
        const there = status.kind === "unknown" ? undefined : other?.parking.find(parked.name);
        const report = ledger.reportOf(entry, group);
        if (there !== undefined) open.set(there, other!);
        // A group that still responds is not the cause, unless a recovered one needs an outcome that it has dropped.
        else if (
          report?.status === status && ledger.nowMs - report.atMs < blockedMs && parked.stage.phase !== "lost"
        ) {
          for (const cause of status.blockedBy ?? []) found.add(cause);
        } else if (this.#overdue.has(parked) || this.#local.isLeaderless(group)) found.add(group);
      }
    }
    found.delete(replica.home);
    return [...found];
  }
}
