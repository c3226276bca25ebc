/**
 * Deduplicates commands by idempotency key. Results are stored, so that a repeated command gets the original response
 * and is not applied again.
 *
 * A replica has one table for each subscribed group. A table depends only on that group's order: all its replicas
 * hold the same keys and evict each at the same command. They therefore agree on whether a command is a duplicate,
 * and a command with parts for several replicas is applied by all or by none.
 */
import { CarillonError } from "../../../core/errors.ts";
import { comparePositions, type Order, type Position, start } from "../../../core/position.ts";
import type { Hash } from "../../memory/hash.ts";
import type { Loader } from "../restore.ts";
import { IdempotencyItems, IdempotencyLoader, type IdempotencyRecord, type KeyedRecord } from "./record.ts";
import { type DataFilter, except, narrowed, recordsPerSummary, ScopeSummary } from "./scope.ts";
import { hasTenant, plainKey, TenantKeys } from "./tenant.ts";
import type { Items } from "../snapshot.ts";

/** An idempotency key expires after a day, measured by the timestamps of the group's commands. */
export const ageMicrosMax = 24 * 60 * 60 * 1_000_000;

export interface IdempotencyLimits {
  /** Only this many of the newest idempotency keys are kept. */
  readonly countMax: number;
  /** Greatest age of a key, as a difference between the majors of positions. */
  readonly ageMax: number;
}

/** The limits decide what is in the replicated state, so they must be the same at every node. */
export function idempotencyLimits(
  order: Order,
  countMax: number,
): IdempotencyLimits {
  // With merge `rr`, the major of a position is a slot, not a timestamp.
  return { countMax, ageMax: order.merge === "ts" ? ageMicrosMax : Infinity };
}

export class IdempotencyTable {
  /** Whether snapshots include the scopes, which 0.2.0 cannot read. Replicas may differ in which scopes they know. */
  storesScopes = false;
  readonly #limits: IdempotencyLimits;
  #records = new Map<string, IdempotencyRecord>();
  #tenants = new TenantKeys();
  /**
   * Keys and records, oldest first, starting at `#oldest`. A Map has the same order, but skips over all deleted
   * entries to find its first. The lists are append-only, so a snapshot needs only their bounds.
   */
  #keys: string[] = [];
  #kept: IdempotencyRecord[] = [];
  #oldest = 0;
  /** A reader may hold the lists, so they must be copied before an insertion. */
  #isShared = false;
  /** The records that have been cut off the lists. */
  #removed = 0;
  /**
   * Of full blocks of `recordsPerSummary` records, by the block's number since the first record. Moves make them when they need
   * them, so that writes pay nothing.
   */
  #summaries = new Map<number, ScopeSummary>();

  constructor(limits: IdempotencyLimits) {
    this.#limits = limits;
  }

  get size(): number {
    return this.#records.size;
  }

  /**
   * Evicts the keys that have expired at `position`, then returns this key's record, or undefined if the key is new.
   * The record of another tenant counts only if it has the `fingerprint`, or if none is given.
   */
  find(key: string, position: Position, fingerprint?: string): IdempotencyRecord | undefined {
    while (this.#records.size > 0 && position.major - this.#first().position.major > this.#limits.ageMax) {
      this.#forget();
    }
    if (this.#tenants.isEmpty) return this.#records.get(plainKey(key));
    const plain = plainKey(key);
    // Sorted, because a replica that was restored from a checkpoint has added the keys in another order.
    const others = Array.from(this.#tenants.of(plain), (one) => this.#records.get(one)!)
      .sort((a, b) => comparePositions(a.position, b.position));
    return others.find((record) => record.fingerprint === fingerprint) ?? this.#records.get(key) ??
      this.#records.get(plain) ?? (hasTenant(key) && fingerprint !== undefined ? undefined : others[0]);
  }

  /**
   * The stored result of the command at `position`; "" if it had no idempotency key or left it unused. Null if it may
   * have been evicted by `now`, the position of the last command.
   */
  outcomeAt(position: Position, now: Position): string | null {
    const low = this.#firstFrom(position);
    const found = this.#kept[low];
    if (found !== undefined && comparePositions(found.position, position) === 0) return found.outcome;
    const { countMax, ageMax } = this.#limits;
    const isFull = low === this.#oldest && this.size >= countMax;
    return isFull || now.major - position.major > ageMax ? null : "";
  }

  /** The records of commands from `position` on. With `data`, most of those that do not belong to it are skipped. */
  *from(position: Position, data?: DataFilter): Generator<KeyedRecord> {
    const [keys, kept] = [this.#keys, this.#kept];
    this.#isShared = true;
    for (const at of this.#candidates(this.#firstFrom(position), data)) {
      yield { key: keys[at]!, ...kept[at]! };
    }
  }

  /** Yields offsets in the present lists, even if those are replaced meanwhile. */
  *#candidates(from: number, data: DataFilter | undefined): Generator<number> {
    const [kept, removed] = [this.#kept, this.#removed];
    for (let at = from; at < kept.length;) {
      const block = Math.floor((removed + at) / recordsPerSummary);
      const end = (block + 1) * recordsPerSummary - removed;
      if (data !== undefined && kept === this.#kept && end <= kept.length) {
        const summary = this.#summaries.get(block);
        if (summary?.mayHave(data) === false) at = end;
        // A new summary skips nothing, so that a reader that pauses after some records also pauses during this work.
        else if (summary === undefined) {
          this.#summaries.set(block, new ScopeSummary(kept.slice(Math.max(0, end - recordsPerSummary), end)));
        }
      }
      while (at < Math.min(end, kept.length)) yield at++;
    }
  }

  #firstFrom(position: Position): number {
    let [low, high] = [this.#oldest, this.#kept.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (comparePositions(this.#kept[middle]!.position, position) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Stores a key that `find` did not find. Positions ascend, except those of commands that were parked. */
  keep(key: string, record: IdempotencyRecord): void {
    if (this.#records.size >= this.#limits.countMax) this.#forget();
    this.#records.set(key, record);
    this.#tenants.add(key);
    if (comparePositions(this.#kept.at(-1)?.position ?? start, record.position) > 0) {
      return this.#insert(key, record);
    }
    this.#keys.push(key);
    this.#kept.push(record);
  }

  #insert(key: string, record: IdempotencyRecord): void {
    this.#unshare();
    const at = this.#firstFrom(record.position);
    for (let block = this.#blockOf(at); block <= this.#blockOf(this.#kept.length); block++) {
      this.#summaries.delete(block);
    }
    this.#keys.splice(at, 0, key);
    this.#kept.splice(at, 0, record);
  }

  #unshare(): void {
    if (this.#isShared) [this.#keys, this.#kept, this.#isShared] = [[...this.#keys], [...this.#kept], false];
  }

  #blockOf(at: number): number {
    return Math.floor((this.#removed + at) / recordsPerSummary);
  }

  /** Removes the data's names from the scopes. The rest of a record is replicated state, which must not depend on them. */
  forget(data: DataFilter): void {
    // When the data returns, a replica of 0.2.0 would not adopt the records that it still has.
    if (!this.storesScopes) return;
    const filter = except(data);
    for (const at of [...this.#candidates(this.#oldest, data)]) {
      const record = this.#kept[at]!;
      const left = record.scope === "" ? record : narrowed(record, filter);
      if (left === record) continue;
      this.#unshare();
      this.#records.set(this.#keys[at]!, this.#kept[at] = { ...record, scope: left?.scope ?? "" });
      this.#summaries.delete(this.#blockOf(at));
    }
  }

  /** Captures the current records. Later changes do not affect the snapshot. */
  snapshot(): Items {
    this.#isShared = true;
    return new IdempotencyItems(this.#keys, this.#kept, this.#oldest, this.storesScopes);
  }

  /** Loads a snapshot taken at `position`. */
  restore(position: Position): Loader {
    const records = new Map<string, IdempotencyRecord>();
    let last = start;
    return new IdempotencyLoader(({ key, ...record }) => {
      const isNext = comparePositions(record.position, last) > 0 &&
        comparePositions(record.position, position) <= 0;
      if (!isNext || records.has(key) || records.size === this.#limits.countMax) return false;
      records.set(key, record);
      last = record.position;
      return true;
    }, () => {
      this.#records = records;
      this.#keys = [...records.keys()];
      this.#tenants = new TenantKeys();
      for (const key of this.#keys) this.#tenants.add(key);
      this.#kept = [...records.values()];
      this.#oldest = 0;
      this.#summaries.clear();
      // After a restart, the node learns the cluster's level only a moment later.
      this.storesScopes ||= this.#kept.some(({ scope }) => scope !== undefined);
    });
  }

  addTo(hash: Hash): void {
    for (let at = this.#oldest; at < this.#kept.length; at++) {
      const [key, { fingerprint, position, outcome }] = [this.#keys[at]!, this.#kept[at]!];
      hash.text(key).text(fingerprint).number(position.major).number(position.group).number(position.minor)
        .text(outcome);
    }
  }

  #first(): IdempotencyRecord {
    return this.#kept[this.#oldest]!;
  }

  #forget(): void {
    this.#tenants.delete(this.#keys[this.#oldest]!);
    this.#records.delete(this.#keys[this.#oldest++]!);
    if (this.#summaries.size > 0 && (this.#removed + this.#oldest) % recordsPerSummary === 0) {
      this.#summaries.delete(this.#blockOf(this.#oldest - 1));
    }
    if (this.#oldest * 2 <= this.#keys.length) return;
    this.#removed += this.#oldest;
    this.#keys = this.#keys.slice(this.#oldest);
    this.#kept = this.#kept.slice(this.#oldest);
    this.#oldest = 0;
  }
}

export function keyReused(key: string): CarillonError {
  return new CarillonError(
    "key-reused",
    `Cannot use idempotency key ${JSON.stringify(key)}: it belongs to another request`,
    {
      facts: { idempotencyKey: key },
    },
  );
}
