/**
 * The jobs of one log that wait, have an id, or are kept aside (docs/design/services.md#waiting-jobs). Invariants:
 *
 *  - A job is either open or waiting for a consumer, never both.
 *  - A record before the log's first offset is a job only while it is kept, and is kept only while it is unfinished.
 *  - A waiting row from the consumer's `next` on was left by a seek. It is void, and goes when it is reached or due.
 *  - The tables `skipped` and `hastened` have only records of the log that the consumer has yet to reach, and that are not cancelled.
 */
import type { Micros } from "../../../core/ids.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import type { Extent } from "../log/outcome.ts";
import type { StoredRecord } from "../log/tail_run.ts";
import { isCancelled, setCancelled, uncancelledUntil } from "./cancelled.ts";
import type { Consumer, Open } from "./consumer.ts";
import { encodeKept } from "./kept.ts";
import type { QueueRows } from "./rows.ts";
import { consumerKey, consumersOf, type QueueState } from "./state.ts";
import { offsetOf, type QueueRow, type Table, type TableKind, tableOf } from "./tables.ts";

/** One command changes about this many rows of a table, at most. */
export const rowsPerStep = 1_024;
/** With more waiting jobs than this, due retries take turns with new jobs instead of preceding them. */
export const crowdedFrom = 1_000;
/** Precedes the name of a schedule in the table `ids`. UTF-8 never has this byte. */
export const scheduledMark = "\xff";
/** The text of the waiting row of a postponed job. Without an attempt, it would pass for a delayed one. */
export const postponedMark = "p";
/** The tables whose rows end with their records. */
const trimmedKinds: readonly TableKind[] = [
  "delays",
  "cancelled",
  "kept",
  "ids",
  "waiting",
  "reasons",
  "skipped",
  "hastened",
];
const exceptions = ["skipped", "hastened"] as const;

/** The id or the schedule of a job, as a binary string. */
export interface StoredNames {
  readonly id?: string;
  readonly schedule?: string;
}

export class Jobs {
  readonly #state: QueueState;
  readonly #rows: QueueRows;
  readonly #log: string;
  readonly #extent: Extent;

  /** Valid while the log has this extent. */
  constructor(state: QueueState, log: string, extent: Extent) {
    this.#state = state;
    this.#rows = state.rows;
    this.#log = log;
    this.#extent = extent;
  }

  /** Whether the record has been trimmed, and not kept aside. */
  isGone(offset: number): boolean {
    return offset < this.#extent.first && this.#get("kept", offset) === undefined;
  }

  /** The first offset from `from` on that has a row; Infinity if there is none. */
  firstIn(kind: TableKind, from: number, consumer = ""): number {
    const [row] = this.#rows.entries(this.#table(kind, consumer), orderedKey(from));
    return row === undefined ? Infinity : offsetOf(row.key);
  }

  waiting(name: string, { next }: Consumer, offset: number): Open | undefined {
    const row = offset < next ? this.#get("waiting", offset, name) : undefined;
    return row && openOf(row);
  }

  /** When the first of the consumer's waiting jobs is due; Infinity if there is none. */
  soonest(name: string): Micros {
    const [row] = this.#rows.byDue(this.#table("waiting", name));
    return row?.numbers[0] ?? Infinity;
  }

  /** When a consumer that reaches the record may get it: 0 without a delay, and Infinity if it was cancelled. */
  dueOf(offset: number): Micros {
    return this.#get("delays", offset)?.numbers[0] ?? (this.#isCancelled(offset) ? Infinity : 0);
  }

  /** Whether a record that the consumer has yet to reach was cancelled or made due for it alone. */
  exceptionFor(name: string, offset: number): "skipped" | "hastened" | undefined {
    return exceptions.find((kind) => this.#get(kind, offset, name) !== undefined);
  }

  delay(offset: number, due: Micros, begun: Micros): void {
    if (this.#isCancelled(offset)) return;
    this.#rows.set(this.#table("delays"), orderedKey(offset), [due, begun]);
  }

  /** Lets the consumers at the tail reach new delayed records, so that no take has to. With many consumers, only the first few do. */
  passDelayed({ first, next }: Extent, now: Micros): void {
    let steps = 4 * rowsPerStep;
    for (const [name, consumer] of consumersOf(this.#state, this.#log)) {
      if ((steps -= Math.max(next - first, 256)) < 0) return;
      if (Math.max(consumer.next, this.#extent.first) !== first) continue;
      this.#state.consumers.edit(consumerKey(this.#log, name))!.next = next;
      for (let offset = first; offset < next; offset++) this.reach(name, offset, now);
    }
  }

  /** Drops some of the log's delays that have ended. */
  expire(now: Micros, limit: number): void {
    const table = this.#table("delays");
    for (const { key, numbers } of this.#rows.byDue(table)) {
      if (numbers[0]! > now || limit-- === 0) return;
      this.#rows.delete(table, key);
      // Without a consumer, the job still waits for the first one.
      if (this.#get("ids", offsetOf(key)) && !consumersOf(this.#state, this.#log).next().done) {
        this.collect(offsetOf(key));
      }
    }
  }

  /** Gives an id to a new record. A job that has it is cancelled if it waits, and otherwise only loses it. */
  identify(offset: number, id: string, now: Micros): void {
    const earlier = this.#offsetOf(id);
    if (earlier !== undefined && !this.cancel(id, now)) this.#dropId(earlier);
    this.#rows.set(this.#table("offsets"), id, [offset]);
    this.#rows.set(this.#table("ids"), orderedKey(offset), [], id);
  }

  /** Names the schedule of a record that has no id. The row ends like that of an id. */
  markScheduled(offset: number, schedule: string): void {
    this.#rows.set(this.#table("ids"), orderedKey(offset), [], scheduledMark + schedule);
  }

  /** Gives a replayed job the text that it had in the table `ids`, unless another job has that id by now. */
  rename(offset: number, text: string): void {
    if (this.#get("ids", offset) !== undefined || this.#offsetOf(text) !== undefined) return;
    if (!text.startsWith(scheduledMark)) this.#rows.set(this.#table("offsets"), text, [offset]);
    this.#rows.set(this.#table("ids"), orderedKey(offset), [], text);
  }

  namesOf(offset: number): StoredNames | undefined {
    const text = this.#get("ids", offset)?.text;
    if (text === undefined) return undefined;
    return text.startsWith(scheduledMark) ? { schedule: text.slice(1) } : { id: text };
  }

  /** Whether some consumer has neither finished the job nor has it under a lease. */
  isCancellable(id: string, now: Micros): boolean {
    const offset = this.#offsetOf(id);
    if (offset === undefined) return false;
    const consumers = [...consumersOf(this.#state, this.#log)];
    return consumers.length === 0 ||
      consumers.some(([name, one]) => this.#needs(name, one, offset) && !isLeased(one.open.get(offset), now));
  }

  /** Never ends a lease that still runs: commit votes rely on that. */
  cancel(id: string, now: Micros): boolean {
    if (!this.isCancellable(id, now)) return false;
    const offset = this.#offsetOf(id)!;
    for (const [name, { open }] of consumersOf(this.#state, this.#log)) {
      if (isLeased(open.get(offset), now)) continue;
      if (open.has(offset)) this.#state.consumers.edit(consumerKey(this.#log, name))!.delete(offset);
      this.#leave(name, offset);
    }
    this.#delete("delays", offset);
    if (offset >= this.#extent.first) setCancelled(this.#rows, this.#log, [offset]);
    this.#dropId(offset);
    this.collect(offset);
    return true;
  }

  /** Lets a job wait that is not open. */
  wait(
    name: string,
    offset: number,
    { due, lease, tries }: Omit<Open, "isBack">,
    begun: Micros,
    mark = "",
  ): void {
    this.#rows.set(this.#table("waiting", name), orderedKey(offset), [due, begun, lease, tries], mark);
  }

  /**
   * Makes a record a new job of one consumer, unless that has yet to finish it. The record is kept aside if the log no longer has it.
   * Returns false if there is no such consumer or offset.
   */
  give(name: string, record: StoredRecord, now: Micros): boolean {
    const { offset } = record;
    const consumer = this.#state.consumers.edit(consumerKey(this.#log, name));
    if (consumer === undefined || offset >= this.#extent.next) return false;
    consumer.next = Math.max(consumer.next, this.#extent.first);
    if (this.isGone(offset)) {
      this.#rows.set(this.#table("kept"), orderedKey(offset), [], "", encodeKept(record));
    }
    // After a seek, the consumer may have yet to reach it, and a waiting row would be void.
    this.#delete("skipped", offset, name);
    if (!this.#needs(name, consumer, offset)) this.wait(name, offset, { due: now, lease: 0, tries: 0 }, now);
    return true;
  }

  /** For a consumer that starts at `from`. A repeated seek continues where it was. */
  beginInheriting(name: string, from: number): void {
    const table = this.#table("inherits", name);
    if (this.#rows.get(table, "")?.numbers[0] === from) return;
    if (this.firstIn("kept", from) === Infinity) this.#rows.delete(table, "");
    else this.#rows.set(table, "", [from, from, this.#extent.first]);
  }

  /** Gives a consumer the delayed jobs that it would have reached, had retention not passed them. Returns false if it has to be repeated. */
  inherit(name: string, consumer: Consumer): boolean {
    const table = this.#table("inherits", name);
    const [from, next = 0, end = 0] = this.#rows.delete(table, "")?.numbers ?? [];
    if (from === undefined) return true;
    const others = [...this.#rows.tables(this.#log)].filter(({ kind }) => kind === "waiting");
    let steps = rowsPerStep;
    for (
      const { key } of this.#rows.entries(
        this.#table("kept"),
        orderedKey(next),
        orderedKey(Math.min(end, consumer.next)),
      )
    ) {
      const offset = offsetOf(key);
      if (steps-- === 0) {
        this.#rows.set(table, "", [from, offset, end]);
        return false;
      }
      if (this.#needs(name, consumer, offset)) continue;
      for (const other of others) {
        const row = this.#rows.get(other, key);
        const [due = 0, begun = 0, , tries] = row?.numbers ?? [];
        // Retries, postponements and replays belong to one consumer.
        if (tries !== 0 || due <= begun || row!.text === postponedMark) continue;
        this.wait(name, offset, { due, lease: 0, tries }, begun);
        break;
      }
    }
    return true;
  }

  /** Opens up to `limit` of the waiting jobs that are due, the earliest first. */
  openDue(name: string, consumer: Consumer, now: Micros, limit: number): void {
    const table = this.#table("waiting", name);
    // A delivery raises one of the two counters, so takes of a single job alternate too.
    const half = limit + (consumer.retried + consumer.next) % 2 >> 1;
    const fresh = this.#extent.next - consumer.next;
    let retries = this.#rows.size(table) > crowdedFrom ? Math.max(half, limit - fresh) : limit;
    let steps = rowsPerStep;
    for (const row of this.#rows.byDue(table)) {
      const [offset, open] = [offsetOf(row.key), openOf(row)];
      if (open.due > now || limit <= 0 || steps-- === 0 || open.tries > 0 && retries-- <= 0) return;
      this.#rows.delete(table, row.key);
      if (offset >= consumer.next) continue;
      consumer.set(offset, open);
      limit--;
    }
  }

  /** The first offset from `from` on for which a take has to call `reach`. */
  plainUntil(name: string, from: number): number {
    return Math.min(
      this.firstIn("delays", from),
      uncancelledUntil(this.#rows, this.#log, from),
      this.firstIn("waiting", from, name),
      this.firstIn("skipped", from, name),
      this.firstIn("hastened", from, name),
    );
  }

  /** Returns whether a record that the consumer has just reached is delivered now. A delayed one waits instead. */
  reach(name: string, offset: number, now: Micros): boolean {
    const exception = this.exceptionFor(name, offset);
    this.#leave(name, offset);
    if (exception === "hastened") this.wait(name, offset, { due: now, lease: 0, tries: 0 }, now);
    if (exception !== undefined) return false;
    const [due = 0, begun = 0] = this.#get("delays", offset)?.numbers ?? [];
    if (due <= now) return !this.#isCancelled(offset);
    this.wait(name, offset, { due, lease: 0, tries: 0 }, begun);
    return false;
  }

  /** Ends a job of one consumer. */
  end(name: string, consumer: Consumer, offset: number): void {
    if (consumer.open.has(offset)) consumer.delete(offset);
    else this.#delete("waiting", offset, name);
    if (this.#rows.isEmpty) return;
    this.#delete("reasons", offset, name);
    this.collect(offset);
  }

  /** Frees the id and the kept record of a job, unless some consumer needs it. */
  collect(offset: number): void {
    if (offset >= this.#extent.first && this.#get("ids", offset) === undefined) return;
    for (const [name, one] of consumersOf(this.#state, this.#log)) if (this.#needs(name, one, offset)) return;
    this.#delete("kept", offset);
    // A consumer that is created later would still get a delayed record.
    if (this.#get("delays", offset) === undefined) this.#dropId(offset);
  }

  /** Advances a consumer that skips the records before `to` past those with ids, and frees these. Returns false if it has to be repeated. */
  skipIds(consumer: Consumer, to: number, spared?: ReadonlySet<number>): boolean {
    let steps = rowsPerStep;
    for (const { key } of this.#rows.entries(this.#table("ids"), orderedKey(consumer.next), orderedKey(to))) {
      if (spared?.has(offsetOf(key))) continue;
      if (steps-- === 0) return false;
      consumer.next = offsetOf(key) + 1;
      this.collect(offsetOf(key));
    }
    return true;
  }

  /**
   * For a seek, after `next` is set: ends the open jobs, and the waiting ones before `from`. Kept records from there on stay jobs,
   * since the consumer will not reach them again, and so do the `spared` ones. Returns false if it has to be repeated.
   */
  restart(
    name: string,
    consumer: Consumer,
    from: number,
    now: Micros,
    spared?: ReadonlySet<number>,
  ): boolean {
    for (const offset of [...consumer.open.keys()].sort((a, b) => a - b)) {
      if (spared?.has(offset) || offset >= from && offset < this.#extent.first && !this.isGone(offset)) {
        consumer.set(offset, { lease: now, due: now, tries: 0, isBack: true });
      } else this.end(name, consumer, offset);
    }
    let steps = rowsPerStep;
    for (const { key } of this.#rows.entries(this.#table("waiting", name), "", orderedKey(from))) {
      if (spared?.has(offsetOf(key))) continue;
      if (steps-- === 0) return false;
      this.end(name, consumer, offsetOf(key));
    }
    for (const kind of exceptions) {
      const table = this.#table(kind, name);
      for (const { key } of this.#rows.entries(table, "", orderedKey(consumer.next))) {
        if (steps-- === 0) return false;
        this.#rows.delete(table, key);
      }
    }
    return true;
  }

  /** How far one command may trim, of the way from `from` to `to`. It is beyond `from` if `to` is. */
  trimStep(from: number, to: number, waitingMax: number = rowsPerStep): number {
    for (const table of this.#trimmedTables().toReversed()) {
      let steps = table.kind === "waiting" ? waitingMax : rowsPerStep;
      for (const { key } of this.#rows.entries(table, orderedKey(from), orderedKey(to))) {
        if (steps-- > 0) continue;
        to = offsetOf(key);
        break;
      }
    }
    return to;
  }

  /** Drops the rows of trimmed records. Those that are `spared` stay jobs. */
  trim(from: number, to: number, spared?: ReadonlySet<number>): void {
    for (const table of this.#trimmedTables()) {
      const isForUnreached = table.kind === "delays" || table.kind === "cancelled";
      for (const { key } of this.#rows.entries(table, orderedKey(from), orderedKey(to))) {
        if (!isForUnreached && spared?.has(offsetOf(key))) continue;
        if (table.kind === "ids") this.#dropId(offsetOf(key));
        else this.#rows.delete(table, key);
      }
    }
  }

  /** The records of the log before `to` that wait for some consumer, in order, each with its earliest due time. */
  waitingBefore(to: number): readonly (readonly [offset: number, due: Micros])[] {
    const dues = new Map<number, Micros>();
    for (const table of this.#rows.tables(this.#log)) {
      if (table.kind !== "waiting") continue;
      for (
        const { key, numbers } of this.#rows.entries(table, orderedKey(this.#extent.first), orderedKey(to))
      ) {
        dues.set(offsetOf(key), Math.min(numbers[0]!, dues.get(offsetOf(key)) ?? Infinity));
      }
    }
    return [...dues].sort(([a], [b]) => a - b);
  }

  #isCancelled(offset: number): boolean {
    return offset >= this.#extent.first && isCancelled(this.#rows, this.#log, offset);
  }

  #trimmedTables(): readonly Table[] {
    return [...this.#rows.tables(this.#log)].filter(({ kind }) => trimmedKinds.includes(kind));
  }

  #needs(name: string, { next, open }: Consumer, offset: number): boolean {
    if (offset >= next) {
      return offset >= this.#extent.first && this.#get("skipped", offset, name) === undefined;
    }
    return open.has(offset) || this.#get("waiting", offset, name) !== undefined;
  }

  #leave(name: string, offset: number): void {
    this.#delete("waiting", offset, name);
    this.#delete("reasons", offset, name);
    for (const kind of exceptions) this.#delete(kind, offset, name);
  }

  #offsetOf(id: string): number | undefined {
    return this.#rows.get(this.#table("offsets"), id)?.numbers[0];
  }

  #dropId(offset: number): void {
    const row = this.#delete("ids", offset);
    if (row !== undefined) this.#rows.delete(this.#table("offsets"), row.text);
  }

  #get(kind: TableKind, offset: number, consumer = ""): QueueRow | undefined {
    const table = this.#table(kind, consumer);
    return this.#rows.size(table) === 0 ? undefined : this.#rows.get(table, orderedKey(offset));
  }

  #delete(kind: TableKind, offset: number, consumer = ""): QueueRow | undefined {
    const table = this.#table(kind, consumer);
    return this.#rows.size(table) === 0 ? undefined : this.#rows.delete(table, orderedKey(offset));
  }

  #table(kind: TableKind, consumer = ""): Table {
    return tableOf(this.#log, kind, consumer);
  }
}

function openOf({ numbers }: QueueRow): Open {
  return { due: numbers[0]!, lease: numbers[2]!, tries: numbers[3]!, isBack: true };
}

function isLeased(open: Open | undefined, now: Micros): boolean {
  return open !== undefined && !open.isBack && open.due > now;
}
