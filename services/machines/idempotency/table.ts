/**
 * Deduplicates commands by idempotency key. Results are stored, so that a repeated command gets the original response
 * and is not applied again.
 *
 * A replica has one table for each subscribed group. A table depends only on that group's order: all its replicas
 * hold the same keys and evict each at the same command. They therefore agree on whether a command is a duplicate,
 * and a command with parts for several replicas is applied by all or by none.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Order, type Position, start } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import type { Keyed } from "../command.ts";
import type { Loader } from "../restore.ts";
import { IdempotencyLoader, type IdempotencyRecord, type KeyedRecord } from "./record.ts";
import { Reserve } from "./reserve.ts";
import { bounded, type DataFilter } from "./scope.ts";
import { type CapturedKeys, type Known, RecordStore } from "./store.ts";
import { storeItems, StoreLoader } from "./store_snapshot.ts";
import { tenantNumber } from "./tenant.ts";
import { DataFiles } from "../store/data_files.ts";
import { recordsTag } from "../store/metadata.ts";
import type { Items } from "../snapshot.ts";

/** An idempotency key expires after a day, measured by the timestamps of the group's commands. */
export const ageMicrosMax = 24 * 60 * 60 * 1_000_000;

export interface IdempotencyLimits {
  /** This many of the newest idempotency keys are kept. Older ones may be in the reserve. */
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
  /** Like `horizon`, but exact unless a checkpoint has omitted it. Not replicated. */
  evictedUpTo = -1;
  readonly tags: readonly [number];
  readonly #limits: IdempotencyLimits;
  readonly #group: GroupId;
  #files: DataFiles;
  #store: RecordStore;
  #reserve: Reserve | null = null;

  constructor(
    limits: IdempotencyLimits,
    group: GroupId = 0,
    files: DataFiles = new DataFiles(),
    tag: number = recordsTag,
  ) {
    this.tags = [tag];
    this.#limits = limits;
    this.#group = group;
    this.#files = files;
    this.#store = new RecordStore(files, { tag, group, holdsItems: true });
  }

  get size(): number {
    return this.#store.index.size;
  }

  get heldBytes(): number {
    return this.#store.heldBytes + (this.#reserve?.heldBytes ?? 0);
  }

  /** Replicated. */
  get hasReserve(): boolean {
    return this.#reserve !== null;
  }

  openReserve(): void {
    this.#reserve ??= new Reserve(this.#store, this.#limits.countMax);
  }

  /** See `Holdings.largest`. Null without a reserve, since holders are counted only for that. */
  get largest(): { readonly holder: number; readonly count: number } | null {
    return this.#reserve?.largest ?? null;
  }

  /**
   * Evicts the keys that have expired at `position`, then returns this key's record, or undefined if the key is new.
   * The record of another tenant counts only if it has the `fingerprint`, or if none is given.
   */
  find(key: string, position: Position, fingerprint?: string): Known | undefined {
    const { index } = this.#store;
    const ids = this.#unexpired(key, position);
    if (ids.length === 0) return undefined;
    const tenant = tenantNumber(key);
    const equal = ids.find((id) => index.tenant(id) !== 0 && index.fingerprint(id) === fingerprint);
    const id = equal ?? ids.find((id) => index.tenant(id) === tenant) ??
      ids.find((id) => index.tenant(id) === 0) ??
      (tenant !== 0 && fingerprint !== undefined ? undefined : ids[0]);
    return id === undefined ? undefined : this.#store.known(id);
  }

  #unexpired(key: string, position: Position): readonly number[] {
    const majorMin = position.major - this.#limits.ageMax;
    const { index } = this.#store;
    if (this.#reserve === null) this.#evict(Infinity, majorMin);
    if (index.size === 0 || index.major(index.oldest) >= majorMin) return index.find(key);
    // One replica may look ahead of its log. If that evicted records, it would put other ones into its reserve.
    const lastExpired = index.at(index.countBefore({ ...start, major: majorMin }) - 1);
    this.evictedUpTo = Math.max(this.evictedUpTo, index.major(lastExpired));
    return index.find(key).filter((id) => index.major(id) >= majorMin);
  }

  /**
   * The stored result of the command at `position`; "" if it had no idempotency key or left it unused. Null if it may
   * have been evicted by `now`, the position of the last command, or is only on disk.
   */
  outcomeAt(position: Position, now: Position): string | null {
    const { index } = this.#store;
    const earlier = index.countBefore(position);
    const id = index.ids[earlier];
    if (id !== undefined && comparePositions(index.position(id), position) === 0) {
      const outcome = this.#store.known(id).outcome();
      if (typeof outcome === "string") return outcome;
      outcome.catch(() => {});
      return null;
    }
    const { countMax, ageMax } = this.#limits;
    const isFull = earlier <= this.size - countMax;
    return isFull || now.major - position.major > ageMax ? null : "";
  }

  /**
   * No evicted record has a greater major, if the last command is at `now`. It is derived from the records, so all replicas
   * agree on it, whichever release has written their checkpoints.
   */
  horizon(now: Position): number {
    const { countMax, ageMax } = this.#limits;
    const { index } = this.#store;
    // The record that was kept last may be that of a parked command, and so be older than an evicted one.
    const oldestSafe = index.ids[index.size - Math.max(1, countMax - 1)];
    return Math.max(now.major - ageMax, oldestSafe === undefined ? -1 : index.major(oldestSafe));
  }

  /** The `evictedUpTo` of a checkpoint that omits it. */
  protected assumedEvicted(position: Position): number {
    return Math.max(-1, this.horizon(position));
  }

  #evict(countMax: number, majorMin: number): void {
    this.evictedUpTo = Math.max(this.evictedUpTo, this.#store.evict(countMax, majorMin));
  }

  /** Like `find`, but only for the record of this very request. */
  findEqual({ key, fingerprint }: Keyed, position: Position): Known | undefined {
    this.#evict(Infinity, position.major - this.#limits.ageMax);
    const { index } = this.#store;
    const id = index.find(key).find((id) => index.fingerprint(id) === fingerprint);
    return id === undefined ? undefined : this.#store.known(id);
  }

  /** That of the oldest record with this idempotency key. It evicts nothing. */
  majorOf(key: string): number | undefined {
    return this.#store.majorOf(key);
  }

  /** See `RecordStore.from`. */
  from(position: Position, data?: DataFilter): AsyncGenerator<readonly KeyedRecord[]> {
    return this.#store.from(position, data);
  }

  /** Stores a key that `find` did not find. Positions ascend, except those of commands that were parked. */
  keep(key: string, record: IdempotencyRecord): void {
    const reserve = this.#reserve;
    if (reserve === null) this.#evict(this.#limits.countMax - 1, 0);
    else reserve.makeRoom(record.position.major - this.#limits.ageMax);
    this.#files.announce(add(this.#store, key, record));
    if (reserve === null) return;
    reserve.added(key, record.position);
    this.evictedUpTo = Math.max(this.evictedUpTo, reserve.evictedUpTo);
  }

  captureKeys(): CapturedKeys {
    return this.#store.captureKeys("position");
  }

  /** Captures the current records. */
  snapshot(): Items {
    this.#store.release();
    return storeItems(this.#store);
  }

  /** Loads a snapshot taken at `position`. Before checkpoint version 5, it has whole records. */
  restore(position: Position, files: DataFiles, hasMetadata = false): Loader {
    const store = new RecordStore(files, { tag: this.tags[0], group: this.#group, holdsItems: !hasMetadata });
    const { index } = store;
    let last = start;
    const finish = (): void => {
      this.#reserve?.close();
      [this.#files, this.#store, this.#reserve] = [files, store, null];
      this.evictedUpTo = this.assumedEvicted(position);
    };
    if (hasMetadata) return new StoreLoader(store, finish);
    return new IdempotencyLoader((record) => {
      const isNext = comparePositions(record.position, last) > 0 &&
        comparePositions(record.position, position) <= 0;
      const isKnown = index.find(record.key).some((id) => index.tenant(id) === tenantNumber(record.key));
      if (!isNext || isKnown || index.size === this.#limits.countMax) return false;
      add(store, record.key, record);
      last = record.position;
      return true;
    }, finish);
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.#store.moved(head, from, to);
  }

  addTo(hash: Hash): void {
    this.#store.index.addTo(hash);
  }
}

/** A command has one record, so a run is named after the position of its first. */
function add(
  store: RecordStore,
  key: string,
  { fingerprint, position, outcome, scope }: IdempotencyRecord,
): number {
  const checksum = new Hash().text(outcome).integer() >>> 0;
  return store.add(
    { key, fingerprint, position, checksum },
    { outcome, scope: scope && bounded(scope) },
    position,
  );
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
