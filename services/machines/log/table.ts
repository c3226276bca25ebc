/**
 * All logs of one group (docs/design/store.md#many-logs). A log is a packed row. It is an object only while it has a tail:
 * records that are not in a data file yet. A log whose next offset is 0 has no row.
 */
import { orderedKey, PackedMap } from "../../memory/packed_map.ts";
import type { DataFiles } from "../store/data_files.ts";
import { Records, type RecordsHost } from "./records.ts";
import { itemOverheadBytes } from "./stored_map.ts";
import { tombstoneOffset } from "./tombstone.ts";
import { LogsView } from "./view.ts";
import { Floor } from "./floor.ts";

/** A full data file takes this many tails, the oldest ones, which bounds the work of that step. */
export const tailsPerFile = 1_024;
/**
 * Beyond that, a group may have one tail for this many bytes of a data file.
 *
 * With only `tailsPerFile` tails, each record would get a run of its own as soon as more logs than that are busy.
 */
const fileBytesPerTail = 2_048;
const evictionsMax = 16;

export class LogTable implements RecordsHost {
  readonly files: DataFiles;
  readonly floor: Floor;
  readonly runs: PackedMap = new PackedMap();
  /** The row of a log with a tail may be out of date. */
  readonly rows: PackedMap = new PackedMap();
  readonly totals = {
    logs: 0,
    records: 0,
    bytes: 0,
    tombstones: 0,
    trimmed: 0,
    tailBytes: 0,
    bufferBytes: 0,
  };
  /** The logs with a tail, and the `#spent` ones. */
  readonly #open = new Map<string, Records>();
  /** Logs that have completed a run, and keep its memory for the next until the data file is full. */
  readonly #spent = new Set<string>();
  /** The tails by age and name, so that a restored replica has the same order as the others. */
  readonly #tails = new PackedMap();
  /** A command looks its log up several times. */
  #recent: Records | undefined;
  #lastId = 0;

  constructor(files: DataFiles) {
    this.files = files;
    this.floor = new Floor(files);
    files.beforeFull(() => this.#fillFile());
  }

  /** Without the tails, which are bounded like the active data file. */
  get heldBytes(): number {
    const { rows, runs, totals } = this;
    return this.floor.heldBytes + rows.heldBytes + runs.heldBytes +
      itemOverheadBytes * (runs.size + totals.trimmed);
  }

  /** Valid until the next change of the table. */
  get(name: string): Records | undefined {
    if (this.#recent?.name === name) return this.#recent;
    const open = this.#open.get(name);
    const row = open === undefined ? this.rows.get(name) : undefined;
    return this.#recent = open ?? (row && new Records(this, name, row));
  }

  /** Sorted by name. */
  *all(): Generator<Records, void> {
    for (const [name, row] of this.rows.entries()) yield this.#open.get(name) ?? new Records(this, name, row);
  }

  /** Every change of a log is made through this. */
  change(name: string, act: (log: Records) => void): void {
    const log = this.get(name) ?? new Records(this, name, [this.newId()]);
    const { tail, tail: { count } } = log;
    this.count(log, -1);
    act(log);
    log.extracted = null;
    this.count(log, 1);
    if (log.tail !== tail || count === 0) this.put(log);
  }

  /** Call this after an append. It moves the oldest tails into the data file if there are too many. */
  evict(): void {
    const { fileBytes } = this.files;
    for (let left = evictionsMax; left > 0 && this.#tails.size > tailsPerFile; left--) {
      if (this.#tails.size * fileBytesPerTail <= fileBytes && this.totals.tailBytes <= fileBytes) return;
      this.#fill(this.#oldest(1)[0]!);
    }
  }

  /** Numbers the logs in the index of runs. The numbers are not stored. */
  newId(): number {
    return ++this.#lastId;
  }

  /** Stores a log without counting it. Only a restore calls this and `count` directly. */
  put(log: Records): void {
    const { name, tail } = log;
    if (log.tailKey !== null) this.#tails.delete(log.tailKey);
    log.tailKey = tail.count === 0 ? null : orderedKey(tail.major(tail.first)) + name;
    if (log.tailKey !== null) this.#tails.set(log.tailKey, [name.length]);
    if (tail.heldBytes > 0) this.#open.set(name, log);
    else if (this.#open.size > 0) this.#open.delete(name);
    if (tail.heldBytes > 0 && tail.count === 0) this.#spent.add(name);
    else if (this.#spent.size > 0) this.#spent.delete(name);
    if (log.next > 0) this.rows.set(name, log.row);
    else this.rows.delete(name);
    this.#recent = log.next > 0 ? log : undefined;
  }

  count({ first, next, roughBytes, tail }: Records, sign: 1 | -1): void {
    const { totals } = this;
    if (first === tombstoneOffset) totals.tombstones += sign;
    else if (next > 0) totals.logs += sign;
    if (first > 0) totals.trimmed += sign;
    totals.records += sign * (next - first);
    totals.bytes += sign * roughBytes;
    totals.tailBytes += sign * tail.used;
    totals.bufferBytes += sign * tail.heldBytes;
  }

  /** With `only`, the view has the runs of all logs, but is otherwise valid for that log alone. */
  view(isTimed: boolean, only?: string): LogsView {
    const open = only === undefined ? this.#open.values() : [this.get(only) ?? []].flat();
    return new LogsView(this.rows.view(), this.runs.view(), this.floor.view(), open, isTimed);
  }

  #fillFile(): void {
    for (const name of [...this.#spent, ...this.#oldest(tailsPerFile).sort()]) this.#fill(name);
  }

  #fill(name: string): void {
    this.change(name, (log) => log.fill());
  }

  #oldest(count: number): string[] {
    const names: string[] = [];
    for (const [key, row] of this.#tails.entries()) if (names.push(key.slice(-row[0]!)) === count) break;
    return names;
  }
}
