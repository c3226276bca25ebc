/**
 * Deterministic merge: delivers the commands of several groups in the order of their positions, each one
 * once no earlier command can still turn up. The order is a property of the commands and not of the
 * subscription, so learners with different subscriptions never disagree.
 */
import { assert } from "../assert.ts";
import type { Context } from "../context.ts";
import type { Batch, Entry } from "../entry.ts";
import type { Group } from "../group/group.ts";
import type { Undelivered } from "../group/read_leases/holding.ts";
import type { GroupId, Instance, Millis, Now } from "../ids.ts";
import {
  beginsWithOneOf,
  hasCommitVotes,
  leadOf,
  multiGroupBatch,
  originOf,
  readMultiGroup,
} from "../multi_group.ts";
import { before, commandPosition, comparePositions, endOf, type Position, start } from "../position.ts";
import { groupById } from "../topology.ts";
import type { SubscriptionView } from "../view.ts";
import {
  type AwaitedBy,
  endOfTrimmed,
  firstInMemory,
  firstInstance,
  mayHaveMissed,
  Source,
} from "./source.ts";

interface MultiGroupEntry {
  readonly entry: Entry;
  readonly groups: readonly GroupId[];
  /** One of its commands needs the state of all these groups. */
  readonly needsFullState: boolean;
}

const none: readonly Source[] = [];

export class Merge {
  readonly subscription: number;
  readonly groups: readonly GroupId[];
  readonly usesBarrier: boolean;
  /** Multi-group commands that start with one of these bytes need the state of all their groups. */
  readonly fullStatePrefixes: readonly number[];
  /** The multi-group commands at which this merge is blocked, and their groups; otherwise null. */
  before: { readonly position: Position; readonly groups: readonly GroupId[] } | null = null;
  /** The subscriber knows the outcomes of all multi-group commands up to here. */
  #informed: Position = start;
  /** The subscriber has been notified that this merge blocks on commands up to here. */
  #reportedUpTo: Position = start;
  #isAdmitted = false;
  /** Caches the last multi-group entry. */
  #multiGroupEntry: MultiGroupEntry | null = null;
  readonly #context: Context;
  readonly #sources: Source[];
  readonly #ignoredPrefixes: readonly number[];
  /** Number of commands that may still be delivered before the subscriber asks for more. */
  #demand: number;
  /** Position of the last command delivered, or where the subscription began. */
  #delivered: Position;
  /** The group whose next command is awaited; 0 for none. */
  #blockedOn: GroupId = 0;
  #blockedSince: Millis = Infinity;
  #closed = false;
  /** The next commands have been trimmed, or delivered commands have been rolled back. */
  #lost = false;
  /** The merge started from a checkpoint from which a diverged group has yet to resume. */
  #waitsForCheckpoint: boolean;

  constructor(
    context: Context,
    subscription: number,
    groups: readonly Group[],
    options: {
      readonly after: Position | null | "now";
      readonly demand: number;
      readonly from?: readonly { readonly group: GroupId; readonly instance: Instance }[];
      readonly waitFor: readonly Group[];
      readonly awaitedBy?: AwaitedBy;
      /** Whether it takes part in the node's barrier: see legacy/barrier.ts. */
      readonly usesBarrier?: boolean;
      readonly fullStatePrefixes?: readonly number[];
      readonly ignoredPrefixes?: readonly number[];
    },
  ) {
    const { after, demand, from, waitFor, awaitedBy } = options;
    this.usesBarrier = options.usesBarrier === true;
    this.fullStatePrefixes = options.fullStatePrefixes ?? [];
    this.#ignoredPrefixes = options.ignoredPrefixes ?? [];
    this.#context = context;
    this.subscription = subscription;
    this.groups = groups.map((group) => group.id);
    this.#demand = demand;
    this.#delivered = after === "now" ? deliverableBy(groups) : after ?? start;
    this.#waitsForCheckpoint = from !== undefined && groups.some((group) => group.history.isDiverged);
    const first = after === "now" ? firstInMemory : firstInstance;
    this.#sources = groups.map((group) => {
      const { spans } = groupById(context.topology, group.id);
      const spanned = waitFor.filter(({ id }) => spans.includes(id));
      const isAlone = groups.length === 1 && spanned.length === 0;
      const known = from?.find((one) => one.group === group.id);
      if (!known && mayHaveMissed(context, group, this.#delivered)) this.#lose(group);
      const next = known ? known.instance + 1 : first(context, group, this.#delivered);
      return new Source(context, group, { next, waitFor: spanned, awaitedBy, isAlone });
    });
    // A subscriber with bounded demand may stop reading, and must not pin entries in memory.
    if (demand !== Infinity) return;
    for (const source of this.#sources) {
      source.group.learner.readers.add(source);
      if (!this.#lost) source.group.rejoining.regainReplica();
    }
  }

  get blockedOn(): GroupId {
    return this.#blockedOn;
  }

  /**
   * Whether the group that blocks this merge should be asked to advance. Under `rr` that takes skips, which a
   * command is not worth if the subscriber ignores it.
   */
  get isUrgent(): boolean {
    if (this.#blockedOn === 0) return false;
    return this.#context.topology.order.merge === "ts" || this.#ignoredPrefixes.length === 0 ||
      this.#sources.some((source) => source.hasOtherThan(this.#ignoredPrefixes));
  }

  get delivered(): Position {
    return this.#delivered;
  }

  get closed(): boolean {
    return this.#closed;
  }

  more(commands: number): void {
    this.#demand += commands;
  }

  close(): void {
    this.#closed = true;
    for (const source of this.#sources) source.group.learner.readers.delete(source);
  }

  /**
   * Null while this subscription can continue. Otherwise its next commands have been trimmed, and
   * this is the earliest position after which a new subscription can begin.
   */
  get lost(): Position | null {
    if (!this.#lost) return null;
    let oldest = start;
    for (const { group } of this.#sources) {
      const kept = endOfTrimmed(this.#context, group);
      if (comparePositions(kept, oldest) > 0) oldest = kept;
    }
    return oldest;
  }

  /**
   * After a pump: the greatest position up to which everything has been delivered, whether or not it belongs
   * to a command, and for each group the last instance that lies at or before it. The instances depend on the
   * position alone, so of two cursors, the later one is not earlier in any group. Null while entries are read
   * back, or if that part of a log can no longer be determined.
   */
  cursor(): {
    readonly position: Position;
    readonly groups: readonly { readonly group: Group; readonly instance: Instance }[];
  } | null {
    if (this.#closed || this.#sources.some(({ isReading, group }) => isReading || group.history.isDiverged)) {
      return null;
    }
    const nexts = this.#sources.map((source) => source.nextPossible);
    const position = before(nexts.reduce((least, next) => comparePositions(next, least) < 0 ? next : least));
    if (comparePositions(position, this.#delivered) < 0) return null;
    const groups: { group: Group; instance: Instance }[] = [];
    for (const { group, head, next } of this.#sources) {
      let instance = next - (head ? 2 : 1);
      let summary = group.log.summary(instance);
      while (
        summary && comparePositions(endOf(this.#context.topology.order, group.id, summary), position) > 0
      ) {
        summary = group.log.summary(--instance);
      }
      if (!summary) return null;
      groups.push({ group, instance });
    }
    return { position, groups };
  }

  /** A group is about to trim entries, one of which this merge may hold undelivered. */
  remember(): void {
    for (const source of this.#sources) source.remember();
  }

  /** Delivers every command that can be delivered now. */
  pump(): void {
    // Since the last pump, this merge and the ones after it have delivered entries that memory need not keep.
    for (const { group } of this.#sources) group.learner.evict();
    // Neither the last pump nor any reader since was blocked.
    if (this.#blockedOn === 0) this.#blockedSince = Infinity;
    this.#blockedOn = 0;
    this.before = null;
    const diverged = this.#sources.find(({ group }) => group.history.isDiverged);
    if (!diverged) this.#waitsForCheckpoint = false;
    else if (this.#waitsForCheckpoint) return this.#waitFor(diverged.group.id);
    else this.#lost = true;
    let delivered = false;
    while (this.#demand > 0 && !this.#closed && !this.#lost && this.#deliverRun()) delivered = true;
    // Under load some command always waits, but none for long: that does not count as being blocked.
    if (delivered) this.#blockedSince = Infinity;
    if (this.#blockedOn !== 0) this.#waitFor(this.#blockedOn);
  }

  #waitFor(group: GroupId, isDue: boolean = true): void {
    this.#blockedOn = group;
    if (isDue && this.#blockedSince === Infinity) this.#blockedSince = this.#context.now;
  }

  /**
   * Takes the group whose next command is the earliest, and delivers commands of that entry until another
   * group's turn comes. False if nothing could be delivered.
   */
  #deliverRun(): boolean {
    let best: Source | null = null;
    let bestKey = start;
    for (const source of this.#sources) {
      const found = source.fill(this.#delivered);
      if (found === "lost") this.#lose(source.group);
      if (found !== "ready") return false;
      if (!source.head) continue;
      const { key } = source;
      if (!best || comparePositions(key, bestKey) < 0) {
        best = source;
        bestKey = key;
      }
    }
    if (!best) return false;
    assert(
      comparePositions(bestKey, this.#delivered) > 0,
      "Cannot deliver a command: a later one has already been delivered",
    );
    const awaited = multiGroupBatch(best.head!) === null ? 0 : best.group.node.multiGroup.awaited(best.head!);
    if (awaited !== 0) {
      this.#blockedOn = awaited;
      return false;
    }
    const rivals = this.#rivalsOf(best, bestKey);
    for (const { group, head } of rivals) this.#blockedOn ||= group.node.multiGroup.awaited(head!);
    const limit = this.#blockedOn === 0 ? this.#limit(best, bestKey, rivals) : null;
    if (limit === null || this.usesBarrier && !this.#passesBarrier(best, bestKey)) return false;
    this.#deliver(best, limit);
    const seen: (Entry | null)[] = [];
    for (const rival of rivals) {
      if (seen.some((entry) => isSame(entry, rival.head))) continue;
      seen.push(rival.head);
      this.#deliver(rival, limit);
    }
    return true;
  }

  /**
   * Sources whose next command is a different one at the same position. Multi-group commands that propose
   * the same timestamp may each get it in some of their groups. At most one commits, and only the
   * replicas know which. So all are delivered, and together, since a reader that resumed after
   * their position would miss the rest.
   */
  #rivalsOf(best: Source, key: Position): readonly Source[] {
    if (this.#sources.length === 1 || multiGroupBatch(best.head!) === null) return none;
    return this.#sources.filter((source) =>
      source !== best && source.head !== null && comparePositions(source.key, key) === 0 &&
      !isSame(source.head, best.head)
    );
  }

  /** Whether these commands need no barrier, or the other replicas have arrived. */
  #passesBarrier(source: Source, key: Position): boolean {
    const batch = multiGroupBatch(source.head!);
    if (batch === null || hasCommitVotes(batch)) return true;
    const { groups, needsFullState } = this.#multiGroupEntryOf(source.head!, batch);
    // The rest of a batch passes with its first command, unless it needs the state that the first
    // one leaves.
    if (source.index > 0 && !needsFullState) return true;
    if (this.#isAdmitted) {
      this.#isAdmitted = false;
      return true;
    }
    this.before = { position: key, groups };
    return false;
  }

  inform(upTo: Position): void {
    if (comparePositions(upTo, this.#informed) > 0) this.#informed = upTo;
  }

  /**
   * Whether the merge can deliver its next commands although this node has no state of the group
   * `missing`. If not, the subscriber is notified and must query other nodes.
   */
  canTakeWithout(missing: GroupId): boolean {
    const { entry, groups, needsFullState } = this.#multiGroupEntry!;
    if (!needsFullState) return true;
    const upTo = commandPosition(this.#context.topology.order, this.groups[0]!, entry, entry.count - 1);
    if (comparePositions(upTo, this.#informed) <= 0) return true;
    if (comparePositions(upTo, this.#reportedUpTo) > 0) {
      this.#reportedUpTo = upTo;
      this.#context.out.blocked({ subscription: this.subscription, groups, upTo });
    }
    this.#waitFor(missing);
    return false;
  }

  #multiGroupEntryOf(entry: Entry, batch: Batch): MultiGroupEntry {
    if (this.#multiGroupEntry?.entry !== entry) {
      const groups = readMultiGroup(batch.bytes)!.parts.map(({ group }) => group);
      this.#multiGroupEntry = {
        entry,
        groups,
        needsFullState: this.fullStatePrefixes.length > 0 && beginsWithOneOf(batch, this.fullStatePrefixes),
      };
    }
    return this.#multiGroupEntry;
  }

  /** Another replica has yet to reach the barrier, because it waits for this group. */
  waitAtBarrier(group: GroupId): void {
    this.#waitFor(group);
  }

  /** The other replicas have reached or passed the same commands. */
  admit(): void {
    this.before = null;
    this.#isAdmitted = true;
  }

  /** The next commands of this group have been trimmed. */
  #lose(group: Group): void {
    this.#lost = true;
    if (this.#demand === Infinity) group.loseReplica();
  }

  /**
   * The earliest position at which another source may bring a command; null if that may still happen before
   * `key`.
   */
  #limit(best: Source, key: Position, rivals: readonly Source[]): Position | null {
    let limit: Position | null = rivals.length > 0
      ? { ...key, minor: key.minor + 1 }
      : { major: Infinity, group: 0, minor: 0 };
    for (const source of this.#sources) {
      if (source === best || isSame(source.head, best.head) || rivals.includes(source)) continue;
      limit = this.#nearer(limit, key, source.group, source.nextPossible);
      if (limit === null) return null;
    }
    for (const group of best.waitFor) {
      const awaiting = best.nextAwaiting(group.id);
      if (awaiting === null) continue;
      const next = group.nextUnknown();
      // The commands before that one need not wait. If it is the first, the merge is blocked.
      limit = this.#nearer(limit, key, group, comparePositions(next, awaiting) > 0 ? next : awaiting);
      if (limit === null) return null;
    }
    return limit;
  }

  /**
   * The earlier of `limit` and `next`, the position from which the group may bring a command. Null if that is
   * before `key`: then the merge is blocked on the group.
   */
  #nearer(limit: Position, key: Position, group: Group, next: Position): Position | null {
    if (comparePositions(next, key) <= 0) {
      this.#blockedOn = group.id;
      return null;
    }
    return comparePositions(next, limit) < 0 ? next : limit;
  }

  #deliver(source: Source, limit: Position): void {
    const entry = source.head!;
    const from = source.index;
    const needsFullState = this.#multiGroupEntry?.entry === entry && this.#multiGroupEntry.needsFullState;
    const most = needsFullState ? from + 1 : Math.min(entry.count, from + this.#demand);
    let to = most;
    if (limit.major !== Infinity) {
      to = from + 1;
      while (to < most && comparePositions(source.positionOf(entry, to), limit) < 0) to++;
    }
    this.#context.out.deliver({
      subscription: this.subscription,
      group: source.group.id,
      entry,
      from,
      to,
      repeated: source.repeated,
      ...this.#sources.length > 1 && multiGroupBatch(entry) !== null && {
        siblings: this.#sources.flatMap(({ group, head }) =>
          head !== entry && isSame(head, entry) ? [{ group: group.id, entry: head! }] : []
        ),
      },
    });
    this.#demand -= to - from;
    this.#delivered = source.positionOf(entry, to - 1);
    this.#context.delivered = Math.max(this.#context.delivered, this.#delivered.major);
    source.index = to;
    if (to < entry.count) return;
    source.head = null;
    this.#multiGroupEntry = null;
  }

  /** Whether every command at or before this position has been delivered. */
  hasPassed(position: Position): boolean {
    if (this.#waitsForCheckpoint) return false;
    for (const source of this.#sources) {
      if (!source.head && source.next <= source.group.learner.learned) return false;
      if (comparePositions(source.nextPossible, position) <= 0) {
        // A scheduled backup waits for a position in the future. Until then, the group is not late.
        if (!source.head) this.#waitFor(source.group.id, position.major <= this.#context.timekeeper.steady);
        return false;
      }
    }
    return true;
  }

  /** See `CoreNode.underLease`. */
  underLease(now: Now): Undelivered | null {
    if (this.#sources.length !== 1 || this.#lost || this.#waitsForCheckpoint) return null;
    const { group, head, next } = this.#sources[0]!;
    return group.readLeases.holding.undelivered(head?.instance ?? next, now);
  }

  view(): SubscriptionView {
    let lag = 0;
    for (const source of this.#sources) {
      lag += source.group.learner.learned + 1 - source.next + (source.head ? 1 : 0);
    }
    const isDraining = this.usesBarrier &&
      this.#sources.some(({ group, next, head }) =>
        group.node.multiGroup.hasFrom(group, head ? next - 1 : next)
      );
    return {
      subscription: this.subscription,
      groups: this.groups,
      delivered: this.#delivered,
      blockedOn: this.#blockedOn,
      blockedSince: this.#blockedOn === 0 ? Infinity : this.#blockedSince,
      ...isDraining && { isDraining },
      lag,
    };
  }
}

/** Whether two entries hold the same multi-group commands, or parts of them. */
function isSame(one: Entry | null, other: Entry | null): boolean {
  const [batch, copy] = [one && multiGroupBatch(one), other && multiGroupBatch(other)];
  return batch !== null && copy !== null && one!.stamp === other!.stamp &&
    originOf(batch) === originOf(copy) &&
    leadOf(0, one!) === leadOf(0, other!);
}

/**
 * Everything at or before this position could have been delivered by now. Being decided is not enough: an
 * entry that is decided in one group but waits for another one comes after "now" on all nodes. Otherwise a
 * reader that comes back to this position would see commands that a reader which stayed did not.
 */
function deliverableBy(groups: readonly Group[]): Position {
  if (groups.length === 0) return start;
  const next = groups.map((group) => group.nextUnknown()).reduce((least, unknown) =>
    comparePositions(unknown, least) < 0 ? unknown : least
  );
  return before(next);
}
