/**
 * One group's keys in a backup. Most are read from a snapshot of the data files. Keys that parked commands
 * write are captured again after each of those commands executes; see parked.ts.
 */
import { entryOfItem } from "../machines/kv/entries.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { RangeSet } from "../machines/sorted_ranges.ts";
import type { FilesView } from "../machines/store/view.ts";
import { type MovingEntries, movingIn, sampledKeys, sizeIn } from "./copies.ts";

/** A view of the data files without the records of logs. */
export type KeyFiles = Pick<FilesView, "all" | "close">;

export interface Size {
  readonly entries: number;
  readonly bytes: number;
}

/** A key range that each parked command writes either entirely or not at all. */
interface Segment extends KeyRange {
  /** Its size in the first snapshot. */
  readonly before: Size;
  size: Size;
  /** Where its entries come from: a snapshot, or a direct read. */
  source: Snapshot | Promise<readonly Stored[]>;
}

/** Changes of one command up to this size are read immediately. Larger ones pin the data files instead. */
const readBytesMax = 1 << 20;

/** A point-in-time view of all entries of a machine. */
class Snapshot {
  readonly #files: KeyFiles;
  readonly #deadlines: ReturnType<KvMachine["deadlines"]["view"]> | null;

  constructor({ deadlines }: KvMachine, files: KeyFiles) {
    this.#files = files;
    this.#deadlines = deadlines.size === 0 ? null : deadlines.view();
  }

  async *entries(isWanted: (key: string) => boolean): AsyncGenerator<readonly Stored[]> {
    for await (const items of this.#files.all()) {
      yield items.map(entryOfItem).filter(({ key }) => isWanted(key)).map((entry) => {
        const deadline = this.#deadlines?.of(entry.key) ?? null;
        return deadline === null ? entry : { ...entry, deadline };
      });
    }
  }

  close(): void {
    this.#files.close();
    this.#deadlines?.close();
  }
}

export class KeysView {
  readonly moving: readonly MovingEntries[];
  /** See `unassignedIn`. */
  readonly unassigned: readonly MovingEntries[];
  readonly #machine: KvMachine;
  readonly #filesNow: () => KeyFiles;
  readonly #size: Size;
  /** The first snapshot, and the later ones that some segment still needs. */
  #snapshots: readonly Snapshot[];
  /** Sorted, and disjoint. */
  readonly #segments: readonly Segment[];

  /** `written`: the ranges that the parked commands write. */
  constructor(
    machine: KvMachine,
    filesNow: () => KeyFiles,
    written: readonly KeyRange[],
    unassigned: readonly MovingEntries[],
  ) {
    this.unassigned = unassigned;
    this.#machine = machine;
    this.#filesNow = filesNow;
    this.#size = machine.stats();
    this.moving = movingIn(machine);
    const source = new Snapshot(machine, filesNow());
    this.#snapshots = [source];
    // A segment must not partly overlap copies, which are not counted.
    this.#segments = split(written, [...this.moving, ...unassigned]).map((range) => {
      const size = sizeIn(machine, range);
      return { ...range, before: size, size, source };
    });
  }

  /** Captures the current state of these keys. Each range must be one of `written`. */
  update(ranges: readonly KeyRange[]): void {
    const machine = this.#machine;
    const segments = [...new Set(ranges.flatMap((range) => this.#within(range)))];
    for (const segment of segments) segment.size = sizeIn(machine, segment);
    const isLarge = segments.reduce((sum, { size }) => sum + size.bytes, 0) > readBytesMax ||
      segments.some(({ size }) => size.entries > sampledKeys);
    const snapshot = isLarge ? new Snapshot(machine, this.#filesNow()) : null;
    for (const segment of segments) segment.source = snapshot ?? read(machine, segment);
    if (snapshot === null && this.#snapshots.length === 1) return;
    const [first, ...later] = [...this.#snapshots, ...snapshot === null ? [] : [snapshot]];
    const used = new Set(this.#segments.map(({ source }) => source));
    for (const one of later) if (!used.has(one)) one.close();
    this.#snapshots = [first!, ...later.filter((one) => used.has(one))];
  }

  /** `copies`: the ranges of `moving` and `unassigned` to omit, here and in `entries`. */
  size(copies: readonly MovingEntries[]): Size {
    const omitted = new RangeSet(copies);
    const own = this.#segments.filter(({ from }) => !omitted.has(from));
    const total = (what: keyof Size): number =>
      this.#size[what] - copies.reduce((sum, copy) => sum + copy[what], 0) +
      own.reduce((sum, { size, before }) => sum + size[what] - before[what], 0);
    return { entries: total("entries"), bytes: total("bytes") };
  }

  async *entries(copies: readonly MovingEntries[]): AsyncGenerator<readonly Stored[]> {
    const omitted = new RangeSet(copies);
    const isOwn = (key: string): boolean => !omitted.has(key);
    const [first] = this.#snapshots;
    for (const snapshot of this.#snapshots) {
      yield* snapshot.entries((key) => isOwn(key) && (this.#segmentOf(key)?.source ?? first) === snapshot);
    }
    for (const { from, source } of this.#segments) {
      if (source instanceof Promise && isOwn(from)) yield await source;
    }
  }

  close(): void {
    for (const snapshot of this.#snapshots) snapshot.close();
  }

  #within({ from, to }: KeyRange): readonly Segment[] {
    const found: Segment[] = [];
    for (let at = this.#indexOf(from); at < this.#segments.length; at++) {
      const segment = this.#segments[at]!;
      if (to !== null && segment.from >= to) break;
      found.push(segment);
    }
    return found;
  }

  #segmentOf(key: string): Segment | undefined {
    const segment = this.#segments[this.#indexOf(key)];
    return segment !== undefined && segment.from <= key ? segment : undefined;
  }

  /** The index of the first segment that ends after the key. */
  #indexOf(key: string): number {
    let [low, high] = [0, this.#segments.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { to } = this.#segments[middle]!;
      if (to !== null && to <= key) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function read(machine: KvMachine, { from, to }: KeyRange): Promise<readonly Stored[]> {
  const range = { from, to, reverse: false, keysOnly: false, limit: Infinity, bytes: Infinity };
  const entries = Promise.resolve(machine.scan(range)).then(({ entries }) => entries);
  // The error surfaces when the backup is read, which may never happen.
  entries.catch(() => {});
  return entries;
}

/** Splits `ranges` into disjoint pieces at every bound of `ranges` and `others`. */
function split(ranges: readonly KeyRange[], others: readonly KeyRange[]): readonly KeyRange[] {
  /** For each bound, the number of `ranges` that start there minus the number that end there. */
  const bounds = new Map<string, number>();
  const add = ({ from, to }: KeyRange, count: number): void => {
    if (to !== null && to <= from) return;
    bounds.set(from, (bounds.get(from) ?? 0) + count);
    if (to !== null) bounds.set(to, (bounds.get(to) ?? 0) - count);
  };
  for (const range of ranges) add(range, 1);
  for (const range of others) add(range, 0);
  const sorted = [...bounds.keys()].sort();
  let depth = 0;
  return sorted.flatMap((from, index) =>
    (depth += bounds.get(from)!) > 0 ? [{ from, to: sorted[index + 1] ?? null }] : []
  );
}
