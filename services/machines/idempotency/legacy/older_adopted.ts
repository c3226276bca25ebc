/**
 * Reads the `remember` commands that releases before 0.4.0 stored in journals, and their records in checkpoints. Those
 * commands narrow and evict records by their whole scopes while they are applied, so the records stay in memory until they expire.
 */
import { comparePositions, type Position } from "../../../../core/position.ts";
import { Writer } from "../../../memory/bytes.ts";
import { lazyItems } from "../../log/lazy_items.ts";
import type { Hash } from "../../../memory/hash.ts";
import type { Keyed } from "../../command.ts";
import type { Loader } from "../../restore.ts";
import {
  IdempotencyLoader,
  type IdempotencyRecord,
  type KeyedRecord,
  keyedRecordBytes,
  writeKeyedRecord,
} from "../record.ts";
import { type DataFilter, except, mayHave, narrowed, summarized } from "../scope.ts";
import { ageMicrosMax } from "../table.ts";
import { plainKey } from "../tenant.ts";
import type { Items } from "../../snapshot.ts";

const none: readonly KeyedRecord[] = [];

/** The memory of a record besides its texts. */
const recordBytes = 400;
const recordsPerSummary = 256;

export class OlderAdoptedRecords {
  readonly #countMax: number;
  /**
   * By `nameOf`. Each group records its own part of a transaction, so a request has several records
   * if the keys of several parts have moved here.
   */
  #records = new Map<string, readonly KeyedRecord[]>();
  /** The major of the newest record's position. */
  #newest = 0;
  #heldBytes = 0;
  /** Each record is in a summary, or else among the unsummarized ones. Not replicated. */
  #summaries: string[] = [];
  #unsummarized: KeyedRecord[] = [];

  /** Keeps at least `countMax` requests, and at most twice as many. */
  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  get size(): number {
    return this.#records.size;
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** The records of this request, if it was applied before its keys moved here. */
  find(keyed: Keyed, { major }: Position): readonly IdempotencyRecord[] {
    if (this.size === 0) return none;
    if (major - this.#newest > ageMicrosMax) this.#hold([]);
    const found = this.#records.get(nameOf(keyed)) ?? none;
    return found.length > 0 && major - found[0]!.position.major > ageMicrosMax ? none : found;
  }

  has(record: KeyedRecord): boolean {
    const known = this.#records.get(nameOf(record)) ?? none;
    return known.some(({ outcome, scope }) => outcome === record.outcome && scope === record.scope);
  }

  *[Symbol.iterator](): Generator<KeyedRecord> {
    for (const records of this.#records.values()) yield* records;
  }

  /** False if no record belongs to the data. */
  mayHave(data: DataFilter): boolean {
    const records = this.#unsummarized;
    while (records.length >= recordsPerSummary) {
      this.#summaries.push(summarized(records.splice(-recordsPerSummary).map(({ scope }) => scope)));
    }
    return this.#summaries.some((summary) => mayHave(summary, data)) ||
      records.some((record) => narrowed(record, data) !== null);
  }

  keep(record: KeyedRecord): void {
    if (this.has(record)) return;
    this.#newest = Math.max(this.#newest, record.position.major);
    const name = nameOf(record);
    this.#records.set(name, [...this.#records.get(name) ?? none, record]);
    this.#unsummarized.push(record);
    this.#heldBytes += heldBy(record);
    // A Map finds its first entry slowly once many have been deleted.
    if (this.size > 2 * this.#countMax) this.#evict();
  }

  /** Keeps the newest requests, since a move may bring old ones after another has brought some that are still retried. */
  #evict(): void {
    const requests = [...this.#records];
    // 0.2.0 evicts in arrival order. Scopes arrive only once no replica runs it.
    if (requests.some(([, records]) => records[0]!.scope !== undefined)) {
      requests.sort(([, a], [, b]) => comparePositions(a[0]!.position, b[0]!.position));
    }
    this.#hold(requests.slice(-this.#countMax));
  }

  /** Drops what the records have of data that the group has deleted because another owns it. */
  forget(data: DataFilter): void {
    if (!this.mayHave(data)) return;
    const kept = except(data);
    const before = [...this];
    const after = before.map((record) => narrowed(record, kept));
    if (after.every((record, at) => record === before[at])) return;
    this.#hold([]);
    for (const record of after) if (record !== null) this.keep(record);
  }

  /** Derives everything from the records, so that a replica restored from a checkpoint evicts at the same command. */
  #hold(records: readonly (readonly [string, readonly KeyedRecord[]])[]): void {
    this.#records = new Map(records);
    this.#newest = 0;
    this.#summaries = [];
    this.#unsummarized = [...this];
    this.#heldBytes = this.#unsummarized.reduce((sum, record) => sum + heldBy(record), 0);
    for (const { position } of this.#unsummarized) this.#newest = Math.max(this.#newest, position.major);
  }

  snapshot(): Items {
    return lazyItems(serialized([...this]));
  }

  restore(): Loader {
    const restored = new OlderAdoptedRecords(this.#countMax);
    return new IdempotencyLoader((record) => {
      if (restored.has(record)) return false;
      restored.keep(record);
      return true;
    }, () => {
      this.#hold([...restored.#records]);
    });
  }

  clear(): void {
    this.#hold([]);
  }

  /** Adds nothing if no record has ever arrived. */
  addTo(hash: Hash): void {
    for (const { key, fingerprint, position, outcome } of this) {
      hash.text(key).text(fingerprint).number(position.major).text(outcome);
    }
  }
}

function* serialized(records: readonly KeyedRecord[]): Generator<Uint8Array, void> {
  for (const record of records) {
    const writer = new Writer(keyedRecordBytes(record));
    writeKeyedRecord(writer, record);
    yield writer.out;
  }
  yield new Uint8Array(1);
}

function heldBy({ key, outcome, scope = "" }: KeyedRecord): number {
  return recordBytes + 2 * key.length + outcome.length + scope.length;
}

function nameOf({ key, fingerprint }: Keyed): string {
  return fingerprint + plainKey(key);
}
