/**
 * Compares one replica with its peers. Any node starts a round by choosing a position. Every node hashes its state
 * there and broadcasts the hash, so each judges itself from first-hand results, and one round serves all. Checks
 * order no commands, and a state confirmed by a majority is not checked again until it changes.
 */
import type { LogEnd } from "../../../core/effects.ts";
import type { Note } from "../../../core/message.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { majority } from "../../../core/quorum.ts";
import { metaId, type Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Crc32 } from "../../../services/integrity/crc.ts";
import { type StateHash, stateHashVersion } from "../../../services/integrity/state_hash.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Happening } from "../../health/event.ts";
import type { StateHealth } from "../../health/health.ts";
import { nameOf } from "../../health/status.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { type CheckMessage, encodeCheck, type RoundId } from "./messages.ts";
import type { Quarantine } from "./quarantine.ts";
import { type Mark, Round } from "./round.ts";
import { compareHashes, type Comparison } from "./comparison.ts";

export interface CheckedReplica {
  readonly replica: Replica;
  /** The nodes that have the same replica. */
  readonly members: readonly NodeId[];
}

export interface CheckerOptions {
  readonly node: {
    send(to: NodeId, message: Note): void;
    isReachable(peer: NodeId): boolean;
    view(): NodeView;
    decidedEnds(groups: readonly GroupId[]): LogEnd[];
    contradicts(end: LogEnd): boolean;
  };
  readonly topology: Topology;
  readonly self: NodeId;
  readonly clock: Clock;
  readonly crc32: Crc32;
  readonly quarantine: Quarantine;
  /** 0 disables both starting and joining rounds. */
  readonly everyMs: Millis;
  readonly tell: (event: Happening) => void;
  readonly log: (message: string) => void;
}

/** Delay before the first check, and before the first retry of an inconclusive one. */
const soonMs: Millis = 1_000;
/** How long a round waits for a position or for responses: the interval, within these bounds. */
const waitMsMin: Millis = 2_000;
const waitMsMax: Millis = 30_000;
/** Maximum number of consecutive positions tried while other replicas have already passed them. */
const attemptsMax = 6;
/** Additional lead of each further attempt, with the `ts` merge. */
const leadMicros = 200_000;
/** How often the check of a withheld replica is pursued. */
const suspectPollMs: Millis = 250;
/** In place of a basis: the sender's checks are disabled. */
const disabledBasis = "off";
const rememberedRounds = 64;

export class Checker {
  readonly #options: CheckerOptions;
  readonly #checked: CheckedReplica;
  /** Keyed by the initiating node, whose newer round replaces its older one. */
  readonly #rounds = new Map<NodeId, Round>();
  /** Late messages must not restart these rounds. */
  readonly #seen = new Set<string>();
  /** Nodes whose last hash differed from this node's. */
  readonly #differing = new Set<NodeId>();
  readonly #counts = { checks: 0, mismatches: 0, repairs: 0 };
  /** The last state that agreed with a majority. */
  #confirmed: Mark | null = null;
  /** The last reported result, so that a persistent difference produces one event. */
  #reported = "";
  #attempt = 0;
  #lastNumber = 0;
  #retryMs: Millis = soonMs;
  #cancelTimer: () => void = () => {};
  /** Set while the replica is withheld on suspicion. */
  #release: (() => void) | null = null;

  constructor(checked: CheckedReplica, options: CheckerOptions) {
    this.#checked = checked;
    this.#options = options;
    this.#schedule(soonMs);
  }

  close(): void {
    this.#cancelTimer();
    this.#release?.();
    for (const round of this.#rounds.values()) this.#drop(round);
  }

  get health(): StateHealth {
    const { replica, members } = this.#checked;
    const differs = this.#options.quarantine.of(replica) !== null ||
      members.some((node) => this.#differing.has(node));
    return { group: replica.name, ...this.#counts, differs };
  }

  onRepaired(): void {
    this.#counts.repairs++;
    this.#differing.clear();
    this.#reported = "";
    this.#options.tell({ kind: "state-repaired", group: this.#checked.replica.name });
    this.#schedule(this.#retryMs = soonMs);
  }

  /**
   * Withholds the replica until a check has ended, however long that takes, because its state may depend on decisions that
   * the cluster has lost.
   */
  suspect(): void {
    const { clock, everyMs } = this.#options;
    const { replica, members } = this.#checked;
    if (everyMs === 0 || members.length === 1) return this.#endSuspicion();
    if (this.#release !== null) return;
    const release = replica.withhold(
      `replica ${replica.name} is being compared with the others, because this node rolled back decisions of another group. ` +
        "That needs a majority of its replicas, so start or remove any that are down",
    );
    let cancel = (): void => {};
    const poll = (): void => {
      cancel = clock.wakeAt(clock.now().mono + suspectPollMs, poll);
      this.#pursue();
    };
    this.#release = () => {
      this.#release = null;
      cancel();
      release();
    };
    this.#abandonRounds();
    this.#confirmed = null;
    poll();
  }

  onMessage(from: NodeId, message: CheckMessage): void {
    const { self } = this.#options;
    if (!this.#checked.members.includes(from)) return;
    const { replica, home, position, by, number } = message;
    // The hash of a fast node may overtake the request.
    if (by !== self && !this.#seen.has(keyOf(message))) {
      this.#join({ replica, home, position, by, number });
    }
    const round = this.#rounds.get(by);
    if (round === undefined || keyOf(round.id) !== keyOf(message) || message.kind === "ask") return;
    if (message.kind === "skip" && message.applied !== null && by === self && this.#attempt < attemptsMax) {
      return this.#ask(this.#nextPosition(position, message.applied));
    }
    const isComparable = message.kind === "hash" && message.basis === this.#basis();
    round.hashes.set(from, isComparable ? message.hash : null);
    if (isComparable) round.ends.set(from, message.ends ?? []);
    if (message.kind === "hash" && (isComparable || !message.basis.startsWith(`${stateHashVersion} `))) {
      round.settled.add(from);
    }
    this.#judge(round, false);
  }

  #endSuspicion(): void {
    this.#options.quarantine.setSuspected(this.#checked.replica, false);
    this.#release?.();
  }

  /** Members change and fail during a round, and a node that has no replica does not respond. */
  #pursue(): void {
    const { self, node } = this.#options;
    const { replica, members } = this.#checked;
    if (members.length === 1) return this.#endSuspicion();
    const round = this.#rounds.get(self);
    if (round !== undefined) {
      this.#send({ ...round.id, kind: "ask" });
      return this.#judge(round, false);
    }
    const reachable = this.#peers().filter((peer) => node.isReachable(peer));
    if (!this.#isAble() || reachable.length + 1 < majority(members.length)) return;
    this.#attempt = 0;
    this.#ask(replica.applied);
  }

  /** Staggers the nodes by their index, so that the first node's round makes those of the others unnecessary. */
  #schedule(inMs: Millis): void {
    const { clock, self, everyMs } = this.#options;
    this.#cancelTimer();
    if (everyMs === 0) return;
    const waitMs = Math.min(inMs, everyMs);
    const staggerMs = Math.max(this.#checked.members.indexOf(self), 0) * Math.min(waitMs / 4, soonMs);
    this.#cancelTimer = clock.wakeAt(clock.now().mono + waitMs + staggerMs, () => this.#begin(), waitMs / 8);
  }

  #retry(): void {
    this.#schedule(this.#retryMs);
    this.#retryMs = Math.min(2 * this.#retryMs, this.#options.everyMs);
  }

  #begin(): void {
    const { replica, members } = this.#checked;
    const isConfirmed = this.#confirmed?.commands === replica.commands &&
      this.#confirmed.files === replica.files && !this.health.differs;
    if (isConfirmed || members.length === 1) return this.#schedule(Infinity);
    // The end of the current round schedules the next.
    if (this.#rounds.size > 0) return;
    if (!this.#isAble() || this.#peers().length === 0) return this.#retry();
    this.#attempt = 0;
    this.#ask(replica.applied);
  }

  /**
   * The second attempt uses the position of the node that was furthest ahead, which all reach immediately if
   * commands are rare. Later attempts add a lead. With `rr`, positions count slots, so the lead is derived from how
   * fast they advanced.
   */
  #nextPosition(tried: Position, applied: Position): Position {
    const own = this.#checked.replica.applied;
    const furthest = comparePositions(own, applied) > 0 ? own : applied;
    if (this.#attempt === 1) return furthest;
    const lead = this.#options.topology.order.merge === "ts"
      ? leadMicros * (this.#attempt - 1)
      : (furthest.major - tried.major + 1) * 2 ** this.#attempt;
    return { ...furthest, major: furthest.major + lead };
  }

  #ask(position: Position): void {
    const { self, clock } = this.#options;
    this.#attempt++;
    // The wall clock usually keeps round numbers unique across restarts.
    this.#lastNumber = Math.max(this.#lastNumber + 1, Math.floor(clock.now().wall));
    const { name, home } = this.#checked.replica;
    const id = { replica: name, home, position, by: self, number: this.#lastNumber };
    this.#send({ ...id, kind: "ask" });
    this.#join(id);
  }

  #join(id: RoundId): void {
    const { self, node, clock, crc32, everyMs, log } = this.#options;
    const { replica } = this.#checked;
    this.#seen.add(keyOf(id));
    if (this.#seen.size > rememberedRounds) this.#seen.delete(this.#seen.values().next().value!);
    const before = this.#rounds.get(id.by);
    if (before !== undefined) this.#drop(before);
    const isPast = comparePositions(replica.applied, id.position) > 0;
    if (isPast || !this.#isAble()) {
      const applied = isPast && this.#isAble() ? replica.applied : null;
      this.#send(
        everyMs === 0
          ? { ...id, kind: "hash", basis: disabledBasis, hash: {} }
          : { ...id, kind: "skip", applied },
      );
      if (before !== undefined || id.by === self) this.#retry();
      return;
    }
    const joinedBasis = this.#basis();
    const round: Round = new Round({
      id,
      replica,
      clock,
      crc32,
      waitMs: Math.min(Math.max(everyMs, waitMsMin), waitMsMax),
      onHash: (hash) => {
        const basis = this.#basis();
        // A lagging replica may have reached the position through a recovery. Its lost peers must not outvote it.
        if (basis !== joinedBasis) {
          round.hashes.forEach((_, peer) => round.hashes.set(peer, null));
          round.settled.clear();
        }
        this.#send({ ...id, kind: "hash", basis, hash, ends: node.decidedEnds(replica.groups) });
        round.hashes.set(self, hash);
        this.#judge(round, false);
      },
      onEnd: (error) => {
        if (error !== undefined) {
          log(`Cannot hash replica "${replica.name}": ${describeSystemError(error)}; retrying`);
        }
        if (!round.hashes.has(self)) this.#send({ ...id, kind: "skip", applied: null });
        this.#judge(round, true);
      },
    });
    this.#rounds.set(id.by, round);
  }

  /** Ends the round once its result cannot change. A majority against this node ends it immediately. */
  #judge(round: Round, isLate: boolean): void {
    const { self, node, quarantine } = this.#options;
    const { replica, members } = this.#checked;
    if (!round.hashes.has(self) && !isLate) return;
    // A restore has replaced the state that was hashed.
    if (!round.hashes.has(self) || round.mark?.files !== replica.files || !this.#isAble()) {
      this.#drop(round);
      return this.#retry();
    }
    // Probes may not have found yet that the logs differ. If such peers outvoted the acceptors, each side would wait
    // for a checkpoint of the other.
    for (const [from, ends] of round.ends) {
      if (!ends.some(node.contradicts)) continue;
      round.hashes.set(from, null);
      round.settled.delete(from);
    }
    const peers = this.#peers();
    const hashes = new Map<NodeId, StateHash>();
    for (const [from, hash] of round.hashes) {
      if (hash !== null && (from === self || peers.includes(from))) hashes.set(from, hash);
    }
    const comparison = compareHashes(self, hashes, members.length);
    const isOutvoted = comparison.minority.includes(self);
    // If all have responded and there is no majority, no later check can decide, and a difference is only reported.
    const isSettled = members.every((member) => member === self || round.settled.has(member));
    if (!isOutvoted && (comparison.majority !== null || isSettled)) this.#endSuspicion();
    if (!isOutvoted && !isLate && peers.some((peer) => !round.hashes.has(peer) && node.isReachable(peer))) {
      return;
    }
    this.#drop(round);
    if (hashes.size > 1) this.#counts.checks++;
    for (const from of hashes.keys()) this.#differing.delete(from);
    for (const from of comparison.differing) this.#differing.add(from);
    this.#report(round.id.position, comparison);
    if (comparison.majority === null) return this.#retry();
    if (isOutvoted) {
      this.#abandonRounds();
      quarantine.enter(replica, { position: round.id.position, sources: comparison.majority });
      this.#endSuspicion();
    }
    this.#confirmed = isOutvoted ? null : round.mark;
    // This node may miss the round in which a repaired peer clears the difference.
    if (this.health.differs) return this.#retry();
    this.#retryMs = soonMs;
    this.#schedule(Infinity);
  }

  #report(position: Position, { differing, parts, minority }: Comparison): void {
    if (this.#differing.size === 0) this.#reported = "";
    const result = `${differing} ${minority}`;
    if (differing.length === 0 || result === this.#reported) return;
    this.#reported = result;
    this.#counts.mismatches++;
    const name = nameOf(this.#options.topology.nodes);
    this.#options.tell({
      kind: "state-differs",
      group: this.#checked.replica.name,
      position: formatPosition(position),
      peers: differing.map(name),
      parts,
      minority: minority.map(name),
    });
  }

  #drop(round: Round): void {
    round.close();
    this.#rounds.delete(round.id.by);
  }

  #abandonRounds(): void {
    for (const round of this.#rounds.values()) {
      if (!round.hashes.has(this.#options.self)) this.#send({ ...round.id, kind: "skip", applied: null });
      this.#drop(round);
    }
  }

  #isAble(): boolean {
    return this.#options.everyMs > 0 && !this.#checked.replica.isLost;
  }

  /**
   * Returns the members whose hashes are compared. A node that this one has never heard is down or refused, and
   * cannot respond. Members with a diverged log are left to the core, because a majority of replicas need not be a
   * quorum of acceptors.
   */
  #peers(): NodeId[] {
    const { node, self } = this.#options;
    const { replica, members } = this.#checked;
    const excluded = node.view().groups.flatMap((group) => [
      ...(group.group === metaId ? group.unseen : []),
      ...(replica.groups.includes(group.group) ? group.divergent : []),
    ]);
    return members.filter((member) => member !== self && !excluded.includes(member));
  }

  /** Nodes in different epochs may follow different logs without knowing it yet. */
  #basis(): string {
    const { groups } = this.#options.node.view();
    const epochs = this.#checked.replica.groups.map((id) => groups.find(({ group }) => group === id)?.epoch);
    return `${stateHashVersion} ${epochs}`;
  }

  #send(message: CheckMessage): void {
    const bytes = encodeCheck(message);
    for (const peer of this.#peers()) this.#options.node.send(peer, { kind: "note", bytes });
  }
}

/** A node whose clock is wrong can reuse a number after a restart, and hashes at different positions must never be compared. */
function keyOf({ by, number, position }: RoundId): string {
  return `${by} ${number} ${formatPosition(position)}`;
}
