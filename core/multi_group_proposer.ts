/**
 * Proposes multi-group commands (see multi_group.ts): chooses their proposed timestamp, and retries
 * with a new one if a group misses it. The timestamp must be ahead of every group's clock when the
 * commands reach its coordinator, but no further than necessary, because the commands wait for it.
 */
import type { Context } from "./context.ts";
import type { Refusal } from "./effects.ts";
import { noCoordinator } from "./founding.ts";
import type { Group } from "./group/group.ts";
import type { GroupId, Micros, Millis, NodeId, Stamp } from "./ids.ts";
import { type MultiGroupPart, packMultiGroup, packRelayed, type RelayedPart } from "./multi_group.ts";
import type { MultiGroupTracker, OutcomeListener } from "./multi_group_tracker.ts";
import { groupName, isOpen } from "./topology.ts";

/** What another node needs to choose a timestamp for a group. */
export interface Timing {
  readonly coordinator: NodeId;
  /** See `MultiGroupProposer.earliest`. */
  readonly earliest: Stamp;
}

interface Command {
  readonly ticket: number;
  readonly payload: Uint8Array;
  /** What each group gets instead of the whole payload. */
  readonly parts: ReadonlyMap<GroupId, Uint8Array> | undefined;
}

/** This node's commands for one set of groups. */
interface Route {
  readonly groups: readonly Group[];
  readonly isVoted: boolean;
  commands: Command[];
  /** Number of batches in flight. */
  inFlight: number;
  /** When one of the groups lost its coordinator; Infinity while all have one. */
  vacantSince: Millis;
}

/** A batch that at least one group has not decided yet. */
interface SentBatch {
  readonly route: Route;
  readonly parts: readonly MultiGroupPart[];
  /** Empty once the outcome is known. */
  commands: readonly Command[];
  /** The value of `#reductions` when this batch was sent. */
  readonly reductions: number;
  readonly since: Millis;
  /** For a voted batch, the groups that have decided it. */
  readonly logged: Set<GroupId>;
}

/** Added to the travel time to a remote coordinator. */
const slackMicros: Micros = 200;
/** Upper bound on the estimated delay of a group. */
const delayMax: Micros = 1_000_000;
const stepMicros: Micros = 1_000;
/**
 * Each batch takes an entry in every group, so further commands accumulate while this many are in
 * flight.
 */
const inFlightMax = 4;
/**
 * Voted batches block no other commands, so they need not accumulate for part of an inter-region
 * round trip.
 */
const votedInFlightMax = 32;
/** The limit for all routes together, as long as no timestamp is missed. */
const totalInFlightMax = 64;
/** An election that takes longer than this is unlikely to succeed soon. */
const vacantMs: Millis = 2_000;
const retryMs: Millis = 20;

export class MultiGroupProposer implements OutcomeListener {
  readonly #context: Context;
  readonly #multiGroup: MultiGroupTracker;
  /** Keyed by the ids of their groups. */
  readonly #routes = new Map<string, Route>();
  /** Batches in flight, keyed by their part in the first group. */
  readonly #sent = new Map<string, SentBatch>();
  /** The last proposed timestamp. */
  #newest: Stamp = 0;
  /** The current limit on batches in flight. */
  #allowed = totalInFlightMax;
  #reductions = 0;
  /** How much later than expected commands reach a group. */
  readonly #delays = new Map<GroupId, Micros>();

  constructor(context: Context, multiGroup: MultiGroupTracker) {
    this.#context = context;
    this.#multiGroup = multiGroup;
    multiGroup.listener = this;
  }

  get wakeAt(): Millis {
    for (const { vacantSince } of this.#routes.values()) {
      if (vacantSince !== Infinity) return this.#context.now + retryMs;
    }
    return Infinity;
  }

  /** `groups`: at least two, sorted by id. `parts` are used only if the command is voted. */
  multicast(
    ticket: number,
    groups: readonly Group[],
    payload: Uint8Array,
    isVoted: boolean = false,
    parts?: ReadonlyMap<GroupId, Uint8Array>,
  ): void {
    const { out } = this.#context;
    for (const group of groups) {
      const refusal = group.proposer.refusal(payload) ?? this.#refusalIfBlocked(group);
      if (refusal !== null) return out.refuse({ ticket, ...refusal });
    }
    for (const { proposer } of groups) proposer.hold(payload);
    const name = groups.map(({ id }) => id).join(isVoted ? "+" : " ");
    let route = this.#routes.get(name);
    if (route === undefined) {
      route = { groups, isVoted, commands: [], inFlight: 0, vacantSince: Infinity };
      this.#routes.set(name, route);
    }
    route.commands.push({ ticket, payload, parts: isVoted ? parts : undefined });
  }

  /** Proposes one attempt in one group. The node that has chosen the timestamp retries after a miss. */
  proposePart(ticket: number, { proposer }: Group, part: RelayedPart): void {
    for (const payload of part.payloads) {
      const refusal = proposer.refusal(payload);
      if (refusal !== null) return this.#context.out.refuse({ ticket, ...refusal });
    }
    this.#activate();
    const sequence = proposer.reserve();
    proposer.join(sequence, part.payloads.length, packRelayed(part, sequence));
  }

  /** The earliest timestamp that the group would keep for a batch that is proposed now. */
  earliest({ id, spec, lease, coordinator }: Group): Stamp {
    const { clock, peers, self } = this.#context;
    const isHere = coordinator.ballot !== 0 || lease.holder === self;
    const travel = isHere ? 0 : peers.rttMs(lease.holder) * 500 + slackMicros;
    return clock.ahead + spec.leadMicros + Math.ceil(travel + (this.#delays.get(id) ?? 0));
  }

  #activate(): void {
    const { now, activeUntil, limits } = this.#context;
    this.#context.activeUntil = Math.max(activeUntil, now + limits.activeMs);
  }

  /** Call before the groups' proposers flush. */
  flush(): void {
    if (this.#routes.size === 0) return;
    // Routes with the fewest batches in flight go first.
    for (const [name, route] of [...this.#routes].sort(([, a], [, b]) => a.inFlight - b.inFlight)) {
      const before = route.inFlight;
      const closed = route.groups.find(({ id }) => !isOpen(this.#context.topology, id));
      if (closed !== undefined) this.#refuse(route, "joining", `group ${closed.spec.name} is being removed`);
      while (
        route.commands.length > 0 && this.#hasCoordinators(route) &&
        route.inFlight < (route.isVoted ? votedInFlightMax : inFlightMax) &&
        this.#inFlight() < this.#allowed
      ) this.#make(route);
      const isIdle = route.commands.length === 0 && route.inFlight === 0;
      if (isIdle || route.inFlight > before) this.#routes.delete(name);
      // Move the route to the end, for round-robin fairness.
      if (!isIdle && route.inFlight > before) this.#routes.set(name, route);
    }
  }

  /**
   * Excludes batches that wait for an unavailable group, so that they do not block other routes.
   */
  #inFlight(): number {
    const { now } = this.#context;
    let count = 0;
    for (const { since } of this.#sent.values()) if (now < since + vacantMs) count++;
    return count;
  }

  /**
   * Whether all groups have a coordinator. Refuses the commands if one has had none for `vacantMs`.
   */
  #hasCoordinators(route: Route): boolean {
    const vacant = route.groups.find(({ lease, coordinator }) =>
      coordinator.ballot === 0 && lease.holder === 0
    );
    if (vacant === undefined) {
      route.vacantSince = Infinity;
      return true;
    }
    const { now } = this.#context;
    route.vacantSince = Math.min(route.vacantSince, now);
    if (now < route.vacantSince + vacantMs) return false;
    const reason = noCoordinator(this.#context, vacant.spec.name);
    this.#refuse(route, "no-quorum", reason);
    return false;
  }

  #refuse(route: Route, code: Refusal["code"], reason: string): void {
    for (const { ticket } of route.commands) this.#context.out.refuse({ ticket, code, reason });
    release(route, route.commands);
    route.commands = [];
    route.vacantSince = Infinity;
  }

  #make(route: Route): void {
    const { groups, isVoted } = route;
    const commands = this.#take(route);
    const parts = groups.map(({ id, proposer }): MultiGroupPart => ({
      group: id,
      sequence: proposer.reserve(),
    }));
    const at = this.#choose(groups, commands.length);
    const isSplit = commands.some((command) => command.parts !== undefined);
    let bytes: Uint8Array | undefined;
    groups.forEach(({ id, proposer }, index) => {
      if (bytes === undefined || isSplit) {
        bytes = packMultiGroup(
          { at, parts, isVoted },
          commands.map((one) => one.parts?.get(id) ?? one.payload),
        );
      }
      proposer.join(parts[index]!.sequence, commands.length, bytes);
    });
    this.#sent.set(nameOf(parts[0]!), {
      route,
      commands,
      parts,
      reductions: this.#reductions,
      since: this.#context.now,
      logged: new Set(),
    });
    route.inFlight++;
  }

  /** Removes and returns as many commands as fit into a batch. */
  #take(route: Route): readonly Command[] {
    const { limits } = this.#context;
    let count = 0;
    let bytes = 0;
    do bytes += route.commands[count++]!.payload.byteLength; while (
      count < route.commands.length && count < limits.batchCommands && bytes < limits.batchBytes
    );
    const taken = route.commands.slice(0, count);
    route.commands = route.commands.slice(count);
    return taken;
  }

  #choose(groups: readonly Group[], count: number): Stamp {
    this.#activate();
    const at = Math.max(
      this.#newest + 1,
      this.#context.delivered + 1,
      ...groups.map((group) => this.earliest(group)),
    );
    this.#newest = at + count - 1;
    return at;
  }

  logged(first: MultiGroupPart, group: GroupId, late: Micros): void {
    const made = this.#sent.get(nameOf(first));
    if (made === undefined) return;
    const isLast = made.logged.add(group).size === made.parts.length;
    if (late !== 0) this.late(group, late);
    if (made.commands.length > 0 && (late !== 0 || isLast)) this.settled(first, late === 0);
    if (isLast) this.ended(first);
  }

  settled(first: MultiGroupPart, kept: boolean): void {
    const made = this.#sent.get(nameOf(first));
    if (made === undefined) return;
    const { route, commands } = made;
    made.commands = [];
    if (!kept) {
      route.commands = [...commands, ...route.commands];
      this.#reduce(made);
      return;
    }
    release(route, commands);
    this.#allowed = Math.min(this.#allowed + 1, totalInFlightMax);
    // Delays decay slowly, so that few timestamps are missed.
    for (const { id } of route.groups) this.#delays.set(id, (this.#delays.get(id) ?? 0) * 0.95);
  }

  /**
   * Halves the limit on batches in flight. Overloaded groups miss every timestamp, and retries
   * would sustain the overload. Batches that were in flight together cause only one reduction.
   */
  #reduce({ reductions }: SentBatch): void {
    if (reductions !== this.#reductions) return;
    this.#reductions++;
    this.#allowed = Math.max(1, Math.floor(this.#allowed / 2));
  }

  /** Frees the batch's slot only now; otherwise late batches would fill the logs. */
  ended(first: MultiGroupPart): void {
    const made = this.#sent.get(nameOf(first));
    if (made === undefined) return;
    this.#sent.delete(nameOf(first));
    made.route.inFlight--;
  }

  late(group: GroupId, by: Micros): void {
    const delay = this.#delays.get(group) ?? 0;
    // Grow in small steps, so that a one-off pause does not delay later commands.
    this.#delays.set(group, Math.min(delay + by, Math.max(2 * delay, stepMicros), delayMax));
  }

  /**
   * Drops batches that the group ordered in a part of its log that this node skipped. Their outcome
   * is in the installed checkpoint, and their callers get no response.
   */
  onSnapshot(group: GroupId): void {
    for (const [name, { route, commands, parts, logged }] of this.#sent) {
      const part = parts.find((one) => one.group === group && !logged.has(group));
      const proposer = route.groups.find(({ id }) => id === group)?.proposer;
      if (
        part === undefined || proposer?.isOrdered(part.sequence) !== true || this.#multiGroup.knows(parts[0]!)
      ) continue;
      this.#sent.delete(name);
      route.inFlight--;
      release(route, commands);
    }
  }

  #refusalIfBlocked({ spec, id }: Group): Omit<Refusal, "ticket"> | null {
    const { now, topology } = this.#context;
    const by = this.#multiGroup.holdsUp(id, now - vacantMs);
    if (by === 0) return null;
    const name = groupName(topology, by);
    return { code: "no-quorum", reason: `group ${spec.name} waits for group ${name}, which does not answer` };
  }
}

function release({ groups }: Route, commands: readonly Command[]): void {
  for (const { proposer } of groups) for (const { payload } of commands) proposer.release(payload);
}

function nameOf({ group, sequence }: MultiGroupPart): string {
  return `${group} ${sequence}`;
}
