/**
 * Determines the decisions of the commands parked at this node, and proposes them to the groups' logs. A command is
 * *ready* when all its groups have voted, and all predecessors that they name are ready. Its decision is then known.
 *
 * Every replica finds the decisions, and all find the same. To save work, only the coordinator announces votes and logs
 * decisions; the others step in when that is overdue.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Millis } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import { multicastService, parkingService, stamp } from "../machines/command.ts";
import { encodeResolve } from "../machines/parking/command.ts";
import { isMisrouted, isReadLock, type Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import { Exchange, type ExchangeOptions, itemsMax } from "./exchange.ts";
import { fenceOf } from "./fence.ts";
import { type Entry, Ledger } from "./ledger.ts";
import { LocalVotes } from "./local_votes.ts";
import { blockedMs, type Causes, Stalls, type Wait } from "./stalls.ts";
import { absent, decisionOf, hasVoted, isAbsent, isFinal, isReady, type VoteStatus } from "./votes.ts";

const tickMs = 50;
/** Votes usually arrive within this time. Asking for a group's clocks earlier would keep all heartbeats frequent. */
const overdueMs = 250;
/** After this time, other nodes are queried for votes, and any replica logs a decision. */
const stepInMs = 500;
/** After this time a group gives up an undecided read lock, and executes the writes behind it. */
const readLockMs = 2 * stepInMs;
/** After this time a group aborts a part on moved data. The move waits for it, and all moving data waits for the move. */
const misroutedMs = stepInMs;
/** The core resends a proposal by itself. In a congested group, further copies from every replica would sustain the queue. */
const repeatMs = 8 * stepInMs;

export interface ResolverOptions extends Pick<ExchangeOptions, "readSynced"> {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly replicas: Pick<Replicas, "ofUsers" | "replicaOf">;
  /** From this number of stored commits on, a group is told which it may drop. */
  readonly commitsKept: number;
}

/** Times are those of the ledger. */
interface Watch extends Wait {
  /** When this node has found the decision. */
  decidedMs: Millis;
  /** When to ask other nodes, or to propose the decision. */
  dueMs: Millis;
}

export class Resolver {
  readonly #options: ResolverOptions;
  readonly #local: LocalVotes;
  readonly #ledger: Ledger;
  readonly #stalls: Stalls;
  readonly #exchange: Exchange;
  readonly #watches = new WeakMap<Parked, Watch>();
  /** When this node has proposed each decision, unless that was refused. */
  readonly #proposedMs = new WeakMap<Parked, Millis>();
  /** The commands to examine in the next flush. */
  readonly #queue: Entry[] = [];
  /** Decisions that are to be proposed at the end of this flush. */
  readonly #proposals = new Map<Replica, Set<Parked>>();
  /** For which groups this node speaks during this flush. */
  readonly #speaks = new Map<GroupId, boolean>();
  #isFlushDue = false;
  #cancelTick: (() => void) | null = null;
  /** The next tick is a slow one, because everything that is parked is blocked. */
  #isSlow = false;
  #isClosed = false;

  constructor(options: ResolverOptions) {
    this.#options = options;
    const local = this.#local = new LocalVotes(options.orderer, options.replicas);
    this.#ledger = new Ledger(local, () => options.orderer.multiGroup.clock().mono);
    fenceOf(options.orderer).onRaised((groups) => this.#ledger.dropVotesOf(groups));
    const stalls = this.#stalls = new Stalls(local, this.#ledger);
    this.#exchange = new Exchange({
      ...options,
      local,
      stalls,
      onVote: (group, reported) => this.#enqueue(this.#ledger.record(group, reported, reported.status)),
    });
  }

  /** True while something is parked, and for a moment longer. */
  get isBusy(): boolean {
    return this.#cancelTick !== null;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTick?.();
    this.#exchange.close();
    this.#local.close();
  }

  /** Called in the middle of a delivery, so the work waits until that is over. */
  changed(parked: Parked): void {
    const entry = this.#ledger.of(parked);
    if (parked.outcome === null || !entry.isReady) this.#enqueue(entry);
    // Its successors no longer name it.
    if (parked.outcome !== null) this.#wakeSuccessors(entry);
  }

  /** Tells the other groups that this one will never vote on a command, because it has missed or refused it. */
  announceAbsent(group: GroupId, command: MultiGroupId): void {
    if (command.participants.length === 1) return;
    this.#exchange.announce(group, command, absent);
    this.#ledger.of(command);
    this.#enqueue(this.#ledger.record(group, command, absent));
  }

  #enqueue(entry: Entry): void {
    if (entry.isQueued || entry.participants.length === 0) return;
    entry.isQueued = true;
    this.#queue.push(entry);
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    void Promise.resolve().then(() => {
      if (this.#isClosed) return;
      this.#flush();
      if (this.#cancelTick === null || this.#isSlow) this.#arm();
    });
  }

  #flush(): void {
    // The queue grows during iteration, as one decision leads to the next.
    for (const entry of this.#queue) {
      entry.isQueued = false;
      this.#examine(entry);
    }
    this.#queue.length = 0;
    this.#isFlushDue = false;
    this.#speaks.clear();
    this.#exchange.flush();
    this.#propose();
  }

  #examine(entry: Entry): void {
    let isUndecided = false;
    if (entry.service === multicastService) this.#voteOnMessage(entry);
    for (const group of entry.participants) {
      const replica = this.#options.replicas.replicaOf(group, entry.service);
      const parked = replica?.parking.find(entry.name);
      if (parked === undefined) continue;
      if (parked.outcome === null && parked.decision === null) this.#decide(replica!, parked, entry);
      if (this.#speaksFor(group)) this.#exchange.announceVote(group, parked);
      if (isMisrouted(parked)) this.#giveUp(replica!, parked);
      if (isReady(parked)) this.#markReady(entry);
      else isUndecided ||= parked.outcome === null;
    }
    if (!isUndecided && !entry.isReady && entry.successors !== null) this.#trace(entry);
  }

  /** A message's vote only says that the group has kept the timestamp. */
  #voteOnMessage({ participants, name }: Entry): void {
    for (const group of participants) {
      const parking = this.#options.replicas.replicaOf(group, multicastService)?.parking;
      const parked = parking?.find(name);
      if (parked !== undefined) parking!.voteNow(parked);
    }
  }

  #decide(replica: Replica, parked: Parked, entry: Entry): void {
    const statuses = entry.participants.map((group) => this.#ledger.statusOf(group, entry, replica.home));
    if (statuses.some(isAbsent) && this.#ledger.dropOldVotes(entry)) return this.#enqueue(entry);
    if (!this.#isReady(entry, statuses)) return;
    const decision = decisionOf(statuses);
    assert(decision !== null, "Cannot decide a command that is ready");
    MARK: mark?.("commit: a replica finds the decision", true, replica.home);
    replica.parking.decide(parked, decision, statuses.some(isAbsent));
    if (this.#speaksFor(replica.home)) this.#plan(replica, parked);
  }

  /** Not left to a tick, so that a queue of such parts advances with each entry of the log. */
  #giveUp(replica: Replica, parked: Parked): void {
    const { nowMs } = this.#ledger;
    if (parked.outcome !== null || parked.decision !== null || this.#local.isLeaderless(replica.home)) return;
    if (nowMs - (this.#watches.get(parked)?.sinceMs ?? nowMs) < misroutedMs) return;
    if (nowMs - (this.#proposedMs.get(parked) ?? -Infinity) < repeatMs) return;
    MARK: mark?.("commit: a part on moved data is given up", true, replica.home);
    this.#plan(replica, parked);
  }

  /** For a predecessor that this node does not have to decide. */
  #trace(entry: Entry): void {
    const { participants, service } = entry;
    const statuses = participants.map((group) => this.#ledger.statusOf(group, entry, 0));
    const isForeign = participants.every((group) => this.#local.healthy(group, service) === undefined);
    // The other replicas get the decisions from their group's log.
    const speaks = this.#options.replicas.ofUsers.some(({ home }) => this.#speaksFor(home));
    if (isForeign && speaks) { for (const group of participants) this.#exchange.follow(group); }
    if (this.#isReady(entry, statuses)) this.#markReady(entry);
  }

  /** If predecessors are not ready, they are examined, and the command is examined again after them. */
  #isReady(entry: Entry, statuses: readonly VoteStatus[]): boolean {
    if (statuses.some(({ kind }) => kind === "committed")) return true;
    let isReady = statuses.every(hasVoted);
    for (const { predecessors = [] } of statuses) {
      for (const predecessor of predecessors) {
        const earlier = this.#ledger.of(predecessor);
        if (earlier.isReady) continue;
        MARK: mark?.("commit: a decision waits for a predecessor");
        isReady = false;
        if (earlier.successors === null) this.#enqueue(earlier);
        if (!(earlier.successors ??= []).includes(entry)) earlier.successors.push(entry);
      }
    }
    return isReady;
  }

  #markReady(entry: Entry): void {
    entry.isReady = true;
    this.#wakeSuccessors(entry);
  }

  #wakeSuccessors(entry: Entry): void {
    for (const successor of entry.successors ?? []) this.#enqueue(successor);
    entry.successors = null;
  }

  #speaksFor(group: GroupId): boolean {
    let speaks = this.#speaks.get(group);
    if (speaks === undefined) {
      this.#speaks.set(group, speaks = this.#local.speaksFor(group));
    }
    return speaks;
  }

  #plan(replica: Replica, parked: Parked): void {
    assert(
      parked.decision !== null || isReadLock(parked) || isMisrouted(parked),
      "Cannot propose a decision: only a read lock or a part on moved data may be given up without all commit votes",
    );
    if (!this.#proposals.get(replica)?.add(parked)) this.#proposals.set(replica, new Set([parked]));
  }

  #propose(): void {
    const { orderer } = this.#options;
    for (const [replica, planned] of this.#proposals) {
      const { home } = replica;
      if (!hasGroup(orderer.topology, home) || replica.withheld !== null) continue;
      if (!groupById(orderer.topology, home).proposers.includes(orderer.self)) continue;
      const all = Array.from(planned, (parked) => {
        const { position, origin, decision, isVoid } = parked;
        return {
          position,
          origin,
          commits: decision ?? false,
          isVoid: isVoid || decision === null && isReadLock(parked),
        };
      });
      // Most decisions are logged before the first tick, and need no record.
      for (const parked of planned) {
        if (this.#watches.has(parked)) this.#proposedMs.set(parked, this.#ledger.nowMs);
      }
      const refused = (): void => planned.forEach((parked) => this.#proposedMs.delete(parked));
      for (let from = 0; from < all.length; from += itemsMax) {
        const bytes = encodeResolve({
          decisions: all.slice(from, from + itemsMax),
          progress: this.#exchange.progress.for(replica),
        });
        MARK: mark?.("commit: a decision is proposed", true, replica.home);
        // A decision that is refused is proposed again when it is due.
        orderer.propose(home, stamp(bytes, parkingService, 0), refused, blockedMs, true);
      }
    }
    this.#proposals.clear();
  }

  // ── Time ─────────────────────────────────────────────────────────────────────────────────────────────────

  /** There is a timer only while something is parked. */
  #arm(isSlow = false): void {
    this.#cancelTick?.();
    this.#cancelTick = null;
    this.#isSlow = isSlow;
    if (this.#isClosed || this.#options.replicas.ofUsers.every(({ parking }) => parking.isEmpty)) return;
    const ms = isSlow ? stepInMs : tickMs;
    this.#cancelTick = this.#options.after(ms, () => this.#tick(ms));
  }

  #tick(ms: number): void {
    this.#ledger.tick(ms);
    this.#exchange.progress.tick();
    this.#local.tick();
    const { nowMs } = this.#ledger;
    // What is enqueued here is flushed below, and must not start a fast timer.
    this.#isFlushDue = true;
    let isAllBlocked = true;
    for (const replica of this.#options.replicas.ofUsers) {
      const queries = new Map<GroupId, Parked[]>();
      const known: Causes = new Map();
      const lagging = replica.parking.isEmpty ? undefined : this.#options.orderer.laggingGroups();
      // The group has not logged the decision of this command, or of an earlier one.
      let isStuck = false;
      for (const parked of replica.parking.all) {
        const watch = this.#watchOf(parked, ms);
        const expiresMs = isReadLock(parked) ? watch.sinceMs + readLockMs : Infinity;
        isStuck ||= parked.outcome === null && nowMs - Math.min(watch.decidedMs, expiresMs) >= blockedMs;
        const isDue = watch.dueMs <= nowMs;
        if (isDue) watch.dueMs = nowMs + stepInMs;
        if (parked.blockedBy !== null && !isDue) continue;
        if (parked.participants.length > 0 && parked.outcome === null) {
          this.#pursue(replica, parked, { ageMs: nowMs - watch.sinceMs, isDue, lagging, queries });
        }
        this.#stalls.mark(replica, parked, watch, isStuck, known);
        isAllBlocked &&= parked.blockedBy !== null;
      }
      if (this.#proposals.has(replica)) this.#planOthers(replica);
      for (const [group, commands] of queries) this.#exchange.ask(replica.home, group, commands);
    }
    this.#flush();
    this.#arm(isAllBlocked);
  }

  /**
   * Adds the decisions that would be due within `stepInMs` to an overdue one. In a slow group all are overdue, and a
   * command for each from every replica would sustain the queue that delays them.
   */
  #planOthers(replica: Replica): void {
    const dueMs = this.#ledger.nowMs + stepInMs;
    for (const parked of replica.parking.all) {
      if (parked.decision === null || parked.outcome !== null) continue;
      if (dueMs - (this.#proposedMs.get(parked) ?? -Infinity) < repeatMs) continue;
      this.#watches.get(parked)!.dueMs = dueMs;
      this.#plan(replica, parked);
    }
  }

  /** Counts from the last tick, which was `ms` ago. */
  #watchOf(parked: Parked, ms: number): Watch {
    const sinceMs = this.#ledger.nowMs - Math.min(ms, tickMs);
    let watch = this.#watches.get(parked);
    if (watch === undefined) {
      watch = { sinceMs, missedMs: sinceMs + blockedMs, decidedMs: Infinity, dueMs: sinceMs + stepInMs };
      this.#watches.set(parked, watch);
    }
    if (parked.decision !== null && watch.decidedMs === Infinity) {
      watch.decidedMs = sinceMs;
      watch.dueMs = sinceMs + stepInMs;
    }
    return watch;
  }

  #pursue(replica: Replica, parked: Parked, { ageMs, isDue, lagging, queries }: Pursuit): void {
    const local = this.#local;
    if (parked.decision !== null || isReadLock(parked) && ageMs >= readLockMs) {
      if (this.#ledger.nowMs - (this.#proposedMs.get(parked) ?? -Infinity) < repeatMs) return;
      MARK: mark?.(
        "commit: an overdue decision is proposed again",
        isDue && parked.decision !== null,
        replica.home,
      );
      MARK: mark?.("commit: a read lock is given up", isDue && parked.decision === null, replica.home);
      if (isDue && !local.isLeaderless(replica.home)) this.#plan(replica, parked);
      return;
    }
    const isOverdue = ageMs >= overdueMs;
    if (!isOverdue && !lagging?.size) return;
    const entry = this.#ledger.of(parked);
    // A group may have been removed or given up, or a replica may be usable again.
    this.#enqueue(entry);
    for (const group of parked.participants) {
      // A node with a replica of the group gets no announcement of its vote, so one that lags asks early.
      if (group === replica.home || !isOverdue && !lagging!.has(group)) continue;
      const status = this.#ledger.statusOf(group, entry, replica.home);
      if (isFinal(status)) continue;
      const other = local.healthy(group, parked.service);
      if (other !== undefined && status.kind === "unknown") {
        local.pass(other, parked.position, () => this.changed(parked));
      }
      if ((isDue || !isOverdue) && !queries.get(group)?.push(parked)) queries.set(group, [parked]);
    }
  }
}

interface Pursuit {
  readonly ageMs: Millis;
  readonly isDue: boolean;
  readonly lagging: ReadonlySet<GroupId> | undefined;
  /** Collects the commands about which each group is to be asked. */
  readonly queries: Map<GroupId, Parked[]>;
}
