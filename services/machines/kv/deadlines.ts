/**
 * The deadlines of entries with a TTL. A deadline is the timestamp of the command that set it plus the TTL. In memory, it is part
 * of the key's entry in the index. In the data files, it is an item of its own, so that a renewal need not read or write the value.
 *
 *   item: head length u16 · tag u8 · deadline u53 · key
 */
import { assert } from "../../../core/assert.ts";
import type { Micros } from "../../../core/ids.ts";
import { type Position, start } from "../../../core/position.ts";
import { binaryBytes, type Reader, writeU53 } from "../../memory/bytes.ts";
import { copyPart } from "../../memory/copy.ts";
import type { KeyRange } from "../keys.ts";
import type { DataFiles } from "../store/data_files.ts";
import { KeyIndex } from "../store/key_index.ts";
import { deadlinesTag } from "../store/metadata.ts";
import { ttlBytes } from "./command.ts";

/** A key with its deadline. */
export type Deadline = readonly [key: string, at: Micros];

/** What a deadline adds to `heldBytes`: its fields in the index, and its item's end and checksum. */
export const deadlineIndexBytes = 28;

/** Methods that take a key look it up in the index, which changes the entry found. */
export class Deadlines {
  /** Called when a deadline may be earlier than the last result of `firstExcept`. */
  onFirst: () => void = () => {};
  onSet: (key: string) => void = () => {};
  readonly #index: KeyIndex;
  readonly #files: DataFiles;
  readonly #views = new Set<KeyIndex>();
  /** A deadline from here on is no reason to call `onFirst`. */
  #reported: Micros = Infinity;
  /** The range around a key that a move keeps from expiring. */
  #suspendedAround: (key: string) => KeyRange | null = () => null;

  constructor(index: KeyIndex, files: DataFiles) {
    this.#index = index;
    this.#files = files;
  }

  get size(): number {
    return this.#index.expiring;
  }

  get heldBytes(): number {
    return this.size * deadlineIndexBytes;
  }

  /** The earliest deadline among the keys that are neither suspended nor held. */
  firstExcept(isHeld: (key: string) => boolean): Micros | null {
    const first = this.#earliest(Number.MAX_SAFE_INTEGER, 1, isHeld)[0]?.[1] ?? null;
    this.#reported = first ?? Infinity;
    return first;
  }

  /** Up to `limit` such keys that have expired at `now`, by deadline and then by key. All replicas must agree on that order. */
  due(now: Micros, limit: number, isHeld: (key: string) => boolean = () => false): readonly string[] {
    return this.#earliest(now, limit, isHeld).map(([key]) => key);
  }

  #earliest(until: Micros, limit: number, isHeld: (key: string) => boolean): readonly Deadline[] {
    const found: Deadline[] = [];
    if (this.size === 0) return found;
    for (const order = this.#index.byDeadline(); order.deadline <= until && found.length < limit;) {
      const { deadline } = order;
      const key = order.take();
      const suspended = this.#suspendedAround(key);
      if (suspended !== null) order.skip(suspended.from, suspended.to);
      else if (!isHeld(key)) found.push([key, deadline]);
    }
    return found;
  }

  /** Call it again whenever the suspended keys change. */
  suspend(around: (key: string) => KeyRange | null): void {
    this.#suspendedAround = around;
    this.#reported = Infinity;
    this.onFirst();
  }

  /** Null for a key without a TTL. */
  of(key: string): Micros | null {
    return this.size > 0 && this.#index.find(key) ? this.#index.deadline : null;
  }

  /** The first key of a range that has a TTL. */
  firstKey(from: string, to: string | null): string | null {
    let first: string | null = null;
    this.#index.walkExpiring(from, to, (key) => {
      first = key;
      return false;
    });
    return first;
  }

  set(key: string, at: Micros): void {
    const exists = this.#index.find(key);
    assert(exists, "Cannot set a deadline: its key has no entry");
    this.onSet(key);
    this.setFound(at, binaryBytes(key), 0, key.length);
  }

  /** Like `set`, for the entry that the index has found, whose key is in the `length` bytes at `from`. Does not call `onSet`. */
  setFound(at: Micros, key: Uint8Array, from: number, length: number): void {
    this.#release();
    this.#index.setDeadline(at, this.store(at, key, from, length));
    if (at >= this.#reported) return;
    if (this.#suspendedAround(this.#index.key) !== null) return;
    this.#reported = at;
    this.onFirst();
  }

  /** Removes the deadline of the entry that the index has found, if it has one. */
  deleteFound(): void {
    if (this.#index.deadline === null) return;
    this.#release();
    this.#index.clearDeadline();
  }

  /** Like `deleteFound`, for an entry that is about to leave the index. */
  releaseFound(): void {
    if (this.#index.deadline !== null) this.#release();
  }

  /** Visits the deadlines of a range, in key order. */
  each({ from, to }: KeyRange, visit: (at: Micros) => void): void {
    if (this.size === 0) return;
    this.#index.walk(from, to, false, () => {
      const { deadline } = this.#index;
      if (deadline !== null) visit(deadline);
      return true;
    });
  }

  /** Adds a deadline's item, and returns its address. */
  store(at: Micros, key: Uint8Array, from: number, length: number): number {
    const files = this.#files;
    const address = files.addMetadata(deadlinesTag, ttlBytes + length);
    writeU53(files.bytes, files.at, at);
    copyPart(key, from, from + length, files.bytes, files.at + ttlBytes);
    return address;
  }

  /** See `State.metadataMoved`. */
  moved(head: Reader, from: number, to: number): boolean {
    const index = this.#index;
    head.skip(ttlBytes);
    const isCurrent = index.findBytes(head.bytes, head.at, head.left) && index.deadline !== null &&
      index.deadlineAddress === from;
    if (isCurrent) index.deadlineAddress = to;
    return isCurrent;
  }

  /** Not replicated state: a checkpoint omits it. */
  noteRenewal(key: string, at: Micros): void {
    if (this.of(key) !== null) this.#index.renewedAtMs = Math.ceil(at / 1_000);
  }

  /** 0 if no renewal has been noted since the deadline was set. */
  renewedAt(key: string): Micros {
    return this.of(key) === null ? 0 : this.#index.renewedAtMs * 1_000;
  }

  /** A stable view of the current deadlines. */
  view(): DeadlinesView {
    const changed = new KeyIndex();
    this.#views.add(changed);
    return new DeadlinesView(this, this.#index, changed, () => this.#views.delete(changed));
  }

  /** Frees the item of the deadline that is about to change, and saves that for the open views. */
  #release(): void {
    const { deadline } = this.#index;
    if (deadline !== null) this.#files.free(this.#index.deadlineAddress);
    if (this.#views.size === 0) return;
    const { key } = this.#index;
    for (const changed of this.#views) {
      if (!changed.find(key)) changed.set({ ...start, major: deadline ?? 0 }, 0);
    }
  }
}

export class DeadlinesView {
  readonly #now: Deadlines;
  readonly #index: KeyIndex;
  /** The previous deadline (0 for none) of each key that has changed since the view was opened, as its version. */
  readonly #changed: KeyIndex;
  readonly close: () => void;

  constructor(now: Deadlines, index: KeyIndex, changed: KeyIndex, close: () => void) {
    this.#now = now;
    this.#index = index;
    this.#changed = changed;
    this.close = close;
  }

  of(key: string): Micros | null {
    return this.#changed.find(key) ? this.#changed.version.major || null : this.#now.of(key);
  }

  /** About `limit` deadlines up to `until` in key order, starting at `from`. `next` is null after the last page. */
  page(
    from: string,
    limit: number,
    until: Micros = Number.MAX_SAFE_INTEGER,
  ): { readonly deadlines: readonly Deadline[]; readonly next: string | null } {
    const found: Deadline[] = [];
    let next: string | null = null;
    let seen = 0;
    this.#index.walkExpiring(from, null, (key, at) => {
      if (seen++ === limit) next = key;
      else if (!this.#changed.find(key)) found.push([key, at]);
      return next === null;
    }, until);
    seen = 0;
    this.#changed.walk(from, next, false, () => {
      const { key, version: { major: before } } = this.#changed;
      if (seen++ === limit) {
        next = key;
        return false;
      }
      if (before > 0 && before <= until) found.push([key, before]);
      return true;
    });
    const end = next as string | null;
    const deadlines = found.filter(([key]) => end === null || key < end);
    return { deadlines: deadlines.sort(([a], [b]) => a < b ? -1 : 1), next };
  }

  /** The keys in a range whose deadline was set after the view was opened, with their current deadlines. */
  renewed(from: string, to: string | null): readonly Deadline[] {
    const found: Deadline[] = [];
    this.#changed.walk(from, to, false, () => {
      const { key } = this.#changed;
      const at = this.#now.of(key);
      if (at !== null) found.push([key, at]);
      return true;
    });
    return found;
  }
}

/** What a deadline of a key of this length takes in a data file: its item, and that again in the table. */
export function deadlineDataBytes(keyLength: number): number {
  return 2 * (3 + ttlBytes + keyLength) + 8;
}

/** The deadline for a TTL that is set by the command at this position. */
export function deadlineAfter({ major }: Position, micros: Micros): Micros {
  return Math.min(major + micros, Number.MAX_SAFE_INTEGER - 1);
}
