/**
 * Writes records to a log at their original offsets. It is safe to interrupt and repeat: existing records are
 * compared rather than written again.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { AppendResult, Log, LogInfo, LogRecord } from "../../../services/api.ts";
import type { NumberedRecord } from "../../formats/entries.ts";
import type { Retry } from "./retry.ts";

/** Limits of one append: large enough to be fast, and small enough for every node. */
const batchRecords = 1_000;
const batchBytes = 512 << 10;

/** Splits the records into batches that fit in one append. */
export function* batchesOf<T extends { readonly bytes: Uint8Array }>(
  records: readonly T[],
): Generator<readonly T[]> {
  for (let from = 0; from < records.length;) {
    let to = from + 1;
    let bytes = records[from]!.bytes.byteLength;
    while (to < records.length && to - from < batchRecords) {
      bytes += records[to]!.bytes.byteLength;
      if (bytes > batchBytes) break;
      to++;
    }
    yield records.slice(from, to);
    from = to;
  }
}

export interface RecordCounts {
  records: number;
  /** Records that already existed. */
  existing: number;
  /** Records that were skipped because the log starts after them. */
  trimmed: number;
}

export function noRecords(): RecordCounts {
  return { records: 0, existing: 0, trimmed: 0 };
}

export interface WriterOptions {
  /** The writer adds to them. */
  readonly counts: RecordCounts;
  readonly call: { readonly timeoutMs?: number };
  readonly withRetries: Retry;
}

export class LogWriter {
  readonly #log: Log;
  readonly #options: WriterOptions;
  /** Names the generation, so that no offset is used in a log that was deleted and created again. */
  readonly #call: WriterOptions["call"] & { readonly generation: number | undefined };
  /** The oldest offset that the log keeps, and the one that its next record gets. */
  readonly #first: number;
  #next: number;
  /** The offset of the first record that this writer has appended. */
  firstWritten = Infinity;

  constructor(log: Log, { first, next, generation }: LogInfo, options: WriterOptions) {
    this.#log = log;
    this.#first = first;
    this.#next = next;
    this.#options = options;
    this.#call = { ...options.call, generation };
  }

  /**
   * Records with consecutive offsets. Throws `exists-differently` if the log has others at these offsets, and
   * `unexpected-offset` if it ends before them.
   */
  async write(records: readonly NumberedRecord[]): Promise<void> {
    for (const batch of batchesOf(records)) await this.#options.withRetries(() => this.#append(batch));
  }

  async #append(records: readonly NumberedRecord[]): Promise<void> {
    const { offset } = records[0]!;
    if (offset > this.#next) {
      throw new CarillonError(
        "unexpected-offset",
        `Cannot write record ${offset} of log "${this.#log.name}": the log's next offset is ${this.#next}`,
        { facts: { next: this.#next, offset } },
      );
    }
    const known = records.filter((record) => record.offset < this.#next);
    await this.#compare(known);
    const fresh = records.slice(known.length);
    if (fresh.length > 0) {
      const result = await this.#appendAtTail(fresh);
      const isMoved = !result.ok && result.next !== this.#next;
      this.#next = result.next;
      // Either an earlier attempt was applied after all, or another client is appending. The comparison decides.
      if (isMoved) return await this.#append(records);
      this.firstWritten = Math.min(this.firstWritten, fresh[0]!.offset);
    }
    const { counts } = this.#options;
    const trimmed = known.filter((record) => record.offset < this.#first).length;
    counts.trimmed += trimmed;
    counts.existing += known.length - trimmed;
    counts.records += fresh.length;
  }

  #appendAtTail(records: readonly NumberedRecord[]): Promise<AppendResult> {
    const values = records.map(({ type, bytes }) => ({ type, bytes }));
    const appendedAtMs = records.map((record) => record.appendedAtMs);
    return this.#log.appendAll(values, { expect: this.#next, ...this.#call, appendedAtMs });
  }

  async #compare(records: readonly NumberedRecord[]): Promise<void> {
    // Trimmed records cannot be compared.
    const kept = records.filter(({ offset }) => offset >= this.#first);
    for (let at = 0; at < kept.length;) {
      const page = await this.#log.read({
        from: kept[at]!.offset,
        limit: kept.length - at,
        clamp: true,
        ...this.#call,
      });
      const found = new Map(page.records.map((record) => [record.offset, record]));
      for (; at < kept.length && kept[at]!.offset < page.next; at++) {
        const record = found.get(kept[at]!.offset);
        if (record !== undefined && !isSame(kept[at]!, record)) throw this.#differs(kept[at]!.offset);
      }
      if (page.records.length === 0) return;
    }
  }

  #differs(offset: number): CarillonError {
    return new CarillonError(
      "exists-differently",
      `Cannot write record ${offset} of log "${this.#log.name}": the log has another record there`,
      { facts: { log: this.#log.name, offset } },
    );
  }
}

/** Throws if the log has records, and ends before the saved ones begin. */
export function checkReaches(info: LogInfo, { name, first }: Pick<LogInfo, "name" | "first">): void {
  if (info.next >= first || info.first === info.next) return;
  throw new CarillonError(
    "exists-differently",
    `Cannot write record ${first} of log "${name}": it has other records, and its next offset is ${info.next}`,
  );
}

function isSame({ type, bytes }: NumberedRecord, record: LogRecord): boolean {
  const other = record.bytes();
  return type === record.type && bytes.byteLength === other.byteLength &&
    bytes.every((byte, at) => byte === other[at]);
}
