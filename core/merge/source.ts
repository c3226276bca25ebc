/**
 * One group's log as a merge reads it, from the oldest command it still needs to the newest decided one.
 * Entries that have left memory are read back from the journal.
 */
import type { Context } from "../context.ts";
import { type Batch, eachCommand, type Entry } from "../entry.ts";
import type { Group } from "../group/group.ts";
import type { GroupId, Instance } from "../ids.ts";
import { isMissed } from "../multi_group.ts";
import { commandPosition, comparePositions, endOf, type Position } from "../position.ts";
import { mark } from "../mark.ts";

export type AwaitedBy = (command: Uint8Array) => readonly GroupId[] | null;

export class Source {
  readonly #context: Context;
  readonly group: Group;
  /** The entry whose commands come next; null while no decided entry with commands is left. */
  head: Entry | null = null;
  /** Index of the next command in `head`. */
  index = 0;
  /** Batches of `head` without effect, as known when the group last trimmed entries. */
  #repeated: ReadonlySet<number> | null = null;
  /** The instance after `head`. */
  next: Instance;
  /** Entries read back from the journal, of which those below `#readAt` have been used. */
  #readBack: readonly Entry[] = [];
  #readAt = 0;
  /** A journal read for these entries is in progress. */
  isReading = false;
  /** A command of this group is delivered only once those of these groups that it addresses are known as far as its position. */
  readonly waitFor: readonly Group[];
  readonly #awaitedBy: AwaitedBy | undefined;
  /** For each command of an entry, the groups that it waits for. */
  #awaited: { readonly entry: Entry; readonly groups: readonly ReturnType<AwaitedBy>[] } | null = null;
  /** The merge waits for no other group. */
  readonly isAlone: boolean;
  /** The undelivered entries up to here hold only commands that the subscriber ignores. */
  #ignoredUpTo: Instance = 0;
  /** The last entry that was found to hold another command. */
  #wanted: Instance = 0;

  constructor(
    context: Context,
    group: Group,
    options: {
      readonly next: Instance;
      readonly waitFor: readonly Group[];
      readonly awaitedBy: AwaitedBy | undefined;
      readonly isAlone: boolean;
    },
  ) {
    this.#context = context;
    this.group = group;
    this.next = options.next;
    this.waitFor = options.waitFor;
    this.#awaitedBy = options.awaitedBy;
    this.isAlone = options.isAlone;
  }

  /** The position of the next command. Only while there is a head. */
  get key(): Position {
    return this.positionOf(this.head!, this.index);
  }

  /** Every command of the group that has not been delivered comes at or after this position. */
  get nextPossible(): Position {
    return this.head ? this.key : this.group.nextUnknown();
  }

  /** Indices of batches in `head` that have no effect; null if all have. */
  get repeated(): ReadonlySet<number> | null {
    return this.group.repeats.at(this.head!.instance) ?? this.#repeated;
  }

  /** The group is about to trim entries and their batch marks. */
  remember(): void {
    if (!this.head) return;
    this.#repeated = this.repeated;
    if (!this.group.node.multiGroup.isUnknown(this.head)) return;
    // The outcome is still unknown and cannot be saved, so treat the entry as unread.
    this.next = this.head.instance;
    this.head = null;
    this.#readBack = [];
    this.#readAt = 0;
  }

  /** Position of the next command of the head that waits for this group of `waitFor`; null if none does. */
  nextAwaiting(group: GroupId): Position | null {
    const entry = this.head!;
    if (this.#awaitedBy === undefined) return this.key;
    if (this.#awaited?.entry !== entry) this.#awaited = { entry, groups: awaitedIn(entry, this.#awaitedBy) };
    for (let index = this.index; index < entry.count; index++) {
      if (this.#awaited.groups[index]?.includes(group) ?? true) return this.positionOf(entry, index);
    }
    return null;
  }

  /** Whether an undelivered, decided entry may hold a command that starts with none of these bytes. */
  hasOtherThan(prefixes: readonly number[]): boolean {
    const { log, learner } = this.group;
    const first = this.head?.instance ?? this.next;
    if (this.#wanted >= first) return true;
    for (let instance = Math.max(first, this.#ignoredUpTo + 1); instance <= learner.learned; instance++) {
      const entry = log.get(instance);
      if (!entry || entry.kind === "batch" && !entry.batches.every((batch) => hasOnly(batch, prefixes))) {
        this.#wanted = instance;
        return true;
      }
      this.#ignoredUpTo = instance;
    }
    return false;
  }

  positionOf(entry: Entry, index: number): Position {
    return commandPosition(this.#context.topology.order, this.group.id, entry, index);
  }

  /**
   * Looks for the next entry with a command after `delivered`, and makes it the head. `ready` is also returned if
   * no such entry is decided yet. `reading` means that a journal read must finish first; `lost`, that the next
   * commands have been trimmed.
   */
  fill(delivered: Position): "ready" | "reading" | "lost" {
    const { log, learner } = this.group;
    // Commands that missed their timestamp may share a position with others that take effect.
    if (this.head && isMissed(this.head, this.repeated)) this.head = null;
    // Multi-group commands may already have been delivered through another group.
    while (this.head && comparePositions(this.key, delivered) <= 0) {
      if (++this.index === this.head.count) this.head = null;
    }
    while (!this.head) {
      if (this.next > learner.learned) return "ready";
      // Of entries that have been trimmed, it is no longer known which are without effect.
      const isTrimmed = this.next <= log.trimmed;
      const entry = isTrimmed ? undefined : log.get(this.next) ?? this.#readBack[this.#readAt];
      if (isTrimmed) {
        if (mayHaveMissed(this.#context, this.group, delivered)) return "lost";
        MARK: mark?.(
          "merge: entries are trimmed while they are read back",
          this.#readAt < this.#readBack.length,
          this.group.id,
        );
        this.next = log.trimmed + 1;
        // These entries were read for the previous instance.
        this.#readBack = [];
        this.#readAt = 0;
        continue;
      }
      if (!entry) {
        this.#read();
        return "reading";
      }
      if (this.#readBack[this.#readAt] === entry) this.#readAt++;
      else if (this.#readBack.length > 0) this.#readBack = [];
      this.next++;
      const passed = entry.kind !== "batch" || isMissed(entry, this.group.repeats.at(entry.instance)) ||
        comparePositions(this.positionOf(entry, entry.count - 1), delivered) <= 0;
      if (passed) continue;
      this.head = entry;
      this.index = 0;
      this.#repeated = null;
      while (comparePositions(this.key, delivered) <= 0) this.index++;
    }
    return "ready";
  }

  #read(): void {
    if (this.isReading) return;
    this.isReading = true;
    this.#readBack = [];
    this.#readAt = 0;
    const { next, group } = this;
    this.#context.reads.ask(
      group.id,
      next,
      Math.min(group.learner.learned, group.log.first - 1),
      this.#context.limits.fetchBytes,
      (entries) => {
        this.isReading = false;
        // Entries that begin at another instance are no use; the next pump asks again.
        if (entries.length === 0) group.trimmer.giveUp(next);
        else if (entries[0]!.instance === this.next) this.#readBack = entries;
      },
    );
  }
}

function hasOnly({ bytes }: Batch, prefixes: readonly number[]): boolean {
  let isOnly = true;
  try {
    eachCommand(bytes, (command) => isOnly &&= prefixes.includes(command[0] ?? -1));
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    return false;
  }
  return isOnly;
}

function awaitedIn({ batches }: Entry, awaitedBy: AwaitedBy): ReturnType<AwaitedBy>[] {
  return batches.flatMap(({ bytes, count, isMultiGroup }) => {
    const awaited: ReturnType<AwaitedBy>[] = Array.from({ length: count }, () => null);
    // The first command of a multi-group batch is its header.
    const first = isMultiGroup ? 1 : 0;
    try {
      eachCommand(bytes, (command, index) => {
        if (index >= first && index < first + count) awaited[index - first] = awaitedBy(command);
      });
    } catch (error) {
      // The rest of a malformed batch waits for all groups.
      if (!(error instanceof RangeError)) throw error;
    }
    return awaited;
  });
}

/** The last position that the trimmed part of a group's log may have used. */
export function endOfTrimmed({ topology: { order, groups } }: Context, { id, log }: Group): Position {
  const end = endOf(order, id, log.trimmedEnd);
  // The last command may have been multi-group, and then its position has the highest group id.
  return order.merge === "ts" ? { ...end, group: Math.max(id, ...groups.map((group) => group.id)) } : end;
}

/** Whether a command after `delivered` may have been trimmed. */
export function mayHaveMissed(context: Context, group: Group, delivered: Position): boolean {
  return group.log.trimmed > 0 && comparePositions(delivered, endOfTrimmed(context, group)) < 0;
}

/** An instance from which a group's log can be read without missing a command after `after`. */
export function firstInstance(context: Context, group: Group, after: Position): Instance {
  const { order } = context.topology;
  const indexEntry = order.merge === "ts"
    ? group.log.indexedBelow(after.major, "stamp")
    // The whole turn: it may come after the position of a group with a smaller number.
    : group.log.indexedBelow(after.major * order.turn, "slotBase");
  MARK: mark?.(
    "merge: a subscription begins after undecided entries",
    indexEntry > group.learner.learned + 1,
    group.id,
  );
  // Entries that are not decided may still be replaced by others that come earlier in the order.
  return Math.min(indexEntry, group.learner.learned + 1);
}

/** The same for a position near the end of the log: walks back through memory, so that nothing is read. */
export function firstInMemory(context: Context, group: Group, after: Position): Instance {
  const { order } = context.topology;
  const { log, learner } = group;
  for (let instance = learner.learned; instance >= log.first; instance--) {
    const entry = log.get(instance)!;
    if (entry.kind !== "batch") continue;
    if (comparePositions(commandPosition(order, group.id, entry, entry.count - 1), after) <= 0) {
      return instance + 1;
    }
  }
  return firstInstance(context, group, after);
}
