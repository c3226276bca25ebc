/**
 * Determines the decisions of the commands parked at this node, and proposes them to the groups' logs. Votes come
 * from this node's other replicas, or from other nodes: the node that has proposed a delegated part announces its
 * group's vote, and a vote that is still missing is queried. Any replica of a group may do this, and all reach the
 * same decision. A preferred node goes first only to save work; the others step in shortly afterwards.
 */
import { assert } from "../../core/assert.ts";
import type { GroupId, NodeId } from "../../core/ids.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import { groupById, groupName, hasGroup, nextGroupOf } from "../../core/topology.ts";
import { parkingService, stamp } from "../machines/command.ts";
import { EarlyVotes } from "./early_votes.ts";
import { LostGroups } from "./lost_groups.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import { encodeResolve } from "../machines/parking/command.ts";
import { GroupProgress } from "./progress.ts";
import { willCommit } from "../machines/parking/speculation.ts";
import { type CommandId, isReadLock, nameOf, type Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import {
  type Asked,
  decisionOf,
  decodeNote,
  encodeNote,
  type Note,
  type Reported,
  unknown,
  type VoteStatus,
  voteStatusOf,
} from "./votes.ts";

const tickMs = 50;
/** Votes usually arrive within this time. Asking for a group's clocks earlier would keep all heartbeats frequent. */
const overdueMs = 250;
/** After this time, nodes other than the preferred one log a decision, and other nodes are queried for votes. */
const stepInMs = 500;
/** After this time a command counts as blocked, and requests that conflict with it are refused. */
export const blockedMs = 1_250;
/** After this time a group gives up an undecided read lock, so that the writes behind it never count as blocked. */
const readLockMs = 2 * stepInMs;
/** The maximum number of items in one command or note. */
const itemsMax = 1_000;
/** Votes are kept for this many commands that have not arrived yet. One that is dropped is queried later. */
const earlyMax = 16_384;

export interface ResolverOptions {
  readonly orderer: Orderer;
  readonly after: (ms: number, callback: () => void) => () => void;
  /** All replicas of this node. */
  readonly replicas: () => readonly Replica[];
  /** The replica that hosts a service of a group, if this node has it. */
  readonly replicaOf: (group: GroupId, service: number) => Replica | undefined;
  /** From this number of stored commits on, a group is told which it may drop. */
  readonly commitsKept: number;
  /** Whether this node has proposed the group's part of a delegated command. */
  readonly hasProposed: (group: GroupId, command: CommandId) => boolean;
}

/** `atMs`: when another node has reported it. */
type Received = VoteStatus & { readonly atMs?: number };

type Causes = Map<Parked, readonly GroupId[]>;

interface Announcement {
  readonly group: GroupId;
  readonly command: MultiGroupId;
  readonly isMissed: boolean;
}

/** Times are the sums of ticks, since services have no clock. */
interface Watch {
  readonly sinceMs: number;
  /** When a vote was last missing for it, at the earliest when it could be blocked. */
  missedMs: number;
  /** When this node has found the decision. */
  decidedMs: number;
  /** When to ask other nodes, or to propose the decision. */
  dueMs: number;
  /** The votes that other nodes have reported, by group. */
  readonly reported: Map<GroupId, Received>;
}

/** A position that a replica has passed although it has no command there. */
interface Frontier {
  passed: Position;
  cancel: (() => void) | null;
}

export class Resolver {
  readonly #options: ResolverOptions;
  readonly #watches = new WeakMap<Parked, Watch>();
  readonly #frontiers = new Map<Replica, Frontier>();
  /** Commands whose state has changed, by name. */
  #changed = new Map<string, MultiGroupId>();
  /** Decisions that are to be proposed at the end of this flush. */
  readonly #proposals = new Map<Replica, Parked[]>();
  #announcements: Announcement[] = [];
  /** Votes that have arrived before their command, by home group and name, oldest first. */
  readonly #early = new Map<string, Watch["reported"]>();
  readonly #progress: GroupProgress;
  readonly #lost: LostGroups;
  readonly #unconditional: EarlyVotes;
  #nowMs = 0;
  #cancelTick: (() => void) | null = null;
  /** The next tick is a slow one, because everything that is parked is blocked. */
  #isSlow = false;
  #isClosed = false;

  constructor(options: ResolverOptions) {
    this.#options = options;
    this.#lost = new LostGroups(options.orderer);
    this.#progress = new GroupProgress({
      orderer: options.orderer,
      commitsKept: options.commitsKept,
      healthy: (group, service) => this.#healthy(group, service),
      isRemoved: (group) => this.#isRemoved(group),
    });
    this.#unconditional = new EarlyVotes({
      orderer: options.orderer,
      healthy: (group, service) => this.#healthy(group, service),
      passed: (replica) => this.#passed(replica),
      pass: (replica, position) => {
        if (!options.orderer.leaderless().includes(this.#nameOf(replica.home))) {
          this.#await(replica, { position });
        }
      },
      voted: ({ home }, parked) => {
        this.changed(parked);
        if (options.hasProposed(home, parked)) this.announce(home, parked, false);
      },
    });
    options.orderer.listen((from, bytes) => this.#onNote(from, bytes));
  }

  /** True while something is parked, and for a moment longer. */
  get isBusy(): boolean {
    return this.#cancelTick !== null;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelTick?.();
    for (const { cancel } of this.#frontiers.values()) cancel?.();
  }

  /** Called in the middle of a delivery, so the work waits until that is over. */
  changed(command: MultiGroupId): void {
    if (this.#changed.size === 0) void Promise.resolve().then(() => this.#flush());
    this.#changed.set(command.name, command);
  }

  /** Sends the group's vote on a delegated command to the replicas of its other groups. `isMissed`: it will never vote. */
  announce(group: GroupId, command: MultiGroupId, isMissed: boolean): void {
    if (command.participants.length === 1) return;
    if (this.#announcements.length === 0) void Promise.resolve().then(() => this.#sendAnnouncements());
    this.#announcements.push({ group, command, isMissed });
  }

  #flush(): void {
    // One decision may reveal the next vote, which adds to `#changed`.
    while (this.#changed.size > 0) {
      const changed = this.#changed;
      this.#changed = new Map();
      if (this.#isClosed) return;
      for (const { name, service, participants } of changed.values()) {
        for (const group of participants) {
          const replica = this.#options.replicaOf(group, service);
          const parked = replica?.parking.find(name);
          if (parked !== undefined) this.#decide(replica!, parked);
        }
      }
    }
    this.#propose();
    if (this.#cancelTick === null || this.#isSlow) this.#arm();
  }

  #decide(replica: Replica, parked: Parked): void {
    if (parked.outcome !== null || parked.decision !== null) return;
    const statuses = parked.participants.map((group) => this.#statusOf(group, replica, parked));
    const decision = decisionOf(statuses);
    if (decision === null) return;
    replica.parking.decide(parked, decision, statuses.some(({ kind }) => kind === "absent"));
    Object.assign(this.#watchOf(replica, parked), { decidedMs: this.#nowMs, dueMs: this.#nowMs + stepInMs });
    if (this.#isPreferred(replica.home, parked)) this.#plan(replica, parked);
  }

  #statusOf(group: GroupId, asker: Replica, parked: Parked): Received {
    if (this.#isRemoved(group)) return { kind: "absent" };
    const own = this.#localStatus(group, parked, asker.home);
    const isOpen = own.kind === "unknown" || own.kind === "waiting";
    if (!isOpen) return own;
    const reported = this.#watches.get(parked)?.reported ?? this.#early.get(`${asker.home} ${parked.name}`);
    const status = reported?.get(group) ?? own;
    // That group may have committed since, with a vote that only it has received from the lost one.
    return status.kind === "yes" && this.#lost.includesAny(parked.participants) ? own : status;
  }

  #localStatus(group: GroupId, command: Asked, asker: GroupId): VoteStatus {
    const replica = this.#healthy(group, command.service);
    if (replica === undefined) return unknown;
    const status = voteStatusOf(replica.parking, this.#passed(replica), command, asker);
    return status.kind === "yes" ? this.#lost.revise(replica, command, status) : status;
  }

  /** A replica that is withheld may have diverged. */
  #healthy(group: GroupId, service: number): Replica | undefined {
    const replica = this.#options.replicaOf(group, service);
    return replica?.withheld === null && !replica.isLost ? replica : undefined;
  }

  #passed(replica: Replica): Position {
    const passed = this.#frontiers.get(replica)?.passed ?? start;
    return comparePositions(passed, replica.applied) > 0 ? passed : replica.applied;
  }

  #isRemoved(group: GroupId): boolean {
    const { topology } = this.#options.orderer;
    return !hasGroup(topology, group) && group < nextGroupOf(topology);
  }

  /**
   * Prefers the coordinator, which is nearest to the log. If it lacks a replica, prefers the node that has
   * proposed the command in this group.
   */
  #isPreferred(home: GroupId, parked: Parked): boolean {
    const { participants, origin, isDelegated } = parked;
    const { orderer, hasProposed } = this.#options;
    const coordinator = orderer.coordinatorOf(home);
    const isAble = participants.every((group) =>
      hasGroup(orderer.topology, group) && groupById(orderer.topology, group).learners.includes(coordinator)
    );
    if (isAble) return coordinator === orderer.self;
    return isDelegated ? hasProposed(home, parked) : origin === orderer.origin;
  }

  #watchOf({ home }: Replica, parked: Parked): Watch {
    let watch = this.#watches.get(parked);
    if (watch === undefined) {
      const name = `${home} ${parked.name}`;
      this.#watches.set(
        parked,
        watch = {
          sinceMs: this.#nowMs,
          missedMs: this.#nowMs + blockedMs,
          decidedMs: Infinity,
          dueMs: this.#nowMs + stepInMs,
          reported: this.#early.get(name) ?? new Map(),
        },
      );
      this.#early.delete(name);
    }
    return watch;
  }

  #plan(replica: Replica, parked: Parked): void {
    assert(
      parked.decision !== null || isReadLock(parked),
      "Cannot propose a decision: only a read lock may be given up without all commit votes",
    );
    if (!this.#proposals.get(replica)?.push(parked)) this.#proposals.set(replica, [parked]);
  }

  #propose(): void {
    const { orderer } = this.#options;
    for (const [replica, planned] of this.#proposals) {
      const { home } = replica;
      if (!hasGroup(orderer.topology, home) || replica.withheld !== null) continue;
      if (!groupById(orderer.topology, home).proposers.includes(orderer.self)) continue;
      const all = planned.flatMap((parked) => {
        const { position, origin, decision, isVoid } = parked;
        if (decision !== null) return { position, origin, commits: decision, isVoid };
        return isReadLock(parked) ? { position, origin, commits: false, isVoid: true } : [];
      });
      for (let from = 0; from < all.length; from += itemsMax) {
        const bytes = encodeResolve({
          decisions: all.slice(from, from + itemsMax),
          progress: this.#progress.for(replica),
        });
        // A decision that is refused is proposed again when it is due.
        orderer.propose(home, stamp(bytes, parkingService, 0), () => {}, blockedMs, true);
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
    if (this.#isClosed || this.#options.replicas().every(({ parking }) => parking.isEmpty)) return;
    const ms = isSlow ? stepInMs : tickMs;
    this.#cancelTick = this.#options.after(ms, () => this.#tick(ms));
  }

  #tick(ms: number): void {
    this.#nowMs += ms;
    this.#progress.tick();
    const replicas = this.#options.replicas();
    const leaderless = this.#options.orderer.leaderless();
    let isAllBlocked = true;
    for (const replica of replicas) {
      const queries = new Map<GroupId, Parked[]>();
      const known: Causes = new Map();
      // The group has not logged the decision of this command, or of an earlier one.
      let isStuck = false;
      for (const parked of replica.parking.all) {
        const watch = this.#watchOf(replica, parked);
        isStuck ||= parked.outcome === null && this.#nowMs - watch.decidedMs >= blockedMs;
        const isDue = watch.dueMs <= this.#nowMs;
        if (isDue) watch.dueMs = this.#nowMs + stepInMs;
        if (parked.blockedBy !== null && !isDue) continue;
        if (parked.participants.length > 0 && parked.outcome === null) {
          this.#pursue(replica, parked, isDue, leaderless, queries);
        }
        parked.isCongested = false;
        for (const earlier of parked.waitsFor) parked.isCongested ||= earlier.isCongested;
        if (parked.blockedBy !== null || this.#isOverdue(replica, parked, watch, leaderless)) {
          this.#mark(replica, parked, leaderless, isStuck, known);
        }
        isAllBlocked &&= parked.blockedBy !== null;
      }
      for (const [group, commands] of queries) this.#ask(replica.home, group, commands);
      this.#unconditional.advance(replica, true);
    }
    for (const [replica, frontier] of this.#frontiers) {
      // A pending confirmation in a group without a quorum would keep all nodes' heartbeats frequent throughout the
      // outage.
      if (replicas.includes(replica) && !leaderless.includes(this.#nameOf(replica.home))) continue;
      frontier.cancel?.();
      this.#frontiers.delete(replica);
    }
    this.#propose();
    this.#arm(isAllBlocked);
  }

  /**
   * A node that has restarted or caught up has only just parked the command, but the log shows how long it has
   * waited. Timestamps jump with clocks, so they are used only if a group has no coordinator.
   */
  #isOverdue(
    replica: Replica,
    { position, participants }: Parked,
    watch: Watch,
    leaderless: readonly string[],
  ): boolean {
    if (this.#nowMs - watch.sinceMs >= blockedMs) return true;
    return replica.applied.major - position.major >= blockedMs * 1_000 &&
      participants.some((group) => leaderless.includes(this.#nameOf(group)));
  }

  #pursue(
    replica: Replica,
    parked: Parked,
    isDue: boolean,
    leaderless: readonly string[],
    queries: Map<GroupId, Parked[]>,
  ): void {
    const isExpired = isReadLock(parked) &&
      this.#nowMs - this.#watchOf(replica, parked).sinceMs >= readLockMs;
    if (parked.decision !== null || isExpired) {
      if (isDue && !leaderless.includes(this.#nameOf(replica.home))) this.#plan(replica, parked);
      return;
    }
    this.#decide(replica, parked);
    if (parked.decision !== null) return;
    const isOverdue = this.#nowMs - this.#watchOf(replica, parked).sinceMs >= overdueMs;
    for (const group of parked.participants) {
      // A node with a replica of the group gets no announcement of its vote, so one that lags asks early.
      if (!isOverdue && !this.#options.orderer.laggingGroups()?.has(group)) continue;
      const { kind } = this.#statusOf(group, replica, parked);
      if (group === replica.home || kind !== "unknown" && kind !== "waiting") continue;
      const other = this.#healthy(group, parked.service);
      if (other !== undefined && kind === "unknown" && !leaderless.includes(this.#nameOf(group))) {
        this.#await(other, parked);
      }
      if ((isDue || !isOverdue) && !queries.get(group)?.push(parked)) queries.set(group, [parked]);
    }
  }

  /** A group that has missed a command may order nothing for long. Its clocks show that it has passed the position. */
  #await(replica: Replica, command: Pick<MultiGroupId, "position"> & Partial<MultiGroupId>): void {
    if (comparePositions(this.#passed(replica), command.position) >= 0) return;
    let frontier = this.#frontiers.get(replica);
    if (frontier === undefined) this.#frontiers.set(replica, frontier = { passed: start, cancel: null });
    if (frontier.cancel !== null) return;
    frontier.cancel = replica.confirm([], () => {
      frontier.cancel = null;
      assert(comparePositions(frontier.passed, command.position) < 0, "Cannot move a frontier back");
      frontier.passed = command.position;
      if (command.participants !== undefined) this.changed(command as MultiGroupId);
    }, command.position);
  }

  /**
   * Once no vote is missing, the group gets a moment to log the decisions, unless it has no quorum itself. If it does log
   * them, the cause of a longer wait is the length of the queue.
   */
  #mark(
    replica: Replica,
    parked: Parked,
    leaderless: readonly string[],
    isStuck: boolean,
    known: Causes,
  ): void {
    const watch = this.#watchOf(replica, parked);
    const missing = this.#missingFor(replica, parked, known);
    known.set(parked, missing);
    if (missing.length > 0) watch.missedMs = this.#nowMs;
    const isLate = this.#nowMs - watch.missedMs >= blockedMs;
    const isOwn = leaderless.includes(this.#nameOf(replica.home)) || isLate && isStuck;
    parked.isCongested ||= isLate && !isOwn;
    replica.parking.block(parked, missing.length > 0 ? missing : isOwn ? [replica.home] : null);
  }

  /**
   * The other groups whose votes are missing for the command, or for those that it waits for. `known`: earlier results of
   * this method.
   */
  #missingFor(replica: Replica, first: Parked, known?: Causes): readonly GroupId[] {
    const found = new Set<GroupId>();
    // The map grows during iteration. Commands that are already marked need not be visited again.
    const open = new Map([[first, replica]]);
    for (const [parked, home] of open) {
      const causes = known?.get(parked) ?? (parked === first ? null : parked.blockedBy);
      if (causes !== null) {
        for (const group of causes) found.add(group);
        continue;
      }
      for (const earlier of parked.waitsFor) open.set(earlier, home);
      for (const group of willCommit(parked) === null ? parked.participants : []) {
        if (group === home.home) continue;
        const { kind, blockedBy = [], atMs = -Infinity } = this.#statusOf(group, home, parked);
        const other = this.#healthy(group, parked.service);
        const there = kind === "waiting" ? other?.parking.find(parked.name) : undefined;
        if (there !== undefined) open.set(there, other!);
        // A group that still responds is not the cause.
        else if (this.#nowMs - atMs < blockedMs) { for (const cause of blockedBy) found.add(cause); }
        else if (kind === "unknown" || kind === "waiting") found.add(group);
      }
    }
    found.delete(replica.home);
    return [...found];
  }

  #nameOf(group: GroupId): string {
    return groupName(this.#options.orderer.topology, group);
  }

  // ── Between nodes ────────────────────────────────────────────────────────────────────────────────────────

  #ask(asker: GroupId, group: GroupId, commands: readonly Parked[]): void {
    const { orderer } = this.#options;
    if (!hasGroup(orderer.topology, group)) return;
    const others = groupById(orderer.topology, group).learners.filter((node) => node !== orderer.self);
    for (let from = 0; from < commands.length; from += itemsMax) {
      const some = commands.slice(from, from + itemsMax);
      orderer.tell(others, encodeNote({ kind: "query", asker, group, commands: some }));
    }
  }

  #sendAnnouncements(): void {
    const { orderer, orderer: { topology, self } } = this.#options;
    const notes = new Map<string, Omit<Note & { kind: "response" }, "statuses"> & { statuses: Reported[] }>();
    for (const { group, command, isMissed } of this.#announcements.splice(0)) {
      for (const asker of this.#isClosed ? [] : command.participants) {
        if (asker === group || !hasGroup(topology, asker) || !hasGroup(topology, group)) continue;
        const status: VoteStatus = isMissed ? { kind: "absent" } : this.#localStatus(group, command, asker);
        const name = `${asker} ${group}`;
        if (!notes.has(name)) notes.set(name, { kind: "response", asker, group, statuses: [] });
        notes.get(name)!.statuses.push({ position: command.position, origin: command.origin, status });
      }
    }
    for (const { statuses: all, ...note } of notes.values()) {
      // A replica of this group computes the vote itself, but notices a miss only later.
      const informed = all.some(({ status }) => status.kind === "absent")
        ? []
        : groupById(topology, note.group).learners;
      const nodes = groupById(topology, note.asker).learners.filter((node) => !informed.includes(node));
      for (let from = 0; from < all.length; from += itemsMax) {
        const bytes = encodeNote({ ...note, statuses: all.slice(from, from + itemsMax) });
        orderer.tell(nodes.filter((node) => node !== self), bytes);
        if (nodes.includes(self)) this.#onNote(self, bytes);
      }
    }
  }

  #onNote(from: NodeId, bytes: Uint8Array): void {
    const note = this.#isClosed ? null : decodeNote(bytes);
    if (note === null) return;
    const { asker, group } = note;
    if (note.kind === "query") return this.#respond(from, asker, group, note.commands);
    if (note.kind === "frontier-query") return this.#unconditional.onQuery(from, note);
    if (note.kind === "frontier") {
      this.#unconditional.onFrontier(note);
      for (const replica of this.#options.replicas()) {
        if (replica.home === asker) this.#unconditional.advance(replica, false);
      }
      return;
    }
    if (note.kind !== "response") return this.#progress.onNote(from, note);
    for (const replica of this.#options.replicas()) {
      if (replica.home !== asker) continue;
      for (const { status, ...id } of note.statuses) {
        const parked = replica.parking.find(nameOf(id));
        const reported = parked === undefined
          ? this.#earlyVotes(replica, id)
          : this.#watchOf(replica, parked).reported;
        if (reported === null || status.kind === "unknown") continue;
        // A lagging node must not override what another has reported.
        if (status.kind === "waiting" && (reported.get(group) ?? status).kind !== "waiting") continue;
        reported.set(group, { ...status, atMs: this.#nowMs });
        if (parked !== undefined) this.changed(parked);
      }
    }
  }

  /** Null if the replica has passed the command. */
  #earlyVotes({ home, applied }: Replica, command: CommandId): Watch["reported"] | null {
    if (comparePositions(applied, command.position) >= 0) return null;
    const name = `${home} ${nameOf(command)}`;
    if (!this.#early.has(name)) this.#early.set(name, new Map());
    if (this.#early.size > earlyMax) this.#early.delete(this.#early.keys().next().value!);
    return this.#early.get(name)!;
  }

  /** Names the cause of the wait, which is this group only if it cannot log decisions. */
  #waiting(replica: Replica, command: CommandId, known: Causes, isLeaderless: boolean): VoteStatus {
    if (isLeaderless) return { kind: "waiting", blockedBy: [replica.home] };
    const causes = [...replica.parking.find(nameOf(command))!.waitsFor].flatMap((earlier) =>
      known.set(earlier, this.#missingFor(replica, earlier, known)).get(earlier)!
    );
    return { kind: "waiting", blockedBy: [...new Set(causes)] };
  }

  #respond(to: NodeId, asker: GroupId, group: GroupId, commands: readonly Asked[]): void {
    const { orderer } = this.#options;
    const isLeaderless = orderer.leaderless().includes(this.#nameOf(group));
    const known: Causes = new Map();
    const statuses = commands.flatMap((command) => {
      const own = this.#localStatus(group, command, asker);
      const replica = this.#healthy(group, command.service);
      const status = own.kind === "waiting" ? this.#waiting(replica!, command, known, isLeaderless) : own;
      if (status.kind === "unknown" && replica !== undefined && !isLeaderless) this.#await(replica, command);
      return status.kind === "unknown"
        ? []
        : [{ position: command.position, origin: command.origin, status }];
    });
    if (statuses.length > 0) orderer.tell([to], encodeNote({ kind: "response", asker, group, statuses }));
  }
}
