/** The entries of one group as of an earlier position: the current entries with all later changes undone. */
import type { CarillonError } from "../../../core/errors.ts";
import type { Micros } from "../../../core/ids.ts";
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { isAfter } from "../../memory/bytes.ts";
import { contains, type KeyRange } from "../keys.ts";
import { rangeFrom } from "../sorted_ranges.ts";
import { type Entries, expiryOf, keyAt, type KvPage, type KvRange, noBytes, optional } from "./entries.ts";
import type { History } from "./history.ts";
import type { Stored } from "./outcome.ts";
import { keepAliveContent, mayHaveKeepAlives } from "./renewals.ts";
import { hasPrevious, keepAliveKind, type Run } from "./run.ts";

/** An entry as of the position. */
interface Found {
  readonly key: string;
  readonly version: Position;
  readonly deadline: Micros | null;
  /** The address of its item, or the type of an empty value that has none. */
  readonly value: number | string;
}

/** Keys examined in one pass, even if fewer entries are requested. */
const stretchKeys = 1_000;

/** Selects the keys that a group has handed over, and the changes that it made to them before that. */
export interface Former {
  readonly until: Position;
  has(key: string): boolean;
}

export class HistoricalEntries {
  readonly #at: Position;
  readonly #entries: Entries;
  readonly #history: History;
  readonly #former: Former | undefined;

  /** Must be used immediately. `history` must reach back to `at`. With `former`, it has only the entries that were replaced. */
  constructor(at: Position, entries: Entries, history: History, former?: Former) {
    this.#former = former;
    this.#at = at;
    this.#entries = entries;
    this.#history = history;
  }

  get(key: string): Stored | Promise<Stored> | null {
    const [found] = this.#find({ from: key, to: `${key}\0` }, false, 1);
    return found === undefined ? null : this.#read(found);
  }

  /** See `KvMachine.replaced`. */
  replaced(key: string, until: Position): Stored | Promise<Stored> | null | undefined {
    const change = this.#history.changes.find(key, this.#at);
    if (change === null || change.run.isAfter(change.record, until)) return undefined;
    const found = this.#before(key, change.run, change.record);
    return found === null ? null : this.#read(found);
  }

  /** May return a short or empty page, so that one call does not block other work for long. */
  scan(range: KvRange): KvPage | Promise<KvPage> {
    const { reverse, keysOnly, limit } = range;
    const stretch = { from: range.from, to: range.to };
    const found = this.#find(stretch, reverse, limit + 1);
    const entries: (Stored | Promise<Stored>)[] = [];
    for (let bytes = 0; entries.length < Math.min(limit, found.length) && bytes < range.bytes;) {
      const one = found[entries.length]!;
      bytes += keysOnly ? one.key.length : this.#bytesOf(one);
      entries.push(keysOnly ? headOf(one) : this.#read(one));
    }
    // Entries that do not fit are left for the next page.
    if (entries.length < found.length) end(stretch, found[entries.length]!.key, reverse);
    const rest = restOf(range, stretch, reverse);
    const page = { more: rest !== null, rest };
    return entries.some((entry) => entry instanceof Promise)
      ? optional(Promise.all(entries).then((entries) => ({ entries, ...page })))
      : { entries: entries as Stored[], ...page };
  }

  /** Each entry of that time is either still current, or was replaced exactly once since. `ranges` are sorted, and not none. */
  count(ranges: readonly KeyRange[]): number {
    const { index } = this.#entries;
    let count = 0;
    const countPresent = (): boolean => {
      if (comparePositions(index.version, this.#at) <= 0) count++;
      return true;
    };
    if (this.#former === undefined) {
      for (const { from, to } of ranges) index.walk(from, to, false, countPresent);
    }
    const countReplaced = (run: Run, record: number): void => {
      if (!this.#wasCurrent(run, record)) return;
      if (ranges.length === 1 || contains(ranges[rangeFrom(ranges, run.key(record))]!, run.key(record))) {
        count++;
      }
    };
    const bounds = { from: ranges[0]!.from, to: ranges.at(-1)!.to };
    const { changes, renewals } = this.#history;
    changes.each(this.#at, bounds, countReplaced);
    renewals.each(
      this.#at,
      bounds,
      (run, record) => run.kind(record) === keepAliveKind && countReplaced(run, record),
    );
    return count;
  }

  /** Returns entries in order. Shrinks `range` if it has more than enough entries, or too many keys to examine. */
  #find(range: Bounds, reverse: boolean, enough: number): readonly Found[] {
    const present = this.#former === undefined ? this.#present(range, reverse, enough) : [];
    // An entry that has not changed since needs no search.
    const isKnown = present.length === 1 && range.to === `${range.from}\0`;
    const replaced = this.#replaced(range, reverse, enough, isKnown);
    const found = replaced.size === 0
      ? present
      : [...present.filter(({ key }) => contains(range, key)), ...replaced.values()]
        .sort((a, b) => a.key < b.key === reverse ? 1 : -1);
    return found.some(({ deadline }) => deadline !== null) ? this.#beforeRenewals(range, found) : found;
  }

  /** The current entries that already existed at the position. */
  #present(range: Bounds, reverse: boolean, enough: number): Found[] {
    const { index } = this.#entries;
    const seenMax = Math.max(enough, stretchKeys);
    const found: Found[] = [];
    let seen = 0;
    index.walk(range.from, range.to, reverse, () => {
      if (found.length === enough || seen++ === seenMax) {
        end(range, index.key, reverse);
        return false;
      }
      const { key, version, address } = index;
      if (comparePositions(version, this.#at) > 0) return true;
      found.push({ key, version, deadline: index.deadline, value: address });
      return true;
    });
    return found;
  }

  /** The entries of that time that have been replaced since. */
  #replaced(range: Bounds, reverse: boolean, enough: number, isKnown: boolean): ReadonlyMap<string, Found> {
    const replaced = new Map<string, Found>();
    if (isKnown) return replaced;
    const visit = (run: Run, record: number): void => {
      if (!this.#wasCurrent(run, record)) return;
      const key = run.key(record);
      replaced.set(key, this.#before(key, run, record)!);
      if (replaced.size < 2 * enough) return;
      const keys = [...replaced.keys()].sort();
      if (reverse) keys.reverse();
      end(range, keys[enough]!, reverse);
      for (const key of keys.slice(enough)) replaced.delete(key);
    };
    const { changes, renewals } = this.#history;
    changes.each(this.#at, range, visit, reverse);
    if (mayHaveKeepAlives(range)) {
      renewals.each(
        this.#at,
        range,
        (run, record) => run.kind(record) === keepAliveKind && visit(run, record),
      );
    }
    return replaced;
  }

  /** Whether a change after the position has replaced the entry of that time. */
  #wasCurrent(run: Run, record: number): boolean {
    if (!run.has(record, hasPrevious) || isAfter(run.bytes, run.keyEnd(record), this.#at)) return false;
    const former = this.#former;
    return former === undefined || !run.isAfter(record, former.until) && former.has(run.key(record));
  }

  /** The entry that a change has replaced. */
  #before(key: string, run: Run, record: number): Found | null {
    const version = run.previousVersion(record);
    if (version === null) return null;
    const value = run.kind(record) === keepAliveKind
      ? keepAliveContent(run, record).type
      : this.#entries.files.follow(run.previous(record));
    return { key, version, deadline: run.previousDeadline(record), value };
  }

  /** Undoes the extensions of TTLs since the position. */
  #beforeRenewals(range: KeyRange, found: readonly Found[]): readonly Found[] {
    const deadlines = new Map<string, Micros | null>();
    this.#history.renewals.each(this.#at, range, (run, record) => {
      const key = run.key(record);
      if (!deadlines.has(key) && this.#wasCurrent(run, record)) {
        deadlines.set(key, run.previousDeadline(record));
      }
    });
    return found.map((one) => ({ ...one, deadline: deadlines.get(one.key) ?? one.deadline }));
  }

  /** The size of key and value. */
  #bytesOf({ key, value }: Found): number {
    return typeof value === "string" ? key.length + 1 : this.#entries.files.size(value) - keyAt;
  }

  #read({ key, version, deadline, value }: Found): Stored | Promise<Stored> {
    if (typeof value === "string") return { key, version, type: value, bytes: noBytes };
    const read = this.#entries.read(key, version, value, expiryOf(deadline));
    if (!(read instanceof Promise)) return read;
    return optional(read.catch((error) => {
      // The item was damaged, or was evicted and removed during the read.
      const oldest = this.#history.retainedAfter({ from: key, to: `${key}\0` });
      throw comparePositions(oldest, this.#at) > 0 ? compactedError(this.#at, oldest) : error;
    }));
  }
}

/** `oldest`: the earliest position that can still be read. */
/** `hasMoved`: the keys arrived from another group at `oldest`. */
export function compactedError(at: Position, oldest: Position, hasMoved = false): CarillonError {
  const [asked, first] = [formatPosition(at), formatPosition(oldest)];
  const why = hasMoved
    ? `keys moved to another group at ${first}`
    : `this node retains history from ${first} on`;
  return errorFrom("compacted", {
    ...hasMoved && { kind: "history-ended" },
    action: `read at position ${asked}`,
    text: why,
    remark: "; retry at a newer position",
  }, { facts: { oldest: first } });
}

export function erasedError(at: Position, oldest: Position): CarillonError {
  const [asked, first] = [formatPosition(at), formatPosition(oldest)];
  const why = `values of these keys up to ${first} were purged, or erased after a move`;
  return errorFrom("compacted", {
    kind: "history-ended",
    action: `read at position ${asked}`,
    text: why,
    remark: "; retry at a newer position",
  }, {
    facts: { oldest: first },
  });
}

/** A range that may still shrink. */
type Bounds = { -readonly [name in keyof KeyRange]: KeyRange[name] };

/** Leaves out `key` and what comes after it. */
function end(range: Bounds, key: string, reverse: boolean): void {
  if (reverse) range.from = `${key}\0`;
  else range.to = key;
}

/** The rest of a range after its leading `part`; null if nothing remains. */
function restOf(range: KeyRange, part: KeyRange, reverse: boolean): KeyRange | null {
  if (reverse) return part.from === range.from ? null : { from: range.from, to: part.from };
  return part.to === range.to ? null : { from: part.to!, to: range.to };
}

function headOf({ key, version, deadline }: Found): Stored {
  return { key, version, type: "", bytes: noBytes, ...expiryOf(deadline) };
}
