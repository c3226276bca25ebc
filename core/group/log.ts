/**
 * One node's log of one group. It has no gaps, it is a prefix of the log of one ballot, and its decided
 * prefix never changes. A bounded suffix stays in memory; older entries are on disk.
 */
import { assert, fail } from "../assert.ts";
import type { Volume } from "../context.ts";
import { type Entry, entryBytes } from "../entry.ts";
import type { SnapshotMetadata, SparseIndexEntry } from "../snapshot_metadata.ts";
import type { Ballot, Instance, Stamp } from "../ids.ts";
import { defaultLimits, type Limits } from "../limits.ts";
import { Rosters } from "../roster.ts";

/**
 * An index entry with the bytes of all earlier entries since process start: of this log, and of all
 * logs that share its journal.
 */
interface SizedIndexEntry extends SparseIndexEntry {
  readonly bytes: number;
  readonly volume: number;
}

/** The state of the log up to an entry. */
export interface Summary {
  readonly ballot: Ballot;
  readonly stamp: Stamp;
  readonly slots: number;
}

export class Log {
  /** The ballot whose log this is a prefix of; 0 if it is only a decided prefix (see `learn`). */
  ballot: Ballot = 0;
  /** Entries up to here were decided when the ballot began. */
  base: Instance = 0;
  /** The instance of the ballot's `start` entry. */
  start: Instance = 0;
  /** Invariant: decided ≤ last, and it never goes back. */
  decided: Instance = 0;
  readonly rosters = new Rosters();

  #entries: Entry[] = [];
  /** The instance of `#entries[0]`. */
  #first: Instance = 1;
  #bytes = 0;
  /** The summary up to the newest evicted entry. */
  #evicted: Summary = { ballot: 0, stamp: 0, slots: 0 };
  /**
   * Entries up to here have been trimmed, in memory and in the journal. Invariant: trimmed <
   * first, trimmed ≤ decided.
   */
  #trimmed: Instance = 0;
  /** Upper bounds on the timestamps and slots of the trimmed entries. */
  #trimmedEnd: Pick<Summary, "stamp" | "slots"> = { stamp: 0, slots: 0 };
  /**
   * One instance in `#indexEvery` is indexed, and so is the first one after `#indexBytes` of all
   * groups together. So is the first untrimmed one, from which a restart learns `#trimmedEnd`.
   */
  readonly #indexEvery: number;
  readonly #indexBytes: number;
  #sparseIndex: SizedIndexEntry[] = [];
  readonly #volume: Volume;
  #bytesEver = 0;
  /** The first `epoch` entry that is not decided; Infinity if there is none. */
  #epochAt: Instance = Infinity;

  constructor(
    sparseIndexEvery: number = defaultLimits.sparseIndexEvery,
    sparseIndexBytes: number = defaultLimits.sparseIndexBytes,
    volume: Volume = { bytes: 0 },
  ) {
    this.#indexEvery = sparseIndexEvery;
    this.#indexBytes = sparseIndexBytes;
    this.#volume = volume;
  }

  get last(): Instance {
    return this.#first + this.#entries.length - 1;
  }

  /** Votes count up to here: nothing is decided after an `epoch` entry (see core/epoch.ts). */
  get votable(): Instance {
    return Math.min(this.last, this.#epochAt);
  }

  /** Whether an `epoch` entry waits to be decided, after which nothing more can be. */
  get isClosed(): boolean {
    return this.#epochAt !== Infinity;
  }

  /** The oldest instance that is still in memory. */
  get first(): Instance {
    return this.#first;
  }

  get suffix(): readonly Entry[] {
    return this.#entries;
  }

  /** The largest timestamp used in the log. */
  get topStamp(): Stamp {
    const top = this.#entries.at(-1);
    return top ? top.stamp + top.count - 1 : this.#evicted.stamp;
  }

  get trimmed(): Instance {
    return this.#trimmed;
  }

  /** The largest timestamp, and the number of slots, that the trimmed entries may have used. */
  get trimmedEnd(): Pick<Summary, "stamp" | "slots"> {
    return this.#trimmedEnd;
  }

  get sparseIndex(): readonly SparseIndexEntry[] {
    return this.#sparseIndex;
  }

  /** Number of slots that all entries of the log fill. */
  get slots(): number {
    const top = this.#entries.at(-1);
    return top ? top.slotBase + top.slots : this.#evicted.slots;
  }

  /** Undefined if the entry is not in memory. */
  get(instance: Instance): Entry | undefined {
    return this.#entries[instance - this.#first];
  }

  /**
   * The ballot in which an entry was first proposed, which identifies its content. Undefined for
   * evicted entries, except the newest.
   */
  ballotAt(instance: Instance): Ballot | undefined {
    return this.summary(instance)?.ballot;
  }

  /** The state of the log up to an instance. Undefined for evicted entries, except the newest. */
  summary(instance: Instance): Summary | undefined {
    const entry = this.get(instance);
    return entry ? summarize(entry) : instance === this.#first - 1 ? this.#evicted : undefined;
  }

  /**
   * Whether these entries may directly follow `above` (I3, I7). Always true for entries from a
   * correct peer.
   */
  fits(above: Instance, entries: readonly Entry[]): boolean {
    let { stamp, slots } = this.summary(above) ?? this.#evicted;
    for (const entry of entries) {
      if (entry.slotBase !== slots || entry.stamp <= stamp) return false;
      stamp = entry.stamp + entry.count - 1;
      slots = entry.slotBase + entry.slots;
    }
    return true;
  }

  append(entry: Entry): void {
    if (entry.instance !== this.last + 1) {
      fail(`Cannot append ${entry.instance}: the log ends at ${this.last}`);
    }
    if (!(entry.stamp > this.topStamp)) {
      fail(`Cannot append ${entry.instance}: its stamp ${entry.stamp} is not above ${this.topStamp} (I3)`);
    }
    if (entry.slotBase !== this.slots) {
      fail(`Cannot append ${entry.instance}: slots begin at ${entry.slotBase}, not ${this.slots} (I7)`);
    }
    this.#entries.push(entry);
    this.rosters.append(entry);
    if (entry.kind === "epoch") this.#epochAt = Math.min(this.#epochAt, entry.instance);
    if (this.#isIndexed(entry.instance)) {
      const { instance, stamp, slotBase } = entry;
      this.#sparseIndex.push({
        instance,
        stamp,
        slotBase,
        bytes: this.#bytesEver,
        volume: this.#volume.bytes,
      });
    }
    const bytes = entryBytes(entry);
    this.#bytes += bytes;
    this.#bytesEver += bytes;
    this.#volume.bytes += bytes;
  }

  /**
   * Counting instances is not enough: if entries are large, or rare among those of other groups,
   * much of the journal would be kept until the next index entry.
   */
  #isIndexed(instance: Instance): boolean {
    return instance % this.#indexEvery === 1 || instance === this.#trimmed + 1 ||
      this.#volume.bytes - (this.#sparseIndex.at(-1)?.volume ?? 0) >= this.#indexBytes;
  }

  /** Drops all entries after `above`, which must not be before the end of the decided prefix. */
  truncate(above: Instance): void {
    assert(above >= this.decided, `Cannot drop what is above ${above}: ${this.decided} is decided (I4)`);
    while (this.last > above) this.#bytes -= entryBytes(this.#entries.pop()!);
    while ((this.#sparseIndex.at(-1)?.instance ?? 0) > above) this.#sparseIndex.pop();
    this.rosters.truncate(above);
    if (this.#epochAt > above) this.#epochAt = Infinity;
  }

  /** Ends the ballot together with its epoch, leaving only a decided prefix. */
  endBallot(): void {
    this.truncate(this.decided);
    this.ballot = 0;
    this.base = 0;
    this.start = 0;
  }

  /**
   * Becomes a prefix of the log of `ballot` in one change: drops all entries after
   * `above`, and appends these.
   */
  install(ballot: Ballot, base: Instance, start: Instance, above: Instance, entries: readonly Entry[]): void {
    this.truncate(above);
    for (const entry of entries) this.append(entry);
    this.ballot = ballot;
    this.base = base;
    this.start = start;
  }

  /**
   * Adopts decided entries from a peer. If some belong to another ballot, the log becomes only a
   * decided prefix, and the node votes again once a ballot is installed.
   */
  learn(above: Instance, entries: readonly Entry[]): void {
    const foreign = above < this.last || entries.some((entry) => entry.ballot !== this.ballot);
    this.truncate(above);
    for (const entry of entries) this.append(entry);
    if (foreign) {
      this.ballot = 0;
      this.base = 0;
      this.start = 0;
    }
    this.decide(this.last);
  }

  decide(upTo: Instance): void {
    assert(upTo <= this.last, `Cannot decide ${upTo}: the log ends at ${this.last} (I4)`);
    if (upTo <= this.decided) return;
    this.decided = upTo;
    if (upTo < this.#epochAt) return;
    const next = this.#entries.find(({ kind, instance }) => kind === "epoch" && instance > upTo);
    this.#epochAt = next?.instance ?? Infinity;
  }

  /**
   * Removes the oldest entries from memory until the rest is within the bounds, but no entry after
   * `keepAbove`. This moves all entries that stay, so it waits until a bound is exceeded by a quarter.
   */
  evict(keepAbove: Instance, bytesMax: number, entriesMax: number): void {
    if (this.#bytes <= bytesMax * 1.25 && this.#entries.length <= entriesMax * 1.25) return;
    let count = 0;
    const large = (): boolean => this.#bytes > bytesMax || this.#entries.length - count > entriesMax;
    while (large() && this.#first + count <= keepAbove && count < this.#entries.length) {
      const entry = this.#entries[count++]!;
      this.#bytes -= entryBytes(entry);
    }
    if (count === 0) return;
    this.#evicted = this.summary(this.#first + count - 1)!;
    this.#entries = this.#entries.slice(count);
    this.#first += count;
    this.rosters.evict(this.#first - 1);
  }

  /**
   * Bytes of the entries after an instance that were appended since process start. Entries up to
   * the next indexed instance may be missing from the sum.
   */
  bytesAbove(instance: Instance): number {
    const next = this.#sparseIndex.find((indexEntry) => indexEntry.instance > instance);
    return next === undefined ? 0 : this.#bytesEver - next.bytes;
  }

  /** Where to start reading to find the first entry that extends beyond this timestamp or slot. */
  indexedBelow(value: number, by: "stamp" | "slotBase"): Instance {
    let low = 0;
    let high = this.#sparseIndex.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#sparseIndex[middle]![by] <= value) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? this.#trimmed + 1 : this.#sparseIndex[low - 1]!.instance;
  }

  /** A lower bound on the timestamps and slots used before an evicted instance. It is zero for a trimmed one. */
  indexedSummary(instance: Instance): Pick<Summary, "stamp" | "slots"> {
    const indexEntry = this.#sparseIndex.findLast((one) => one.instance <= instance);
    return indexEntry ? { stamp: indexEntry.stamp - 1, slots: indexEntry.slotBase } : { stamp: 0, slots: 0 };
  }

  /**
   * Resets the log to begin after the snapshot metadata: everything up to there is decided and no
   * longer in memory, and nothing follows yet.
   */
  resetTo(
    { instance, ballot, stamp, slots, roster }: SnapshotMetadata,
    sparseIndex: readonly SparseIndexEntry[],
  ): void {
    this.ballot = 0;
    this.base = 0;
    this.start = 0;
    this.decided = instance;
    this.#entries = [];
    this.#first = instance + 1;
    this.#bytes = 0;
    this.#evicted = { ballot, stamp, slots };
    this.#sparseIndex = sparseIndex.map((indexEntry) => ({ ...indexEntry, bytes: 0, volume: 0 }));
    this.#epochAt = Infinity;
    this.#trimmed = 0;
    this.rosters.resetTo(roster);
  }

  /** The journal has no entries up to here. */
  restoreTrimmed(upTo: Instance): void {
    this.#trimmed = Math.max(this.#trimmed, Math.min(upTo, this.#first - 1));
    this.#trimIndex();
    const next = this.#sparseIndex[0];
    const known = next !== undefined && next.instance < this.#first;
    this.#trimmedEnd = known ? { stamp: next.stamp - 1, slots: next.slotBase } : this.#evicted;
  }

  /**
   * Trims entries up to `upTo`, except the newest, which are retained. It trims only to an instance
   * that is indexed or in memory, so that the log's first position is known. Entries up to `idle` may
   * be evicted for this. Returns whether anything was trimmed.
   */
  trim(
    upTo: Instance,
    idle: Instance,
    { retainBytes, retainEntries }: Pick<Limits, "retainBytes" | "retainEntries">,
  ): boolean {
    const end = Math.min(upTo, Math.max(idle, this.#first - 1));
    // The journal is shared, so each entry that a quiet group retains can pin a whole segment.
    const expiredVolume = this.#volume.bytes - 4 * retainBytes;
    let kept: SizedIndexEntry | null = null;
    for (const indexEntry of this.#sparseIndex) {
      if (indexEntry.instance > end + 1) break;
      const few = this.#bytesEver - indexEntry.bytes < retainBytes &&
        this.last - indexEntry.instance < retainEntries;
      if (few && (kept?.volume ?? 0) > expiredVolume) break;
      kept = indexEntry;
    }
    // The entries that follow an indexed one are as old as it is, give or take `#indexBytes`.
    const isExact = (kept?.volume ?? 0) <= expiredVolume && end >= this.#first - 1;
    const trimmed = isExact ? end : (kept?.instance ?? 1) - 1;
    if (trimmed <= this.#trimmed) return false;
    this.evict(trimmed, -1, 0);
    this.#trimmed = trimmed;
    this.#trimmedEnd = isExact ? this.#evicted : { stamp: kept!.stamp - 1, slots: kept!.slotBase };
    this.#trimIndex();
    const next = this.get(trimmed + 1);
    if (next !== undefined && this.#sparseIndex[0]?.instance !== next.instance) {
      const { instance, stamp, slotBase } = next;
      const bytes = this.#bytesEver - this.#bytes;
      this.#sparseIndex.unshift({ instance, stamp, slotBase, bytes, volume: kept?.volume ?? 0 });
    }
    return true;
  }

  #trimIndex(): void {
    const kept = this.#sparseIndex.findIndex(({ instance }) => instance > this.#trimmed);
    this.#sparseIndex.splice(0, kept < 0 ? this.#sparseIndex.length : kept);
  }
}

function summarize({ ballot, stamp, count, slotBase, slots }: Entry): Summary {
  return { ballot, stamp: stamp + count - 1, slots: slotBase + slots };
}
