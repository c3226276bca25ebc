/** The entries of one group as of an earlier position: the current entries with all later changes undone. */
import { CarillonError } from "../../../core/errors.ts";
import type { Micros } from "../../../core/ids.ts";
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { Reader } from "../../memory/bytes.ts";
import { readType } from "../../memory/content.ts";
import {
  type Entries,
  entryOfItem,
  type Expiry,
  expiryOf,
  keyAt,
  type KvPage,
  type KvRange,
  noBytes,
} from "./entries.ts";
import { contains, type KeyRange } from "../keys.ts";
import type { Stored } from "./outcome.ts";
import type { OldValue, OldVersions, Replaced } from "./old_versions.ts";

/** An entry as of the position, and the current location of its value. */
interface Found {
  readonly key: string;
  readonly version: Position;
  readonly deadline: Micros | null;
  readonly value: Exclude<OldValue, { kind: "kept" }> | {
    readonly kind: "present";
    readonly address: number;
  };
}

/** Keys examined in one pass, even if fewer entries are requested. */
const stretchKeys = 1_000;

export class HistoricalEntries {
  readonly #at: Position;
  readonly #entries: Entries;
  readonly #oldVersions: OldVersions;

  /** Must be used immediately. `oldVersions` must reach back to `at`. */
  constructor(at: Position, entries: Entries, oldVersions: OldVersions) {
    this.#at = at;
    this.#entries = entries;
    this.#oldVersions = oldVersions;
  }

  get(key: string): Stored | Promise<Stored> | null {
    const [found] = this.#find({ from: key, to: `${key}\0` }, false, 1);
    return found === undefined ? null : this.#read(found);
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
      ? Promise.all(entries).then((entries) => ({ entries, ...page }))
      : { entries: entries as Stored[], ...page };
  }

  /** Each entry of that time is either still current, or was replaced exactly once since. */
  count(range: KeyRange): number {
    const { index } = this.#entries;
    let count = 0;
    index.walk(range.from, range.to, false, () => {
      if (comparePositions(index.version, this.#at) <= 0) count++;
      return true;
    });
    this.#oldVersions.each(this.#at, range, ({ version, value }) => {
      if (value.kind !== "kept" && comparePositions(version, this.#at) <= 0) count++;
    });
    return count;
  }

  /** Returns entries in order. Shrinks `range` if it has more than enough entries, or too many keys to examine. */
  #find(range: Bounds, reverse: boolean, enough: number): readonly Found[] {
    const present = this.#present(range, reverse, enough);
    const replaced = this.#replaced(range, reverse, enough);
    if (replaced.size === 0) return present;
    const { index } = this.#entries;
    const found = present.filter(({ key }) => contains(range, key) && !replaced.has(key));
    for (const { key, version, deadline, value } of replaced.values()) {
      // This version was also written after the position.
      if (comparePositions(version, this.#at) > 0) continue;
      if (value.kind !== "kept") found.push({ key, version, deadline, value });
      else if (index.find(key)) {
        found.push({ key, version, deadline, value: { kind: "present", address: index.address } });
      }
    }
    return found.sort((a, b) => a.key < b.key === reverse ? 1 : -1);
  }

  /** The current entries that already existed at the position. */
  #present(range: Bounds, reverse: boolean, enough: number): Found[] {
    const { index, deadlines } = this.#entries;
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
      found.push({ key, version, deadline: deadlines.of(key), value: { kind: "present", address } });
      return true;
    });
    return found;
  }

  /** For each key, the first version that was replaced after the position. */
  #replaced(range: Bounds, reverse: boolean, enough: number): ReadonlyMap<string, Replaced> {
    const keysMax = Math.max(enough, stretchKeys);
    const replaced = new Map<string, Replaced>();
    this.#oldVersions.each(this.#at, range, (one) => {
      const { key } = one;
      const first = replaced.get(key);
      if (first === undefined) replaced.set(key, one);
      // The value was the same until the next change.
      else if (first.value.kind === "kept") replaced.set(key, { ...one, deadline: first.deadline });
      if (replaced.size < 2 * keysMax) return;
      const keys = [...replaced.keys()].sort();
      if (reverse) keys.reverse();
      end(range, keys[keysMax]!, reverse);
      for (const key of keys.slice(keysMax)) replaced.delete(key);
    });
    return replaced;
  }

  /** The size of key and value. */
  #bytesOf({ key, value }: Found): number {
    switch (value.kind) {
      case "present":
        return this.#entries.files.size(value.address) - keyAt;
      case "copied":
        return key.length + value.end - value.at;
      case "stored":
        return value.file.size(value.item) - keyAt;
    }
  }

  #read(found: Found): Stored | Promise<Stored> {
    const { key, version, deadline, value } = found;
    const expiry = expiryOf(deadline);
    switch (value.kind) {
      case "present":
        return this.#entries.read(key, version, value.address, expiry);
      case "copied": {
        const reader = new Reader().reset(value.bytes, value.at, value.end);
        return { key, version, type: readType(reader), bytes: reader.slice(reader.left), ...expiry };
      }
      case "stored":
        return this.#fetch(value, expiry);
    }
  }

  async #fetch({ file, item, until }: OldValue & { kind: "stored" }, expiry: Expiry): Promise<Stored> {
    try {
      return { ...entryOfItem(await this.#entries.files.storage!.read(file, item)), ...expiry };
    } catch (error) {
      if (error instanceof CarillonError && error.code === "behind") throw compactedError(this.#at, until);
      throw error;
    }
  }
}

/** `oldest`: the earliest position that can still be read. */
export function compactedError(at: Position, oldest: Position): CarillonError {
  const [asked, first] = [formatPosition(at), formatPosition(oldest)];
  return new CarillonError(
    "compacted",
    `Cannot read at position ${asked}: this node retains history from ${first} on; retry at a newer position`,
    { facts: { oldest: first } },
  );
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
