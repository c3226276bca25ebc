/**
 * Deduplicates batches in one group's log: only the first occurrence has an effect. A batch may be
 * decided twice because proposers retry, and because a new coordinator cannot know everything that
 * the old one logged. The result depends only on the decided log, so it is the same on every node.
 */
import type { Entry } from "../entry.ts";
import type { Repetition, SeenBatches } from "../snapshot_metadata.ts";
import { type Instance, type Origin, originNode } from "../ids.ts";
import { missed } from "../multi_group.ts";
import { Copies, isRowOfCopies } from "./legacy/copies.ts";

/** Number of most recently seen proposer incarnations whose repeats have no effect. All releases must agree on it. */
const originsMax = 1_024;
/**
 * Number of evicted incarnations that are kept for each node. Only the running one resends, but a batch that a predecessor
 * left in flight may be decided after its own.
 *
 * They only keep a coordinator from proposing a batch again. If replicas skipped such batches too, a stored log would
 * replay differently.
 */
const evictedPerNode = 4;
/**
 * Number of batches tracked after a gap in the sequence. It is twice what a proposer can have in
 * flight, so an older gap will never be filled.
 */
const aheadMax = 131_072;

class Seen {
  /** Every sequence up to here has occurred. */
  upTo: number;
  /** Sequences that have occurred after a gap. */
  readonly ahead: Set<number>;

  constructor(upTo = 0, ahead: Iterable<number> = []) {
    this.upTo = upTo;
    this.ahead = new Set(ahead);
  }

  has(sequence: number): boolean {
    return sequence <= this.upTo || this.ahead.has(sequence);
  }

  add(sequence: number): void {
    if (sequence !== this.upTo + 1) {
      this.ahead.add(sequence);
      if (this.ahead.size <= aheadMax) return;
      this.upTo = this.#smallestAhead() - 1;
    } else this.upTo = sequence;
    while (this.ahead.delete(this.upTo + 1)) this.upTo++;
  }

  /** The state before these sequences occurred for the first time. */
  without(sequences: ReadonlySet<number>): Seen {
    let upTo = this.upTo;
    for (const sequence of sequences) upTo = Math.min(upTo, sequence - 1);
    const before = new Seen(upTo, this.ahead);
    for (let sequence = upTo + 1; sequence <= this.upTo; sequence++) before.ahead.add(sequence);
    for (const sequence of sequences) before.ahead.delete(sequence);
    return before;
  }

  #smallestAhead(): number {
    let smallest = Infinity;
    for (const sequence of this.ahead) smallest = Math.min(smallest, sequence);
    return smallest;
  }
}

export class RepeatedBatches {
  /** Stored in the same way as evicted incarnations. */
  copies: Copies = new Copies();
  /** By origin, most recently seen last. */
  #seen = new Map<Origin, Seen>();
  #newest: Origin = 0;
  /**
   * In the order of eviction. A node that was cut off may still resend, however many incarnations others have had. This keeps
   * a coordinator from proposing such a batch. It never marks a decided one as repeated, since replays must not change.
   */
  #evicted = new Map<Origin, Seen>();
  /** Repeated batches by instance, ascending. They are rare, so all those after the trim point are kept. */
  #repeated = new Map<Instance, ReadonlySet<number>>();

  /** Applies the next decided entry. */
  learn(entry: Entry): void {
    let repeated: Set<number> | null = null;
    for (let index = 0; index < entry.batches.length; index++) {
      const { origin, sequence } = entry.batches[index]!;
      const seen = this.#touch(origin);
      if (seen.has(sequence)) (repeated ??= new Set()).add(index);
      else seen.add(sequence);
      const evicted = this.#evicted.get(origin);
      if (evicted?.has(sequence) === false) evicted.add(sequence);
    }
    if (repeated) this.#repeated.set(entry.instance, repeated);
  }

  has(origin: Origin, sequence: number): boolean {
    return (this.#evicted.get(origin) ?? this.#seen.get(origin))?.has(sequence) ?? false;
  }

  /** Indices of the batches in this entry that have no effect; null if all have. */
  at(instance: Instance): ReadonlySet<number> | null {
    return this.#repeated.get(instance) ?? null;
  }

  /**
   * Marks the entry's multi-group commands as having missed their timestamp, so they have no
   * effect.
   */
  cancel(instance: Instance): void {
    if (!this.#repeated.has(instance)) this.#repeated.set(instance, new Set([missed]));
  }

  /** Entries after `above` and up to `upTo` whose multi-group commands have no effect. */
  cancelled(above: Instance, upTo: Instance): Instance[] {
    const found: Instance[] = [];
    for (let instance = above + 1; instance <= upTo; instance++) {
      if (this.#repeated.get(instance)?.has(missed)) found.push(instance);
    }
    return found;
  }

  get repeated(): Repetition[] {
    return [...this.#repeated].map(([instance, batches]) => ({ instance, batches: [...batches] }));
  }

  /** Discards the marks of entries up to here. */
  trim(upTo: Instance): void {
    for (const instance of this.#repeated.keys()) if (instance <= upTo) this.#repeated.delete(instance);
  }

  /** What had occurred before `entries`, which are the newest that were learned. */
  before(entries: readonly Entry[]): SeenBatches[] {
    const fresh = new Map<Origin, Set<number>>();
    for (const { instance, kind, batches } of entries) {
      if (kind !== "batch") continue;
      const repeated = this.at(instance);
      batches.forEach(({ origin, sequence }, index) => {
        if (repeated?.has(index)) return;
        const sequences = fresh.get(origin);
        if (sequences) sequences.add(sequence);
        else fresh.set(origin, new Set([sequence]));
      });
    }
    const rowsOf = (table: ReadonlyMap<Origin, Seen>): SeenBatches[] =>
      Array.from(table, ([origin, seen]) => {
        const { upTo, ahead } = fresh.has(origin) ? seen.without(fresh.get(origin)!) : seen;
        return { origin, upTo, ahead: [...ahead].sort((a, b) => a - b) };
      }).filter(({ upTo, ahead }) => upTo > 0 || ahead.length > 0);
    const rows = rowsOf(this.#seen);
    const evicted = [...this.copies.rowsBefore(entries[0]?.instance ?? Infinity), ...rowsOf(this.#evicted)];
    if (evicted.length === 0) return rows;
    const first = rows[0] ??= { origin: this.#newest, upTo: 0, ahead: [] };
    // In the stored format, the last of several rows with one origin counts. So evicted incarnations precede the first row under its
    // origin, with their own in front of `ahead`.
    const hidden = evicted.map(({ origin, upTo, ahead }) => ({
      origin: first.origin,
      upTo,
      ahead: [origin, ...ahead],
    }));
    return [...hidden, ...rows];
  }

  restore(seen: readonly SeenBatches[], repeated: readonly Repetition[]): void {
    const hidden = seen.filter(({ origin }, index) => origin === seen[index + 1]?.origin)
      .map(({ upTo, ahead }) => ({ origin: ahead[0]!, upTo, ahead: ahead.slice(1) }));
    const evicted = hidden.filter((row) => !isRowOfCopies(row));
    this.copies = new Copies(hidden);
    this.#evicted = new Map(evicted.map(({ origin, upTo, ahead }) => [origin, new Seen(upTo, ahead)]));
    this.#seen = new Map(seen.map(({ origin, upTo, ahead }) => [origin, new Seen(upTo, ahead)]));
    this.#newest = seen.at(-1)?.origin ?? 0;
    this.#repeated = new Map(repeated.map(({ instance, batches }) => [instance, new Set(batches)]));
  }

  #touch(origin: Origin): Seen {
    let seen = this.#seen.get(origin);
    if (seen && origin === this.#newest) return seen;
    this.#newest = origin;
    this.#seen.delete(origin);
    this.#seen.set(origin, seen ??= new Seen());
    if (this.#seen.size > originsMax) this.#evict(this.#seen.keys().next().value!);
    return seen;
  }

  #evict(origin: Origin): void {
    const seen = this.#evicted.get(origin) ?? this.#seen.get(origin)!;
    this.#seen.delete(origin);
    this.#evicted.delete(origin);
    this.#evicted.set(origin, seen);
    const ofNode = [...this.#evicted.keys()].filter((other) => originNode(other) === originNode(origin));
    if (ofNode.length > evictedPerNode) this.#evicted.delete(ofNode[0]!);
  }
}
