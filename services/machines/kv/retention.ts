/** The bounds of a history, and the eviction that keeps them. */
import type { Micros, Millis } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { type KeyRange, overlap } from "../keys.ts";
import type { Changes } from "./changes.ts";
import type { ErasedRange } from "./erased.ts";
import { evictLargest, holdsAll, leadingSegments, type Reserve, type TenantOf } from "./holders.ts";

export interface Retention {
  /** For what only the history keeps in the data files: replaced values, and the records of the changes. */
  readonly bytes: number;
  /** For the memory of the index. Nothing but the newest large command may exceed it. */
  readonly indexBytes: number;
  /** What that command may take by deleting, if this is more. */
  readonly deletionIndexBytes?: number;
  /** Changes with a later timestamp are kept beyond `bytes`. */
  readonly after: Micros | null;
  /** Changes before this timestamp are evicted, however little room they take. */
  readonly expiredBefore?: Micros;
}

/** Why changes were evicted: a bound, `shed`, or a data file that cannot be read. */
export type EvictedBy = "bytes" | "index" | "age" | "shed" | "damage";

export interface HistoryStats {
  readonly bytes: number;
  readonly indexBytes: number;
  readonly changes: number;
  /** The cause of the last eviction since the state was restored; null if there was none. */
  readonly evictedBy: EvictedBy | null;
}

/** A command that takes a large part of a bound. */
export interface Large {
  /** The numbers of its first record, and of the one after its last. */
  readonly from: number;
  readonly to: number;
  readonly bytes: number;
  readonly indexBytes: number;
  /** The first poll since a cursor last read some of it. */
  unreadSince: Millis | null;
}

/** Renewals get this part of the index. */
const renewalsShare = 1 / 8;
const renewalsBytesMax = 4 << 20;
/** Eviction frees this part of a bound at a time, but at most 1 MiB. */
const evictedShare = 1 / 64;
/** With tenants, a history may exceed its bound on bytes by this part. A quarter of that is freed at a time. */
export const reserveShare = 1 / 4;
/** The records evicted in one step, beyond those that make room for its commands. It exceeds what 1 MiB holds. */
export const evictedPerStep = 65_536;
/** Half of what the smallest record counts, so that eviction outpaces the commands. */
const bytesPerEviction = 13;

/** Evicts the oldest changes that exceed the bounds. With equal bounds and commands, replicas evict alike. */
export class Evictor {
  bounds: Retention;
  evictedBy: EvictedBy | null = null;
  /** What `shed` has yet to free. */
  owedBytes = 0;
  /** Null unless the cluster has tenants. */
  tenantOf: TenantOf | null = null;
  /** Called with the ranges whose values were evicted ahead of their records. */
  onHolders: (ranges: readonly KeyRange[]) => void = () => {};
  /** How many records may be evicted now. Commands and polls raise it. */
  #allowance = evictedPerStep;
  #changes: Changes;
  readonly #kept = new Set<{ readonly after: Position; readonly keys: KeyRange | undefined }>();
  /** It does not count for a while, since no reader can start on a command before it is complete. */
  #large: Large | null = null;
  /** The current command has deleted too much to be retained. */
  #isOverflowing = false;
  /** The first record of the newest command. */
  #newest = 0;
  /** The changes as they were before the current command. */
  #end = 0;
  #bytes = 0;
  #indexBytes = 0;

  constructor(changes: Changes, bounds: Retention) {
    this.#changes = changes;
    this.bounds = bounds;
  }

  get renewalsBytes(): number {
    return Math.min(this.bounds.indexBytes * renewalsShare, renewalsBytesMax);
  }

  /** For `Changes.purged`. */
  get purgedBytes(): number {
    return Math.min(this.bounds.indexBytes, this.bounds.deletionIndexBytes ?? Infinity);
  }

  get large(): Large | null {
    return this.#large;
  }

  restart(changes: Changes, large: Large | null): void {
    this.#changes = changes;
    this.#large = large;
    this.evictedBy = null;
    this.owedBytes = 0;
    this.#newest = changes.end;
    this.#mark();
  }

  /** See `History.keep`. */
  keep(after: Position, keys?: KeyRange): () => void {
    const kept = { after, keys };
    this.#kept.add(kept);
    return () => void this.#kept.delete(kept);
  }

  /**
   * To be called after each deleted key. A short command can delete millions, and their records would exhaust the memory of every
   * replica, again at each replay. So the history then ends with that command, whatever keeps it.
   */
  boundDeletion(): void {
    const changes = this.#changes;
    const { indexBytes, deletionIndexBytes = Infinity } = this.bounds;
    this.#isOverflowing ||= changes.indexBytes - this.#indexBytes > Math.max(indexBytes, deletionIndexBytes);
    while (this.#isOverflowing && changes.first < changes.end) this.#shift("index", null);
  }

  /** To be called after each command. Returns the part of a bound that its changes take. */
  settle(): number {
    if (this.#isOverflowing) {
      this.#isOverflowing = false;
      this.#allowance = evictedPerStep;
      this.#newest = this.#changes.end;
      this.#mark();
      return 1;
    }
    const changes = this.#changes;
    const bytes = changes.bytes - this.#bytes;
    const indexBytes = changes.indexBytes - this.#indexBytes;
    this.#allowance = Math.min(this.#allowance, evictedPerStep) +
      Math.ceil(Math.max(bytes, indexBytes) / bytesPerEviction);
    if (changes.end === this.#end) {
      // A move has cleared entries.
      if (bytes !== 0) this.#evict(this.#newest, null);
      return 0;
    }
    const share = Math.max(bytes / this.bounds.bytes, indexBytes / this.bounds.indexBytes);
    const from = this.#newest = this.#end;
    const large = share > 1 / 4 ? { from, to: changes.end, bytes, indexBytes, unreadSince: null } : null;
    if (large !== null && bytes >= (this.#large?.bytes ?? 0)) this.#large = large;
    this.#evict(from, large);
    return share;
  }

  noteRead(record: number): void {
    const large = this.#large;
    if (large !== null && record >= large.from && record < large.to) large.unreadSince = null;
  }

  retain(bounds: Partial<Retention>): void {
    this.bounds = { ...this.bounds, ...bounds };
    this.#evict(this.#newest, null);
  }

  /** See `History.poll`. */
  poll(now: Millis, unreadMs: Millis): void {
    this.#allowance = evictedPerStep;
    const large = this.#large;
    if (large !== null && now - (large.unreadSince ??= now) >= unreadMs) this.#large = null;
    this.#evict(this.#large === null ? this.#changes.end : this.#newest, null);
  }

  /** Evicts the changes that are too old, unless a reader holds them. Returns whether there were any. */
  expire(): boolean {
    const changes = this.#changes;
    const { first } = changes;
    const major = Math.min(this.bounds.expiredBefore ?? 0, this.#keptAfter()?.major ?? Infinity) - 1;
    while (major > 0 && this.#mayShift(changes.end)) {
      const run = changes.runs[0]!;
      if (run.isAfter(changes.first - run.first, { major, group: 65_535, minor: 255 })) break;
      this.#shift("age", null);
    }
    this.#mark();
    return changes.first > first;
  }

  /** See `History.shed`. */
  shed(bytes: number): number {
    const changes = this.#changes;
    const before = changes.bytes - this.owedBytes;
    this.owedBytes = Math.min(this.owedBytes + bytes, changes.bytes);
    this.#shedHolders();
    this.#evictOwed(changes.end);
    this.#mark();
    return before - (changes.bytes - this.owedBytes);
  }

  /** Evicts the records before the number `end`, the last of which needs an item that cannot be read. */
  evictDamaged(end: number): void {
    while (this.#changes.first < end) this.#shift("damage", null);
    this.#mark();
  }

  /** See `History.keeperOf`. */
  keeperOf(range: ErasedRange): "time" | "hold" | null {
    if (range.through.major > (this.bounds.after ?? Infinity)) return "time";
    for (const { after, keys } of this.#kept) {
      if (keys !== undefined && overlap(keys, range) && comparePositions(range.through, after) > 0) {
        return "hold";
      }
    }
    return null;
  }

  /** `end`: the first record that stays in any case. `next`: the large command after the present one. */
  #evict(end: number, next: Large | null): void {
    const { bytes } = this.bounds;
    const indexBytes = this.bounds.indexBytes - this.renewalsBytes;
    this.#evictOwed(end);
    if (this.#counted("bytes") > bytes) this.#evictBytes(end, next);
    if (this.#counted("indexBytes") > indexBytes) {
      const low = lowOf(indexBytes);
      while (this.#mayShift(end) && this.#counted("indexBytes") > low) this.#shift("index", next);
    }
    this.#mark();
  }

  /** After a restart, a reserve that is in use must last until the node knows the tenants again. */
  get #tenants(): TenantOf | null {
    if (this.tenantOf !== null) return this.tenantOf;
    const { erased, oldest } = this.#changes;
    return comparePositions(erased.evictedThrough, oldest) > 0 ? leadingSegments : null;
  }

  #evictBytes(end: number, next: Large | null): void {
    const { bytes } = this.bounds;
    const changes = this.#changes;
    const reserve = this.#tenants === null ? 0 : bytes * reserveShare;
    if (this.#counted("bytes") <= bytes + reserve) return;
    const low = reserve === 0 ? lowOf(bytes) : bytes + reserve * 3 / 4;
    const until = this.#keptAfter();
    const isDue = (): boolean => {
      const run = changes.runs[0]!;
      return this.#mayShift(end) && this.#counted("bytes") > low &&
        (until === null || !run.isAfter(changes.first - run.first, until));
    };
    // While an eviction takes several steps, a search for each command would cost too much.
    while (reserve > 0 && isDue() && this.#allowance >= evictedPerStep / 2) {
      const counted = this.#counted("bytes");
      if (this.#evictHolders("bytes", { bytes: counted - bytes, until, end }, counted - low).length === 0) {
        break;
      }
    }
    while (isDue()) this.#shift("bytes", next);
  }

  /** With a shortage, the reserve is the oldest quarter of what remains. */
  #shedHolders(): void {
    const changes = this.#changes;
    const { owedBytes } = this;
    if (owedBytes === 0 || owedBytes >= changes.bytes) return;
    const bytes = owedBytes + (changes.bytes - owedBytes) * reserveShare;
    const [range] = this.#evictHolders("shed", { bytes, until: null, end: changes.end }, owedBytes);
    if (range === undefined || !holdsAll(changes, range)) return;
    // The only tenant needs no reserve, which would shorten its history.
    for (let run = changes.runs[0]!; this.#mayShift(changes.end); run = changes.runs[0]!) {
      if (run.isAfter(changes.first - run.first, changes.erased.evictedThrough)) return;
      this.#shift("shed", null);
    }
  }

  /** See `evictLargest`. */
  #evictHolders(cause: EvictedBy, reserve: Omit<Reserve, "tenantOf">, bytes: number): KeyRange[] {
    const [changes, tenantOf, large] = [this.#changes, this.#tenants, this.#large];
    if (tenantOf === null) return [];
    const before = changes.bytes;
    changes.erased.trim(changes.oldest);
    const ranges = evictLargest(changes, { ...reserve, tenantOf }, bytes);
    if (ranges.length === 0) return ranges;
    this.owedBytes = Math.max(this.owedBytes - (before - changes.bytes), 0);
    this.evictedBy = cause;
    if (large !== null && large.from >= changes.first) {
      const run = changes.runOf(large.from);
      if (!run.isAfter(large.from - run.first, changes.erased.evictedThrough)) this.#large = null;
    }
    this.onHolders(ranges);
    return ranges;
  }

  #evictOwed(end: number): void {
    while (this.owedBytes > 0 && this.#mayShift(end)) this.#shift("shed", null);
  }

  #mayShift(end: number): boolean {
    return this.#changes.first < end && this.#allowance > 0;
  }

  #counted(what: "bytes" | "indexBytes"): number {
    const changes = this.#changes;
    const large = this.#large;
    return what === "bytes"
      ? changes.bytes - (large?.bytes ?? 0)
      : changes.indexBytes - (large?.indexBytes ?? 0);
  }

  #shift(cause: EvictedBy, next: Large | null): void {
    if (this.#changes.first === this.#large?.from) this.#large = next;
    const { bytes } = this.#changes;
    this.#changes.shift();
    this.owedBytes = Math.max(this.owedBytes - (bytes - this.#changes.bytes), 0);
    this.#allowance--;
    this.evictedBy = cause;
  }

  #keptAfter(): Position | null {
    const { after } = this.bounds;
    let first: Position | null = after === null ? null : { major: after, group: 65_535, minor: 255 };
    for (const { after } of this.#kept) {
      if (first === null || comparePositions(after, first) < 0) first = after;
    }
    return first;
  }

  #mark(): void {
    const changes = this.#changes;
    // An erasure frees bytes too.
    this.owedBytes = Math.min(this.owedBytes, changes.bytes);
    this.#end = changes.end;
    this.#bytes = changes.bytes;
    this.#indexBytes = changes.indexBytes;
  }
}

function lowOf(bound: number): number {
  return bound - Math.min(bound * evictedShare, 1 << 20);
}
