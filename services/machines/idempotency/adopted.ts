/**
 * Idempotency records that arrived with keys moved from other groups, so that a request applied there is replayed
 * here and not applied again.
 *
 * They are stored apart from the group's own records because idempotency keys are scoped to a group: the same one may
 * identify different requests in the two groups. Each group records its own part of a transaction, so a request has several
 * records if the keys of several parts have moved here.
 *
 * The records of resends are also kept here. Their first attempts may still arrive, after the group's own table has turned over.
 */
import type { Millis } from "../../../core/ids.ts";
import { formatPosition, type Position, start } from "../../../core/position.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { fingerprintBytes, type Keyed } from "../command.ts";
import type { State } from "../machine.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { DataFiles } from "../store/data_files.ts";
import { adoptedTag } from "../store/metadata.ts";
import type { Gap } from "./horizon.ts";
import { OlderAdoptedRecords } from "./legacy/older_adopted.ts";
import { type KeyedRecord, readKeyedRecord } from "./record.ts";
import { Reserve } from "./reserve.ts";
import { type DataFilter, encodeScope, isWithin, namesOf } from "./scope.ts";
import { type CapturedKeys, type Known, RecordStore } from "./store.ts";
import { storeItems, StoreLoader } from "./store_snapshot.ts";
import { ageMicrosMax } from "./table.ts";
import { plainKey } from "./tenant.ts";

/** This byte precedes the records of a `remember` command, from 0.4.0 on. No record begins with it. From level 7 on, a second one opens the reserve. */
export const storedMark = 0;

/** No request has this idempotency key. */
const arrivalKey = "\x02arrival";
const gapsMax = 16;
const labelBytesMax = 512;
const olderPerBatch = 64;
const none: readonly Known[] = [];

/**
 * This record follows those of a move, and the target stores it at its own position. The source has
 * sent all records of the last `rememberedMs`, and those of all resends after `resendsLostUpTo`.
 */
export function arrivalRecord(rememberedMs: Millis, resendsLostUpTo: number): KeyedRecord {
  // No target takes it for expired.
  const position = { ...start, major: Number.MAX_SAFE_INTEGER };
  return {
    key: arrivalKey,
    fingerprint: "0".repeat(fingerprintBytes),
    position,
    outcome: `${rememberedMs} ${resendsLostUpTo}`,
  };
}

export function isArrival({ key }: Keyed): boolean {
  return key === arrivalKey;
}

export class AdoptedRecords implements State {
  readonly tags: readonly number[] = [adoptedTag];
  /** Those that arrived without `storedMark`. */
  readonly older: OlderAdoptedRecords;
  /**
   * No evicted record that may be of a resend has a greater major. Replicated. Null until the first resend or arrival, because
   * checkpoints before 0.5.0 have no count.
   */
  resendsEvictedUpTo: number | null = null;
  readonly #countMax: number;
  #files: DataFiles;
  #store: RecordStore;
  #reserve: Reserve | null = null;
  /** Not replicated. In ascending order. */
  #gaps: Gap[] = [];
  /** Not replicated. The major at which records have last arrived. */
  #arrivedAt = -1;

  /** Keeps the newest records, twice `countMax` of them. Older ones may be in the reserve. */
  constructor(countMax: number, files: DataFiles = new DataFiles()) {
    this.older = new OlderAdoptedRecords(countMax);
    this.#countMax = 2 * countMax;
    this.#files = files;
    this.#store = storeIn(files);
  }

  get isBlank(): boolean {
    return this.older.size === 0 && this.#store.index.size === 0;
  }

  get heldBytes(): number {
    return this.older.heldBytes + this.#store.heldBytes + (this.#reserve?.heldBytes ?? 0);
  }

  /** Replicated. */
  get hasReserve(): boolean {
    return this.#reserve !== null;
  }

  /** Call it again when records have been dropped. */
  openReserve(): void {
    if (this.#reserve === null) this.#store.index.sortTies();
    this.#reserve?.close();
    this.#reserve = new Reserve(this.#store, this.#countMax);
    this.#countEvictions(-1);
    this.#arrivedAt = Math.max(this.#arrivedAt, this.horizon);
  }

  /** The records of this request, if it was applied before its keys moved here. */
  find(keyed: Keyed, position: Position): readonly Known[] {
    if (this.isBlank) return none;
    const { index } = this.#store;
    const majorMin = position.major - ageMicrosMax;
    if (this.#reserve === null) this.#evicted(this.#store.evict(this.#countMax, majorMin), position);
    else if (index.size > 0 && index.major(index.oldest) < majorMin) {
      // As in `IdempotencyTable.find`, a replica that looks ahead must not change what enters its reserve.
      this.#evicted(index.major(index.at(index.countBefore({ ...start, major: majorMin }) - 1)), position);
    }
    if (this.older.size === 0 && index.find(keyed.key).length === 0) return none;
    return [
      ...this.older.find(keyed, position).map((record) => ({ ...record, outcome: () => record.outcome })),
      ...this.#idsOf(keyed).filter((id) => index.major(id) >= majorMin).map((id) => this.#store.known(id)),
    ];
  }

  /** Whatever records are missing, here or at a move's source, their data had arrived by this major. Replicated. */
  get horizon(): number {
    const { index } = this.#store;
    const arrival = index.find(arrivalKey).at(-1);
    // A reserve makes room first, so the last added record may be older than an evicted one.
    const rank = index.size - this.#countMax + Number(this.hasReserve);
    return Math.max(
      arrival === undefined ? -1 : index.major(arrival),
      rank >= 0 ? index.major(index.at(rank)) : -1,
    );
  }

  get gaps(): readonly Gap[] {
    return this.#gaps;
  }

  set gaps(gaps: readonly Gap[]) {
    this.#gaps = [...gaps];
  }

  /** That of the oldest record with this idempotency key. It evicts nothing. */
  majorOf(key: string): number | undefined {
    return this.#store.majorOf(key);
  }

  /** The position of some request with this idempotency key. It evicts nothing, so a read may call it. */
  positionOf(key: string): Position | undefined {
    const [id] = this.#store.index.find(key);
    if (id !== undefined) return this.#store.known(id).position;
    for (const record of this.older) if (plainKey(record.key) === plainKey(key)) return record.position;
  }

  has(record: KeyedRecord): boolean {
    return this.older.has(record) ||
      this.#idsOf(record).some((id) => this.#store.index.checksum(id) === checksumOf(record));
  }

  #idsOf({ key, fingerprint }: Keyed): readonly number[] {
    const { index } = this.#store;
    return index.find(key).filter((id) => index.fingerprint(id) === fingerprint);
  }

  /** All records, in batches. With `data`, most of those that do not belong to it are skipped. */
  async *all(data?: DataFilter): AsyncGenerator<readonly KeyedRecord[]> {
    if (data === undefined || this.older.mayHave(data)) yield* batches([...this.older]);
    yield* this.#store.from(start, data);
  }

  /** Takes the records of a `remember` command. `keys`: the moving keys, unless logs move. */
  take(position: Position, reader: Reader, keys?: DataFilter): void {
    const isStored = skipsMark(reader);
    if (skipsMark(reader) && !this.hasReserve) this.openReserve();
    const records: KeyedRecord[] = [];
    for (let record; (record = readKeyedRecord(reader)) !== null;) records.push(record);
    if (!isStored) return records.forEach((record) => this.older.keep(record));
    this.#arrivedAt = position.major;
    const [first] = records;
    if (first === undefined || !isArrival(first)) return this.#add(records, labelOf(records, keys), position);
    const [rememberedMs = 0, resendsLostUpTo = -1] = first.outcome.split(" ").map(Number);
    this.#addGap(rememberedMs);
    this.#countEvictions(Math.min(resendsLostUpTo, position.major));
    // With its position as the outcome, it equals no earlier one.
    this.keep({ ...first, position, outcome: formatPosition(position) });
  }

  /** Stores a record that stays when data leaves. */
  keep(record: KeyedRecord): void {
    this.#countEvictions(-1);
    this.#add([record], "", record.position);
  }

  #countEvictions(upTo: number): void {
    const { index } = this.#store;
    // The first move may have overfilled the store before its arrival record.
    const before = this.resendsEvictedUpTo ?? (index.size >= this.#countMax ? index.major(index.oldest) : -1);
    this.resendsEvictedUpTo = Math.max(before, upTo);
  }

  #add(records: readonly KeyedRecord[], label: string, now: Position): void {
    let major = this.#store.runs.reduce((last, { id }) => Math.max(last, id.major), start.major);
    for (const record of records) {
      if (this.has(record)) continue;
      const key = { ...record, checksum: checksumOf(record) };
      this.#reserve?.makeRoom(0);
      this.#files.announce(this.#store.add(key, record, { ...start, major: ++major }, label));
      if (this.#reserve === null) this.#evicted(this.#store.evict(this.#countMax, 0), now);
      else this.#reserve.added(record.key, record.position);
    }
    this.expire(now);
  }

  /** With a reserve, evicts the expired records, and counts all that it has evicted. All replicas must call it at the same commands. */
  expire(now: Position): void {
    const reserve = this.#reserve;
    if (reserve === null) return;
    reserve.expire(now.major - ageMicrosMax);
    this.#evicted(reserve.evictedUpTo, now);
    reserve.evictedUpTo = -1;
  }

  #evicted(major: number, now: Position): void {
    if (major < 0) return;
    this.#addGap(0);
    if (this.resendsEvictedUpTo !== null) this.#countEvictions(Math.min(major, now.major));
  }

  /** Positions of other groups prove nothing about this group's order, so a gap is placed at the last arrival. */
  #addGap(olderMs: Millis): void {
    if (olderMs === Infinity) return;
    const gaps = this.#gaps;
    gaps.push({ major: this.#arrivedAt, olderMs });
    const isRepeated = gaps.at(-2)?.major === this.#arrivedAt;
    if (!isRepeated && gaps.length <= gapsMax) return;
    const at = isRepeated ? gaps.length - 2 : 0;
    const [earlier, later] = [gaps[at]!, gaps[at + 1]!];
    gaps.splice(at, 2, { major: later.major, olderMs: Math.min(earlier.olderMs, later.olderMs) });
  }

  /** Drops the records that came with data which the group has deleted because another owns it. */
  forget(data: DataFilter): void {
    this.older.forget(data);
    const runs = this.#store.runs.filter(({ label }) => label !== "" && isWithin(label, data));
    this.#store.drop(runs);
    if (this.hasReserve && runs.length > 0) this.openReserve();
  }

  captureKeys(): CapturedKeys {
    // Replicas repack the runs of a reserve at different times.
    const [older, stored] = [
      [...this.older],
      this.#store.captureKeys(this.hasReserve ? "position" : "arrival"),
    ];
    return async function* (view) {
      yield* batches(older);
      yield* stored(view);
    };
  }

  /** The store follows the older records. Checkpoints before version 5 have only those. */
  snapshot(): Items {
    return storeItems(this.#store, this.older.snapshot());
  }

  restore(_position: Position, files: DataFiles, hasMetadata = false): Loader {
    const [older, store] = [this.older.restore(), storeIn(files)];
    const stored = new StoreLoader(store, () => {
      older.finish();
      this.#reserve?.close();
      [this.#files, this.#store, this.#reserve] = [files, store, null];
      this.resendsEvictedUpTo = null;
      this.#arrivedAt = this.horizon;
      this.#gaps = [{ major: this.#arrivedAt, olderMs: 0 }];
    });
    const loaders = hasMetadata ? [stored, older] : [older];
    return {
      measure: (bytes, at, end) => loaders.at(-1)!.measure(bytes, at, end),
      take(bytes, at, end): boolean {
        if (!loaders.at(-1)!.take(bytes, at, end)) loaders.pop();
        return loaders.length > 0;
      },
      takeMetadata: (tag, head, address) => stored.takeMetadata(tag, head, address),
      complete: () => stored.complete(),
      finish: stored.finish,
    };
  }

  clear(_position: Position, files: DataFiles): void {
    this.older.clear();
    this.resendsEvictedUpTo = null;
    this.#reserve?.close();
    [this.#files, this.#store, this.#reserve] = [files, storeIn(files), null];
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.#store.moved(head, from, to);
  }

  /** Adds nothing if there is no record. */
  addTo(hash: Hash): void {
    this.older.addTo(hash);
    this.#store.index.addTo(hash);
  }
}

function skipsMark(reader: Reader): boolean {
  const isMarked = reader.left > 0 && reader.bytes[reader.at] === storedMark;
  if (isMarked) reader.skip(1);
  return isMarked;
}

function storeIn(files: DataFiles): RecordStore {
  return new RecordStore(files, { tag: adoptedTag, group: 0, holdsItems: false });
}

function checksumOf({ outcome, scope = "" }: KeyedRecord): number {
  return new Hash().text(outcome).text(scope).integer() >>> 0;
}

/** A record without a scope stands for all data that later moves bring from its group, so it must not leave with this one. */
function labelOf(records: readonly KeyedRecord[], keys: DataFilter | undefined): string {
  if (records.some(({ scope }) => scope === undefined)) return "";
  const label = keys === undefined ? namesOf(records.map(({ scope }) => scope!)) : encodeScope([keys.names]);
  return label.length <= labelBytesMax ? label : "";
}

function* batches(records: readonly KeyedRecord[]): Generator<readonly KeyedRecord[]> {
  for (let at = 0; at < records.length; at += olderPerBatch) yield records.slice(at, at + olderPerBatch);
}
