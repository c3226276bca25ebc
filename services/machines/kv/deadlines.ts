/**
 * The expiry index of entries with a TTL. A deadline is the timestamp of the command that set it plus the TTL. Keys
 * without a TTL cost nothing here.
 */
import type { Micros } from "../../../core/ids.ts";
import { type Position, start } from "../../../core/position.ts";
import { binaryBytes } from "../../memory/bytes.ts";
import { Tree } from "../../memory/tree.ts";
import { indexBytesOf, KeyIndex } from "../store/key_index.ts";

/** A key with its deadline. */
export type Deadline = readonly [key: string, at: Micros];

const timeBytes = 7;

export class Deadlines {
  /** Stores each key's deadline in the version field, and the millisecond of its last renewal as the address. */
  readonly #byKey = new KeyIndex();
  /** Keyed by the big-endian deadline followed by the entry's key. */
  readonly #byTime = new KeyIndex();
  #first: Micros | null = null;
  /** The earliest deadline was deleted, and `#first` has not been recomputed. */
  #isStale = false;
  readonly #views = new Set<Tree>();
  /** Called when a new deadline is earlier than all others. */
  onFirst: () => void = () => {};
  onSet: (key: string) => void = () => {};
  /** Whether a move keeps the key from expiring. */
  #isSuspended: (key: string) => boolean = () => false;
  /** All earlier keys of `#byTime` are suspended. There may be millions, so they are passed only once. */
  #suspendedUpTo = "";

  get size(): number {
    return this.#byKey.size;
  }

  get heldBytes(): number {
    return this.#byKey.heldBytes + this.#byTime.heldBytes;
  }

  /** The earliest deadline that is not suspended; null if there is none. */
  get first(): Micros | null {
    if (this.#isStale) {
      this.#isStale = false;
      this.#first = this.firstExcept(() => false);
    }
    return this.#first;
  }

  /** The earliest deadline among the keys that are neither suspended nor held. */
  firstExcept(isHeld: (key: string) => boolean): Micros | null {
    let first: Micros | null = null;
    let areAllSuspended = true;
    this.#byTime.walk(this.#suspendedUpTo, null, false, () => {
      const timed = this.#byTime.key;
      const key = timed.slice(timeBytes);
      if (!this.#isSuspended(key)) {
        areAllSuspended = false;
        if (!isHeld(key)) first = timeOf(timed);
      } else if (areAllSuspended) this.#suspendedUpTo = timed;
      return first === null;
    });
    return first;
  }

  /** Call it again whenever the suspended keys change. */
  suspend(isSuspended: (key: string) => boolean): void {
    this.#isSuspended = isSuspended;
    this.#suspendedUpTo = "";
    this.#isStale = true;
    this.onFirst();
  }

  /** Null for a key without a TTL. */
  of(key: string): Micros | null {
    return this.size > 0 && this.#byKey.find(key) ? this.#byKey.version.major : null;
  }

  /** The first key of a range that has a TTL. */
  firstKey(from: string, to: string | null): string | null {
    let first: string | null = null;
    this.#byKey.walk(from, to, false, () => {
      first = this.#byKey.key;
      return false;
    });
    return first;
  }

  /** Like `of`, for the key in the `length` bytes at `from`; 0 if it has no TTL. */
  ofBytes(bytes: Uint8Array, from: number, length: number): Micros {
    return this.size > 0 && this.#byKey.findBytes(bytes, from, length) ? this.#byKey.version.major : 0;
  }

  set(key: string, at: Micros): void {
    this.onSet(key);
    this.#keep(key, this.#forget(key));
    this.#byKey.find(key);
    this.#byKey.set({ ...start, major: at }, 0);
    const { first } = this;
    const timed = timeText(at) + key;
    this.#byTime.find(timed);
    this.#byTime.set(start, 0);
    if (this.#isSuspended(key)) return;
    if (timed < this.#suspendedUpTo) this.#suspendedUpTo = timed;
    if (first !== null && at >= first) return;
    this.#first = at;
    this.onFirst();
  }

  /** Call for a key with a TTL. Not replicated state: a checkpoint omits it. */
  noteRenewal(key: string, at: Micros): void {
    if (this.#byKey.find(key)) this.#byKey.move(Math.ceil(at / 1_000));
  }

  /** 0 if no renewal has been noted since the deadline was set. */
  renewedAt(key: string): Micros {
    return this.#byKey.find(key) ? this.#byKey.address * 1_000 : 0;
  }

  delete(key: string): void {
    const before = this.#forget(key);
    if (before !== 0) this.#keep(key, before);
  }

  /** As `delete`, for a key that is `length` bytes from `from` on. */
  deleteBytes(bytes: Uint8Array, from: number, length: number): void {
    if (this.#byKey.findBytes(bytes, from, length)) this.delete(this.#byKey.key);
  }

  /** Up to `limit` keys that have expired at `now`, earliest first. Skips held keys. */
  due(now: Micros, limit: number, isHeld: (key: string) => boolean = () => false): readonly string[] {
    const keys: string[] = [];
    this.#byTime.walk("", timeText(now + 1), false, () => {
      const key = this.#byTime.key.slice(timeBytes);
      if (!isHeld(key)) keys.push(key);
      return keys.length < limit;
    });
    return keys;
  }

  /** A stable view of the current deadlines. */
  view(): DeadlinesView {
    const changed = new Tree();
    this.#views.add(changed);
    return new DeadlinesView(this, this.#byKey, changed, () => this.#views.delete(changed));
  }

  /** Returns the deadline that the key had, 0 for none. */
  #forget(key: string): Micros {
    if (!this.#byKey.find(key)) return 0;
    const at = this.#byKey.version.major;
    this.#byKey.remove();
    this.#byTime.find(timeText(at) + key);
    this.#byTime.remove();
    if (at === this.#first) this.#isStale = true;
    return at;
  }

  /** Saves a key's previous deadline for the open views. */
  #keep(key: string, before: Micros): void {
    for (const changed of this.#views) if (changed.get(key) === -1) changed.set(key, before);
  }
}

export class DeadlinesView {
  readonly #now: Deadlines;
  readonly #byKey: KeyIndex;
  /** The previous deadline (0 for none) of each key that has changed since the view was opened. */
  readonly #changed: Tree;
  readonly close: () => void;

  constructor(now: Deadlines, byKey: KeyIndex, changed: Tree, close: () => void) {
    this.#now = now;
    this.#byKey = byKey;
    this.#changed = changed;
    this.close = close;
  }

  of(key: string): Micros | null {
    const before = this.#changed.get(key);
    return before === -1 ? this.#now.of(key) : before || null;
  }

  /** About `limit` deadlines in key order, starting at `from`. `next` is null after the last page. */
  page(
    from: string,
    limit: number,
  ): { readonly deadlines: readonly Deadline[]; readonly next: string | null } {
    const found: Deadline[] = [];
    let next: string | null = null;
    let seen = 0;
    this.#byKey.walk(from, null, false, () => {
      const { key, version } = this.#byKey;
      if (seen++ === limit) next = key;
      else if (this.#changed.get(key) === -1) found.push([key, version.major]);
      return next === null;
    });
    seen = 0;
    this.#changed.walk(from, next, false, (key, before) => {
      if (seen++ === limit) {
        next = key;
        return false;
      }
      if (before > 0) found.push([key, before]);
      return true;
    });
    const end = next as string | null;
    const deadlines = found.filter(([key]) => end === null || key < end);
    return { deadlines: deadlines.sort(([a], [b]) => a < b ? -1 : 1), next };
  }

  /** The keys in a range whose deadline was set after the view was opened, with their current deadlines. */
  renewed(from: string, to: string | null): readonly Deadline[] {
    const found: Deadline[] = [];
    this.#changed.walk(from, to, false, (key) => {
      const at = this.#now.of(key);
      if (at !== null) found.push([key, at]);
      return true;
    });
    return found;
  }
}

/** What a deadline of a key of this length adds to `heldBytes`. */
export function deadlineIndexBytes(keyLength: number): number {
  return indexBytesOf(keyLength) + indexBytesOf(timeBytes + keyLength);
}

/** Big-endian, so that the binary strings sort like the numbers. */
function timeText(at: Micros): string {
  let text = "";
  for (let byte = timeBytes - 1; byte >= 0; byte--) {
    text += String.fromCharCode(Math.floor(at / 2 ** (8 * byte)) % 256);
  }
  return text;
}

function timeOf(text: string): Micros {
  return binaryBytes(text.slice(0, timeBytes)).reduce((at, byte) => at * 256 + byte, 0);
}

/** The deadline for a TTL that is set by the command at this position. */
export function deadlineAfter({ major }: Position, micros: Micros): Micros {
  return Math.min(major + micros, Number.MAX_SAFE_INTEGER - 1);
}
