/** A point-in-time view of logs, whose records can be read while the logs change. */
import type { FilesView } from "../store/view.ts";
import { bodyAt, extractOfRow, type LogExtract, type Records } from "./records.ts";
import { endOfRecord, readRecord, type StoredRecord } from "./tail_run.ts";
import type { PackedView } from "../../memory/packed_map.ts";
import { type Run, runsOf } from "./runs.ts";
import { tombstoneOffset } from "./tombstone.ts";
import type { StoredView } from "./stored_map.ts";

export interface LogView extends LogExtract {
  readonly isDeleted: boolean;
  /** Positions contain timestamps. */
  readonly isTimed: boolean;
  runs(): Iterable<Run>;
}

/** All logs of a group, by stored name. */
export class LogsView {
  /** See floor.ts. */
  readonly floor: StoredView<number>;
  readonly #rows: PackedView;
  readonly #runs: PackedView;
  readonly #open = new Map<string, ReturnType<Records["extract"]>>();
  readonly #isTimed: boolean;

  /** Tails are append-only, so capturing one only requires noting where it ends. */
  constructor(
    rows: PackedView,
    runs: PackedView,
    floor: StoredView<number>,
    open: Iterable<Records>,
    isTimed: boolean,
  ) {
    this.#rows = rows;
    this.floor = floor;
    this.#runs = runs;
    this.#isTimed = isTimed;
    for (const log of open) if (log.tail.count > 0) this.#open.set(log.name, log.extracted ??= log.extract());
  }

  /** The logs that have been written or deleted, sorted. */
  names(from?: string): Iterable<string> {
    return this.#rows.keys(from);
  }

  namesWithTail(): Iterable<string> {
    return [...this.#open.keys()].sort();
  }

  extract(name: string): LogExtract | undefined {
    const open = this.#open.get(name);
    if (open !== undefined) {
      const { id, first, next, roughBytes, tail, used } = open;
      const data = tail.data.subarray(0, used);
      return { id, first, next, roughBytes, tail: { first: tail.first, count: tail.count, data } };
    }
    const row = this.#rows.get(name);
    return row && extractOfRow(row);
  }

  /** Undefined if the log has never been written. */
  get(name: string): LogView | undefined {
    const log = this.extract(name);
    if (log === undefined) return undefined;
    const { id, first, next, roughBytes, tail } = log;
    const runs = (): Iterable<Run> => runsOf(this.#runs, id);
    return {
      id,
      first,
      next,
      roughBytes,
      tail,
      runs,
      isDeleted: first === tombstoneOffset,
      isTimed: this.#isTimed,
    };
  }

  /** The runs of all logs. */
  runs(): Iterable<Run> {
    return runsOf(this.#runs, 0, Number.MAX_SAFE_INTEGER);
  }
}

/** Yields all records in order, one run at a time. */
export async function* recordsOf(
  { first, tail, runs, isTimed }: LogView,
  files: FilesView,
): AsyncGenerator<readonly StoredRecord[]> {
  for (const run of runs()) {
    const item = await files.item(run.address);
    yield kept(item, bodyAt(item), run, first, isTimed);
  }
  if (tail.count > 0) yield kept(tail.data, 0, tail, first, isTimed);
}

/** The records from `at` on. Those with offsets below `from` have been trimmed. */
function kept(
  bytes: Uint8Array,
  at: number,
  { first, count }: { readonly first: number; readonly count: number },
  from: number,
  isTimed: boolean,
): readonly StoredRecord[] {
  const records: StoredRecord[] = [];
  for (let offset = first; offset < first + count; offset++) {
    if (offset >= from) records.push(readRecord(bytes, at, offset, isTimed));
    at = endOfRecord(bytes, at);
  }
  return records;
}
