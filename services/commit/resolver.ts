/**
 * Finds the next action for each command that is parked at this node (rules.ts). A command is *ready* when all its groups have
 * voted, and all predecessors that they name are ready. If its groups do not prepare it, that decides it.
 *
 * Every replica can find the actions. To save work, only one announces statuses and proposes, and the others step in when that is
 * overdue. In a regional group it is the command's delegate, and the others keep no state of the command until then. Otherwise
 * it is the coordinator.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { multicastService } from "../machines/command.ts";
import { isMisrouted, isReadLock, nameOf, type Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import type { Action } from "../machines/parking/stage.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import { Arbitration, type ArbitrationOptions } from "./arbitration.ts";
import type { Demand } from "./demand.ts";
import { type Delegates, Exchange, type ExchangeOptions } from "./exchange.ts";
import { fenceOf } from "./fence.ts";
import { type Entry, Ledger, periodMs } from "./ledger.ts";
import { LocalVotes } from "./local_votes.ts";
import type { Pacer } from "./pacer.ts";
import { Proposals } from "./proposals.ts";
import { areApart, isRegional } from "./regions.ts";
import { isSameAction, nextAction } from "./rules.ts";
import { arbitratedMs, blockedMs, type Causes, Stalls } from "./stalls.ts";
import { Suspicion } from "./suspicion.ts";
import {
  absent,
  decisionOf,
  hasVoted,
  isAbsent,
  isFinal,
  isReady,
  showsReady,
  type VoteStatus,
} from "./votes.ts";
import { stepInMs, tickMs, type Watch, Watches } from "./watches.ts";

/** Votes usually arrive within this time. Asking for a group's clocks earlier would keep all heartbeats frequent. */
const overdueMs = 250;
/** After this time a group gives up an undecided read lock, and executes the writes behind it. */
const readLockMs = 2 * stepInMs;
/** After this time a group aborts a part on moved data. The move waits for it, and all moving data waits for the move. */
const misroutedMs = stepInMs;
/** The core resends a proposal by itself. In a congested group, further copies from every replica would sustain the queue. */
const repeatMs = 8 * stepInMs;

const noSuspicion = { isOverdue: false, areResponding: false, hasArbiter: true } as const;

export interface ResolverOptions extends ArbitrationOptions, Pick<ExchangeOptions, "readSynced" | "courier"> {
  readonly pacer: Pacer;
  readonly demand: Pick<Demand, "has">;
  readonly replicas: Pick<Replicas, "ofUsers" | "replicaOf" | "arbiter">;
  /** From this number of stored commits on, a group is told which it may drop. */
  readonly commitsKept: number;
}

export class Resolver {
  readonly #options: ResolverOptions;
  readonly #local: LocalVotes;
  readonly #ledger: Ledger;
  readonly #stalls: Stalls;
  readonly #exchange: Exchange;
  readonly #arbitration: Arbitration;
  readonly #suspicion: Suspicion;
  readonly #proposals: Proposals;
  readonly #watches: Watches;
  /** The commands to examine in the next flush. */
  readonly #queue: Entry[] = [];
  /** The recent commands that are parked and undecided, and whose delegate this node is. */
  readonly #delegated = new Set<Parked>();
  /** For which groups this node speaks during this flush. */
  readonly #speaks = new Map<GroupId, boolean>();
  #isFlushDue = false;
  #cancelTick: (() => void) | null = null;
  #cancelExpiry: (() => void) | null = null;
  /** The next tick is a slow one, because everything that is parked is blocked. */
  #isSlow = false;
  #isClosed = false;

  constructor(options: ResolverOptions) {
    this.#options = options;
    const local = this.#local = new LocalVotes(options.orderer, options.replicas);
    const mono = (): Millis => options.orderer.multiGroup.clock().mono;
    this.#ledger = new Ledger(local, mono);
    this.#watches = new Watches(this.#ledger);
    fenceOf(options.orderer).onRaised((groups) => this.#ledger.dropVotesOf(groups));
    const stalls = this.#stalls = new Stalls(local, this.#ledger);
    this.#exchange = new Exchange({
      ...options,
      local,
      stalls,
      onVote: (group, reported) => this.#enqueue(this.#ledger.record(group, reported, reported.status)),
    });
    this.#suspicion = new Suspicion(stalls, mono);
    const arbitration = this.#arbitration = new Arbitration(options, local, (record) => {
      for (const group of record.participants) {
        const parked = options.replicas.replicaOf(group, record.service)?.parking.find(nameOf(record));
        if (parked !== undefined) this.changed(parked);
      }
    });
    this.#proposals = new Proposals({
      ...options,
      arbitration,
      progress: this.#exchange.progress,
      onRefused: (parked) => {
        const watch = this.#watches.get(parked);
        if (watch !== undefined) watch.proposedMs = this.#ledger.nowMs + stepInMs - repeatMs;
      },
    });
  }

  /** True while something is parked, and for a moment longer. */
  get isBusy(): boolean {
    return this.#cancelTick !== null;
  }

  get delegated(): number {
    return this.#delegated.size;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTick?.();
    this.#cancelExpiry?.();
    this.#exchange.close();
    this.#arbitration.close();
    this.#local.close();
  }

  /** Called in the middle of a delivery, so the work waits until that is over. */
  changed(parked: Parked): void {
    if (
      parked.prepares && parked.isDelegated && !this.#ledger.has(parked.name) &&
      this.#isLeftToDelegate(parked)
    ) {
      return this.#flushSoon();
    }
    this.#proposals.changed(parked);
    const entry = this.#ledger.of(parked);
    if (parked.outcome !== null) this.#delegated.delete(parked);
    if (parked.outcome === null || !entry.isReady) this.#enqueue(entry);
    // Its successors no longer name it.
    if (parked.outcome !== null) this.#wakeSuccessors(entry);
  }

  onPrepared(parked: Parked): void {
    this.#watches.onPrepared(parked);
  }

  /** This node is about to propose its group's part of a command. */
  onPart(command: MultiGroupId, delegates: readonly NodeId[]): void {
    this.#ledger.of(command).delegates = delegates;
  }

  /** Proposes the group's decisions that wait for an entry once more, without waiting. */
  hurry(group: GroupId): void {
    for (const replica of this.#options.replicas.ofUsers) {
      for (const parked of replica.home === group ? replica.parking.all : []) {
        if (!parked.prepares || parked.decision === null || parked.outcome !== null) continue;
        if (this.#speaksOf(group, parked, this.#ledger.of(parked))) this.#plan(replica, parked);
      }
    }
    this.#flushSoon();
  }

  /** Tells the other groups that this one will never vote on a command, because it has missed or refused it. */
  announceAbsent(group: GroupId, command: MultiGroupId): void {
    if (command.participants.length === 1) return;
    this.#exchange.announce(group, command, absent, this.#ledger.of(command).delegates);
    this.#enqueue(this.#ledger.record(group, command, absent));
  }

  #enqueue(entry: Entry): void {
    if (entry.isQueued || entry.participants.length === 0) return;
    entry.isQueued = true;
    this.#queue.push(entry);
    this.#flushSoon();
  }

  #flushSoon(): void {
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
    this.#proposals.flush();
  }

  #examine(entry: Entry): void {
    let isUndecided = false;
    if (entry.service === multicastService) this.#voteOnMessage(entry);
    for (const group of entry.participants) {
      const replica = this.#options.replicas.replicaOf(group, entry.service);
      const parked = replica?.parking.find(entry.name);
      if (parked === undefined) continue;
      if (parked.outcome === null) this.#advance(replica!, parked, entry);
      if (this.#speaksOf(group, parked, entry)) {
        this.#exchange.announceVote(group, parked, this.#delegatesOf(parked, entry));
      }
      const isOpen = parked.outcome === null && parked.decision === null && !this.#watches.isLate(parked);
      if (isOpen && this.#isDelegate(group, entry)) this.#delegated.add(parked);
      else this.#delegated.delete(parked);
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

  #advance(replica: Replica, parked: Parked, entry: Entry): void {
    const watch = this.#watches.get(parked);
    const statuses = (): readonly VoteStatus[] =>
      entry.participants.map((group) => this.#ledger.statusOf(group, entry, replica.home));
    let action = parked.decision !== null
      ? actionOf(parked)
      : parked.prepares
      ? this.#byRules(replica, parked, entry, statuses(), watch)
      : this.#byVotes(replica, parked, entry, statuses());
    if (watch !== undefined && action?.kind !== "end") {
      action = this.#giveUp(replica, parked, watch) ?? action;
    }
    if (isSameAction(action, parked.action)) return;
    parked.action = action;
    if (watch !== undefined) [watch.actionMs, watch.proposedMs] = [Infinity, -Infinity];
    if (action === null || !this.#speaksOf(replica.home, parked, entry)) return;
    const { topology, self } = this.#options.orderer;
    const isPaced = isRegional(topology, replica.home) && this.#isDelegate(replica.home, entry) &&
      this.#delegatesOf(parked, entry)?.some((node) => areApart(topology, self, node));
    this.#plan(replica, parked, isPaced);
  }

  #byRules(
    { home, parking }: Replica,
    parked: Parked,
    entry: Entry,
    statuses: readonly VoteStatus[],
    watch: Watch | undefined,
  ): Action | null {
    const { stage, participants } = parked;
    const { nowMs } = this.#ledger;
    parked.isReady ||= this.#isReady(entry, statuses);
    const ages = watch && {
      ageMs: nowMs - watch.sinceMs,
      stageMs: watch.stage === stage ? nowMs - watch.stageMs : 0,
    };
    const action = nextAction({
      stage,
      participants,
      statuses,
      isReady: parked.isReady,
      arbitrated: this.#arbitration.endingOf(parked),
      ...ages === undefined
        ? noSuspicion
        : this.#suspicion.of(home, parked, statuses, ages, this.#arbitration.mayDecide(parked)),
    });
    MARK: mark?.("commit: a group fences a command", action?.kind === "fence", home);
    MARK: mark?.("commit: a group renounces the arbiter", action?.kind === "renounce", home);
    // Any other outcome may be ignored by the log, so no vote may rest on it before that.
    if (action?.kind === "end" && action.distrust === undefined) {
      MARK: mark?.("commit: a replica finds all groups prepared", true, home);
      parking.decide(parked, action.ending === "commit", false);
    }
    return action;
  }

  #byVotes(replica: Replica, parked: Parked, entry: Entry, statuses: readonly VoteStatus[]): Action | null {
    if (statuses.some(isAbsent) && this.#ledger.dropOldVotes(entry)) this.#enqueue(entry);
    else if (this.#isReady(entry, statuses)) {
      const decision = decisionOf(statuses);
      assert(decision !== null, "Cannot decide a command that is ready");
      MARK: mark?.("commit: a replica finds the decision", true, replica.home);
      replica.parking.decide(parked, decision, statuses.some(isAbsent));
      return actionOf(parked);
    }
    return null;
  }

  /** Neither of these can have an effect, so the group may end them alone. */
  #giveUp({ home }: Replica, parked: Parked, { sinceMs }: Watch): Action | null {
    const ageMs = this.#ledger.nowMs - sinceMs;
    if (ageMs >= readLockMs && isReadLock(parked)) {
      MARK: mark?.("commit: a read lock is given up", true, home);
      return { kind: "end", ending: "void" };
    }
    if (ageMs < misroutedMs || !isMisrouted(parked)) return null;
    MARK: mark?.("commit: a part on moved data is given up", true, home);
    return { kind: "end", ending: parked.prepares ? "void" : "abort" };
  }

  /** For a predecessor that this node does not have to decide. */
  #trace(entry: Entry): void {
    const { participants, service } = entry;
    const statuses = participants.map((group) => this.#ledger.statusOf(group, entry, 0));
    const isForeign = participants.every((group) => this.#local.healthy(group, service) === undefined);
    // The other replicas get the decisions from their group's log.
    const speaks = this.#delegated.size > 0 ||
      this.#options.replicas.ofUsers.some(({ home }) => this.#speaksFor(home));
    if (isForeign && speaks) { for (const group of participants) this.#exchange.follow(group); }
    if (this.#isReady(entry, statuses)) this.#markReady(entry);
  }

  /** If predecessors are not ready, they are examined, and the command is examined again after them. */
  #isReady(entry: Entry, statuses: readonly VoteStatus[]): boolean {
    if (statuses.some(showsReady)) return true;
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

  /** A message has no result that could be computed later, so every replica votes on it. */
  #isLeftToDelegate({ participants, service }: Parked): boolean {
    const { orderer: { topology }, replicas } = this.#options;
    return service !== multicastService &&
      participants.every((group) => isRegional(topology, group) || !replicas.replicaOf(group, service));
  }

  /** Whether this node announces the group's status of the command, and proposes its steps. */
  #speaksOf(group: GroupId, parked: Parked, entry: Entry): boolean {
    const isLed = parked.prepares && parked.isDelegated && isRegional(this.#options.orderer.topology, group);
    if (isLed && this.#isDelegate(group, entry)) return true;
    return (!isLed || this.#watches.isLate(parked)) && this.#speaksFor(group);
  }

  #isDelegate(group: GroupId, { delegates, participants }: Entry): boolean {
    return delegates?.[participants.indexOf(group)] === this.#options.orderer.self;
  }

  /** Null once one of them may have failed. */
  #delegatesOf(parked: Parked, { delegates }: Entry): Delegates {
    return parked.prepares && !this.#watches.isLate(parked) ? delegates : null;
  }

  #speaksFor(group: GroupId): boolean {
    let speaks = this.#speaks.get(group);
    if (speaks === undefined) {
      this.#speaks.set(group, speaks = this.#local.speaksFor(group));
    }
    return speaks;
  }

  #plan(replica: Replica, parked: Parked, isPaced = false): void {
    const watch = this.#watches.get(parked);
    if (watch !== undefined) watch.proposedMs = this.#ledger.nowMs;
    this.#proposals.add(replica, parked, isPaced);
  }

  // ── Time ─────────────────────────────────────────────────────────────────────────────────────────────────

  /** There is a timer only while something is parked. */
  #arm(isSlow = false): void {
    this.#cancelTick?.();
    this.#cancelTick = null;
    this.#isSlow = isSlow;
    if (this.#isClosed) return;
    if (this.#options.replicas.ofUsers.every(({ parking }) => parking.isEmpty)) return this.#expireLater();
    this.#cancelExpiry?.();
    this.#cancelExpiry = null;
    const ms = isSlow ? stepInMs : tickMs;
    this.#cancelTick = this.#options.after(ms, () => this.#tick(ms));
  }

  /** Without ticks the ledger would keep its last entries, which every collection of garbage would have to mark. */
  #expireLater(): void {
    if (this.#ledger.isEmpty) return;
    this.#cancelExpiry ??= this.#options.after(periodMs, () => {
      this.#cancelExpiry = null;
      this.#ledger.rotate();
      this.#expireLater();
    });
  }

  #tick(ms: number): void {
    this.#ledger.tick(ms);
    this.#exchange.progress.tick();
    this.#local.tick();
    const { nowMs } = this.#ledger;
    this.#stalls.limitMs = this.#arbitration.isAvailable ? arbitratedMs : blockedMs;
    // What is enqueued here is flushed below, and must not start a fast timer.
    this.#isFlushDue = true;
    let isAllBlocked = true;
    for (const replica of this.#options.replicas.ofUsers) {
      const queries = new Map<GroupId, Parked[]>();
      const known: Causes = new Map();
      const lagging = replica.parking.isEmpty ? undefined : this.#options.orderer.laggingGroups();
      // The group has not logged the step of this command, or of an earlier one.
      let isStuck = false;
      for (const parked of replica.parking.all) {
        const watch = this.#watches.update(parked, ms);
        isStuck ||= parked.outcome === null && parked.action?.kind !== "propose" &&
          nowMs - watch.actionMs >= blockedMs;
        const isDue = watch.dueMs <= nowMs;
        if (isDue) watch.dueMs = nowMs + stepInMs;
        if (parked.blockedBy !== null && !isDue) continue;
        if (parked.participants.length > 0 && parked.outcome === null) {
          this.#pursue(replica, parked, { watch, isDue, lagging, queries });
        }
        this.#stalls.mark(replica, parked, watch, isStuck, known);
        isAllBlocked &&= parked.blockedBy !== null;
      }
      if (this.#proposals.isDue(replica)) this.#planOthers(replica);
      for (const [group, commands] of queries) this.#exchange.ask(replica.home, group, commands);
    }
    for (const parked of this.#delegated) {
      if (this.#watches.get(parked) === undefined || this.#watches.isLate(parked)) {
        this.#delegated.delete(parked);
      }
    }
    this.#flush();
    this.#arm(isAllBlocked);
  }

  /**
   * Adds the actions that would be due within `stepInMs` to an overdue one. In a slow group all are overdue, and a
   * command for each from every replica would sustain the queue that delays them.
   */
  #planOthers(replica: Replica): void {
    for (const parked of replica.parking.all) {
      if (parked.action === null || parked.outcome !== null) continue;
      const { proposedMs } = this.#watches.get(parked)!;
      if (this.#ledger.nowMs + stepInMs - proposedMs >= repeatMs) this.#plan(replica, parked);
    }
  }

  #pursue(replica: Replica, parked: Parked, { watch, isDue, lagging, queries }: Pursuit): void {
    const [local, { nowMs }] = [this.#local, this.#ledger];
    const isLate = nowMs - watch.actionMs >= stepInMs && nowMs - watch.proposedMs >= repeatMs;
    if (isLate && !local.isLeaderless(replica.home)) {
      MARK: mark?.("commit: an overdue decision is proposed again", true, replica.home);
      this.#plan(replica, parked);
    }
    if (parked.decision !== null || isReadLock(parked) && parked.action !== null) return;
    const ageMs = nowMs - watch.sinceMs;
    const isOverdue = ageMs >= (this.#ledger.has(parked.name) ? overdueMs : stepInMs);
    if (!isOverdue && !lagging?.size) return;
    const entry = this.#ledger.of(parked);
    // A group may have been removed or given up, or a replica may be usable again.
    this.#enqueue(entry);
    for (const group of parked.participants) {
      // A node with a replica of the group gets no announcement of its vote, so one that lags asks early.
      if (group === replica.home || !isOverdue && !lagging!.has(group)) continue;
      const status = this.#ledger.statusOf(group, entry, replica.home);
      if (isFinal(status) && !parked.prepares) continue;
      const other = local.healthy(group, parked.service);
      if (other !== undefined && status.kind === "unknown") {
        local.pass(other, parked.position, () => this.changed(parked));
      }
      if ((isDue || !isOverdue) && !queries.get(group)?.push(parked)) queries.set(group, [parked]);
    }
  }
}

/** For a command that has its decision. */
function actionOf({ decision, isVoid }: Parked): Action {
  return { kind: "end", ending: decision ? "commit" : isVoid ? "void" : "abort" };
}

interface Pursuit {
  readonly watch: Watch;
  readonly isDue: boolean;
  readonly lagging: ReadonlySet<GroupId> | undefined;
  /** Collects the commands about which each group is to be asked. */
  readonly queries: Map<GroupId, Parked[]>;
}
