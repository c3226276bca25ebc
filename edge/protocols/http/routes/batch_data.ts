/** The results of a batch's calls, with the fields of the library's results, within a limit for all their values. */
import { errorFrom } from "../../../../core/reasons.ts";
import type * as api from "../../../../services/api.ts";
import { OverwrittenEntry } from "../../../../services/kv/overwritten.ts";
import type { BatchCall } from "../../../formats/batch_body.ts";
import { entryData, type Format, jobData, keyData, outcomeData } from "../../../formats/documents.ts";

/** A response stays small enough for the operating system's buffers, whether its client reads or not. */
const batchValueBytesMax = 1 << 20;
/** What an entry or job in a list counts for, besides its key and value. */
const itemBytes = 100;

export type Data = Record<string, unknown>;

export class BatchData {
  readonly #format: Format;
  #valueBytes = 0;

  constructor(format: Format) {
    this.#format = format;
  }

  /** Throws `too-large`, but never for a write that has been applied, except for a take. */
  of({ verb, options }: BatchCall, index: number, result: unknown): Data {
    const format = this.#format;
    switch (verb.name) {
      case "get": {
        const { entry, position } = result as { readonly entry: api.Entry | null; readonly position: string };
        return { index, entry: this.#entry(entry), position };
      }
      case "add": {
        const { keyBytes: _, ...added } = result as api.Entry;
        return { index, ...added, ...keyData(result as api.Entry) };
      }
      case "scan": {
        const { entries, cursor, position } = result as api.Page;
        const keysOnly = (options as api.ScanOptions).keysOnly === true;
        this.#reserve(entries, keysOnly);
        return {
          index,
          entries: entries.map((entry) => entryData(format, entry, keysOnly)),
          cursor,
          position,
        };
      }
      case "txn": {
        const txn = result as api.TxnResult;
        if (!txn.ok) return { index, ...txn };
        if (txn.results.some(({ kind }) => kind === "get" || kind === "list")) {
          this.#reserve(txn.results.flatMap(entriesOf));
        }
        return { index, ...txn, results: txn.results.map((outcome) => outcomeData(format, outcome)) };
      }
      case "appendTo": {
        const all = result as readonly api.Appended[];
        const { log: _, first: __, next: ___, ...shared } = all[0]!;
        return { index, results: all.map(({ log, first, next }) => ({ log, first, next })), ...shared };
      }
      case "take": {
        const taken = result as api.Taken;
        this.#reserve(taken.jobs);
        const jobs = taken.jobs.map((job) => jobData(format, job));
        return { index, ...taken, jobs };
      }
      default: {
        const written = result as api.WriteResult | api.DeleteResult;
        return written.ok === false && "current" in written
          ? { index, ...written, current: this.#entry(written.current) }
          : { index, ...written };
      }
    }
  }

  #entry(entry: api.Entry | null): Data | null {
    if (entry === null) return null;
    if (entry instanceof OverwrittenEntry) return entryData(this.#format, entry, true);
    this.#count(entry.bytes().byteLength, true);
    return entryData(this.#format, entry, false);
  }

  #reserve(items: readonly (api.Entry | api.Job)[], keysOnly = false): void {
    let bytes = 0;
    for (const item of items) {
      bytes += itemBytes + (item.key?.length ?? 0) + (keysOnly ? 0 : item.bytes().byteLength);
    }
    if (bytes > 0) this.#count(bytes, items.length === 1);
  }

  /** The first value is returned however large it is. */
  #count(bytes: number, isOneValue: boolean): void {
    if (this.#valueBytes + bytes > batchValueBytesMax && !(isOneValue && this.#valueBytes === 0)) {
      throw errorFrom("too-large", {
        action: `return ${bytes} bytes`,
        text: `the results of a batch hold at most ${batchValueBytesMax}`,
        remark: "; nothing was written, so send this call again as a request of its own",
      }, { retryable: true, facts: { limit: batchValueBytesMax, valueBytes: bytes } });
    }
    this.#valueBytes += bytes;
  }
}

function entriesOf(outcome: api.TxnOutcome): readonly api.Entry[] {
  if (outcome.kind === "list") return outcome.entries;
  return outcome.kind === "get" && outcome.entry !== null ? [outcome.entry] : [];
}
