/**
 * The consumers of one group's logs. They share a replica with the logs, so deliveries are ordered with all other
 * changes to a record. Time is measured by command timestamps, so a lease expires at the same command at every
 * replica.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { consumerName } from "../log/command.ts";
import type { LogMachine } from "../log/machine.ts";
import { logOutcomes, type Offsets } from "../log/outcome.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import type { Claim } from "../parking/claims.ts";
import { badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { ItemLoader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import type { Content } from "../../memory/content.ts";
import { orderedKey } from "../../memory/packed_map.ts";
import { readRecord, type StoredRecord } from "../log/tail_run.ts";
import { appendDelayed, delay, delaysAfter, postpone } from "./legacy/bounded_delays.ts";
import { queueClaims } from "./claims.ts";
import { clearLetter } from "./clear.ts";
import { replayLetters } from "./letters.ts";
import * as command from "./command.ts";
import { type Due, readDues, type Timing } from "./command.ts";
import { type Consumer, delayedMax, openMax, type QueueStats } from "./consumer.ts";
import {
  appendJobs,
  cancelJob,
  delayJobs,
  dropKept,
  oldestActive,
  postponeJobs,
  timeJobs,
  trimFinished,
} from "./job_ops.ts";
import { rememberForgotten } from "./forgotten.ts";
import { Jobs } from "./jobs.ts";
import { changeJob } from "./one_job.ts";
import { beginRestore, placeConsumer, restoreRows } from "./restore.ts";
import { isPausedByRestore } from "./restoring.ts";
import type { QueueResult, Running, Target } from "./result.ts";
import { adoptRows } from "./row_copy.ts";
import type { QueueRows } from "./rows.ts";
import { appendSlot, schedule, unschedule } from "./schedules.ts";
import { settle } from "./settle.ts";
import { tableOf } from "./tables.ts";
import { ensureConsumer, roomOf, take } from "./take.ts";
import { bytesOf, ConsumersLoader, sectionOf } from "./snapshot.ts";
import { itemsOf, mergePiece, piecesOf } from "./transfer.ts";
import { lazyItems } from "../log/lazy_items.ts";
import type { DataFiles } from "../store/data_files.ts";
import {
  consumerKey,
  consumersOf,
  type CurrentQueues,
  delayedIn,
  queueNames,
  QueueState,
  type QueuesView,
} from "./state.ts";

/** Only an append or a cancellation has an idempotency key. One that is refused leaves the key unused. */
const outcomes: Outcomes = {
  write(result) {
    const { kind } = result as QueueResult;
    return kind === "appended" || kind === "unexpected" || kind === "deleted"
      ? logOutcomes.write(result)
      : null;
  },
  read: logOutcomes.read,
};

export type { QueueStats };
export type { DispositionResult, LeasedRecord, QueueResult, Running } from "./result.ts";

/** The reader is after the name of the log, which this group serves. */
const handlers: Readonly<Record<number, (target: Target, reader: Reader) => QueueResult>> = {
  [command.opAppendJobs]: appendJobs,
  [command.opCancel]: cancelJob,
  [command.opReplay]: (target, reader) => replayLetters(target, reader, false),
  [command.opReplayV2]: (target, reader) => replayLetters(target, reader, true),
  [command.opClearLetter]: clearLetter,
  [command.opChangeJob]: changeJob,
  [command.opSchedule]: (target, reader) => schedule(target, reader, false),
  [command.opScheduleV2]: (target, reader) => schedule(target, reader, true),
  [command.opUnschedule]: unschedule,
  [command.opSlot]: (target, reader) => appendSlot(target, reader, false),
  [command.opSlotWithRuns]: (target, reader) => appendSlot(target, reader, true),
  [command.opDelayJobs]: delayJobs,
  [command.opPostponeJobs]: postponeJobs,
  [command.opTrimKeeping]: (target, reader) => trimFinished(target, reader, true),
  [command.opDropKept]: dropKept,
  [command.opRestoreRows]: (target, reader) => restoreRows(target, reader, false),
  [command.opRestoreRowsV2]: (target, reader) => restoreRows(target, reader, true),
  [command.opBeginRestore]: beginRestore,
  [command.opPlaceConsumer]: placeConsumer,
};

const addingSchedules: readonly number[] = [
  command.opSchedule,
  command.opScheduleV2,
  command.opRestoreRows,
  command.opRestoreRowsV2,
];

const uncountedMax = 1_024;

export class QueueMachine implements Machine {
  readonly outcomes: Outcomes = outcomes;
  /** For quotas: a log or its queue has changed. Null: any may have. */
  onChange: ((log: string | null) => void) | null = null;
  /** Called when a schedule may have been added. */
  onSchedule: () => void = () => {};
  readonly #logs: LogMachine;
  #state: QueueState;
  readonly #watchers = new Map<string, Set<() => void>>();
  /** The logs that have changed since the totals were updated. */
  readonly #uncounted = new Set<string>();

  constructor(logs: LogMachine) {
    this.#logs = logs;
    this.#state = new QueueState(logs.files);
    logs.onTrim = (log, offset) => this.jobs(log).trim(0, offset);
    logs.onChange = (log) => this.#recount(log);
    logs.onDelete((log) => {
      for (const [name] of consumersOf(this.#state, log)) this.#state.forget(log, name);
      this.#state.delays.delete(log);
      this.rows.clear(log);
    });
  }

  apply(position: Position, reader: Reader): QueueResult {
    const op = reader.u8();
    const log = reader.binary(reader.u8());
    if (!reader.ok || log === "") return badRequest;
    const result = this.#apply(op, position, reader, log);
    if (result.kind !== "bad-request") this.#changed(log);
    if (addingSchedules.includes(op)) this.onSchedule();
    return result;
  }

  claims(_position: Position, reader: Reader): readonly Claim[] {
    return queueClaims(reader);
  }

  #apply(op: number, position: Position, reader: Reader, log: string): QueueResult {
    const now = position.major;
    if (this.#logs.isElsewhere(log)) return this.#logs.refusal(log)!;
    const [target, handler] = [this.#target(position, log), handlers[op]];
    if (handler !== undefined) return this.#logs.refusal(log) ?? handler(target, reader);
    if (op === command.opTrimFinished) return trimFinished(target, reader, false);
    if (op === command.opAppendDelayed) return appendDelayed(target, reader);
    if (op === command.opDelay) return delay(target, reader);
    const name = reader.binary(reader.u8());
    if (op === command.opPostpone) return postpone(target, reader, name);
    if (!reader.ok || !consumerName.test(name)) return badRequest;
    switch (op) {
      case command.opTake:
      case command.opTakeV2:
        return take(target, reader, name, op === command.opTakeV2);
      case command.opTakeBy:
        return now > reader.u53() && reader.ok ? { kind: "late" } : take(target, reader, name, true);
      case command.opTakeFlagged:
        return now > reader.u53() && reader.ok
          ? { kind: "late" }
          : take(target, reader, name, true, reader.u8());
      case command.opSettle:
      case command.opSettleV2:
      case command.opSettleV3:
        return settle(target, reader, name, op);
      case command.opSeek:
      case command.opSeekV2:
      case command.opSeekV3:
        return this.#seek(target, reader, name, op);
      case command.opForget:
      case command.opForgetV2:
        return this.#forget(target, reader, name, op);
      case command.opCreateConsumer:
        return this.#create(target, reader, name);
      default:
        return badRequest;
    }
  }

  /** Changes a queue on behalf of another service's command. The log must have no `refusal`. */
  change<T>(position: Position, log: string, act: (target: Target) => T): T {
    const result = act(this.#target(position, log));
    this.#changed(log);
    return result;
  }

  /** Like `LogMachine.appendAt`, for a job with a delay or an id. */
  appendAt(position: Position, log: string, record: Content, timing: Timing): Offsets | null {
    const offsets = this.#logs.appendAt(position, log, [record]);
    if (offsets !== null) this.change(position, log, (target) => timeJobs(target, offsets, timing));
    return offsets;
  }

  #target(position: Position, log: string): Target {
    return { state: this.#state, logs: this.#logs, log, jobs: this.jobs(log), position };
  }

  /** This and `rows` are for reading, until the next command. */
  jobs(log: string): Jobs {
    return new Jobs(this.#state, log, this.#logs.extent(log));
  }

  get rows(): QueueRows {
    return this.#state.rows;
  }

  /** A record that is kept aside; null if there is none at this offset. */
  async kept(log: string, offset: number): Promise<StoredRecord | null> {
    const row = this.rows.get(tableOf(log, "kept"), orderedKey(offset));
    return row === undefined ? null : readRecord(await this.rows.body(row), 0, offset, true);
  }

  /** The reason of the last retry of an unfinished job that had one. */
  async lastError(log: string, name: string, offset: number): Promise<string | undefined> {
    const row = this.rows.get(tableOf(log, "reasons", name), orderedKey(offset));
    return row && new TextDecoder().decode(await this.rows.body(row));
  }

  /** Valid until the next command. */
  get current(): CurrentQueues {
    return this.#state;
  }

  /** The state as it is now. */
  view(): QueuesView {
    return this.#state.view();
  }

  get heldBytes(): number {
    const { consumers, delays, rows } = this.#state;
    if (!rows.isEmpty || this.#state.reservedBytes > 0) this.stats();
    return consumers.heldBytes + delays.heldBytes + rows.heldBytes + this.#state.reservedBytes;
  }

  heldBytesOf(log: string): number {
    let bytes = (this.#state.delays.get(log)?.heldBytes ?? 0) + this.rows.footprint(log).heldBytes;
    for (const [, consumer] of consumersOf(this.#state, log)) {
      bytes += consumer.heldBytes + this.#state.reservedFor(log, consumer);
    }
    return bytes;
  }

  /** What a queue has in the data files besides the records of its log. */
  bytesOf(log: string): number {
    return this.rows.footprint(log).bytes;
  }

  /** The consumers of a log, by name. They are valid until the next command. */
  of(log: string): ReadonlyMap<string, Consumer> {
    return new Map(consumersOf(this.#state, log));
  }

  consumer(log: string, name: string): Consumer | undefined {
    return this.#state.consumers.get(consumerKey(log, name));
  }

  /** See `delayedIn`. */
  delayed(log: string, now: Micros): readonly Due[] {
    return delayedIn(this.#state, log, this.#logs.extent(log).first, now);
  }

  /** See `queueNames`. */
  logs(from?: string): Iterable<string> {
    return queueNames(this.#state, from);
  }

  /** By consumer, and the log's own delays under "". No list is empty. */
  running(log: string, now: Micros, view: QueuesView = this.#state): ReadonlyMap<string, readonly Running[]> {
    const delayed = delayedIn(view, log, this.#logs.extent(log).first, now);
    const all = new Map([["", delayed.map(([offset, due]) => ({ offset, due, begun: 0 }))]]);
    for (const [name, { open }] of consumersOf(view, log)) {
      const dues = Array.from(
        open,
        ([offset, { due, lease, settledAt }]) => ({ offset, due, begun: settledAt ?? lease }),
      );
      all.set(name, dues.filter(({ due, begun }) => due > Math.max(now, begun)));
    }
    return new Map([...all].filter(([, running]) => running.length > 0));
  }

  /** The oldest record of a log that a consumer still needs; Infinity if there is no consumer. */
  needed(log: string): number {
    const { first } = this.#logs.extent(log);
    let needed = oldestActive(this.#state, log, first);
    for (const { kind, consumer } of this.rows.tables(log)) {
      if (kind === "waiting") needed = Math.min(needed, this.jobs(log).firstIn(kind, first, consumer));
    }
    return needed;
  }

  /** When a take will next find a record that `available` does not count; Infinity if never. */
  soonest(log: string, name: string): Micros {
    const consumer = this.consumer(log, name);
    if (consumer === undefined || isPausedByRestore(this.rows, log)) return Infinity;
    const mayOpen = this.rows.hasJobs(log) && roomOf(this.#state, log, consumer) > 0;
    return Math.min(consumer.soonest, mayOpen ? this.jobs(log).soonest(name) : Infinity);
  }

  /**
   * How many records a take would find, not counting those that have become due since the last one. Infinity if the log
   * has been deleted or has moved.
   */
  available(log: string, name: string): number {
    if (this.#logs.refusal(log) !== null) return Infinity;
    if (isPausedByRestore(this.rows, log)) return 0;
    const { first, next } = this.#logs.extent(log);
    const consumer = this.consumer(log, name);
    if (consumer === undefined) return next - first;
    const due = this.rows.countDue(tableOf(log, "waiting", name), this.#state.lastLease);
    return consumer.ready +
      Math.min(due + next - Math.max(consumer.next, first), roomOf(this.#state, log, consumer));
  }

  /** The consumers and delays of a log, for `adopt` in another group. */
  pieces(log: string): Iterable<Uint8Array> {
    return piecesOf(this.#state, log);
  }

  items(log: string): Iterable<Uint8Array> {
    return itemsOf(this.#state, log);
  }

  /** Like `adopt`, for a piece of `RowCopy`. */
  adoptRows(log: string, piece: Reader): boolean {
    const isValid = adoptRows(this.rows, log, piece);
    this.onSchedule();
    return isValid;
  }

  /** Returns false if the piece is malformed. */
  adopt(position: Position, log: string, piece: Reader): boolean {
    this.#state.lastLease = position.major;
    return mergePiece(this.#state, log, piece);
  }

  /** Totals over all consumers. */
  stats(): QueueStats {
    for (const log of this.#uncounted) {
      for (const [name, consumer] of consumersOf(this.#state, log)) {
        this.#state.count(log, name, consumer, this.#logs.isElsewhere(log) ? null : this.#logs.extent(log));
      }
    }
    this.#uncounted.clear();
    return { ...this.#state.totals };
  }

  #recount(log: string): void {
    this.onChange?.(log);
    if (this.#uncounted.size >= uncountedMax) this.stats();
    if (this.#state.consumers.size > 0) this.#uncounted.add(log);
  }

  /** As `LogMachine.watch`, for the consumers of a log. */
  watch(log: string, changed: () => void): () => void {
    const watchers = this.#watchers.get(log) ?? new Set();
    this.#watchers.set(log, watchers.add(changed));
    return () => {
      watchers.delete(changed);
      if (watchers.size === 0 && this.#watchers.get(log) === watchers) this.#watchers.delete(log);
    };
  }

  /** True until the first lease, consumer or delay. */
  get isBlank(): boolean {
    return this.#state.lastLease === 0 && this.rows.isEmpty;
  }

  digest(): string {
    const hash = new Hash().number(this.#state.lastLease);
    for (const item of bytesOf(this.#state)) hash.bytes(item);
    for (const log of this.rows.logs()) {
      for (const table of this.rows.tables(log)) {
        for (const { address } of this.rows.entries(table)) hash.number(this.#logs.files.checksum(address));
      }
    }
    return hash.digest();
  }

  snapshot(): Items {
    return lazyItems(sectionOf(this.view()));
  }

  restore(_position?: Position, files?: DataFiles): ItemLoader {
    return new ConsumersLoader(
      files ?? this.#logs.files,
      (state) => this.#replace(state),
      (log) => this.#logs.extent(log, files),
    );
  }

  moved(head: Reader, from: number, to: number): boolean {
    return this.rows.moved(head, from, to);
  }

  clear(_position?: Position, files: DataFiles = this.#logs.files): void {
    this.#replace(new QueueState(files));
  }

  #replace(state: QueueState): void {
    this.#state = state;
    this.onChange?.(null);
    this.onSchedule();
    for (const watchers of [...this.#watchers.values()]) for (const changed of watchers) changed();
  }

  #forget(target: Target, reader: Reader, name: string, op: number): QueueResult {
    const { log, jobs, position } = target;
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const consumer = this.#state.consumers.edit(consumerKey(log, name));
    const { next } = this.#logs.extent(log);
    if (consumer && !(jobs.skipIds(consumer, next) && jobs.restart(name, consumer, next, position.major))) {
      return { kind: "partial" };
    }
    this.rows.clear(log, name);
    if (consumer !== undefined && op === command.opForgetV2) rememberForgotten(target, name);
    return { kind: "forgotten", existed: this.#state.forget(log, name) };
  }

  /** Invalidates the consumer's current leases. */
  #seek(target: Target, reader: Reader, name: string, op: number): QueueResult {
    const isV2 = op !== command.opSeek;
    const { log, jobs, position: { major: now } } = target;
    const isTail = reader.u8() === 1;
    const from = reader.u53();
    const unfinished = readDues(reader, isV2);
    if (!reader.done || unfinished.length > openMax + (isV2 ? delayedMax : 0)) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const { first, next } = this.#logs.extent(log);
    if (!isTail && from > next) return { kind: "past-tail", next };
    const consumer = ensureConsumer(target, name, isV2 ? now : 0);
    const delays = delaysAfter(this.#state, log, now);
    // A seek to the first offset asks for all that the log has, which includes the kept jobs.
    const wanted = isTail ? Math.max(0, next - from) : from === first ? 0 : from;
    this.#state.lastLease = now;
    const resumed = Math.max(first, wanted);
    const kept = new Map(
      unfinished.filter(([offset]) =>
        offset < resumed && !jobs.isGone(offset) && jobs.dueOf(offset) < Infinity
      ),
    );
    const spared = new Set(kept.keys());
    let isWhole = jobs.skipIds(consumer, resumed, spared);
    if (isWhole) consumer.next = resumed;
    if (!this.rows.has(log)) consumer.clear();
    else isWhole &&= jobs.restart(name, consumer, wanted, now, spared);
    if (isWhole) jobs.beginInheriting(name, wanted);
    isWhole &&= jobs.inherit(name, consumer);
    // Also between the steps, or retention could pass these.
    for (const [offset, until] of kept) {
      if (offset >= consumer.next) continue;
      consumer.delete(offset);
      this.rows.delete(tableOf(log, "waiting", name), orderedKey(offset));
      const due = Math.max(now, until, jobs.dueOf(offset), delays?.keyOf(offset) ?? 0);
      const open = { lease: now, due, tries: 0, isBack: true };
      if (due > now && op === command.opSeekV3) jobs.wait(name, offset, open, now);
      else consumer.set(offset, open);
    }
    return isWhole ? { kind: "sought", next: consumer.next } : { kind: "partial" };
  }

  /** Leaves an existing consumer unchanged. */
  #create(target: Target, reader: Reader, name: string): QueueResult {
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(target.log)) return { kind: "gone" };
    const now = this.#state.lastLease = target.position.major;
    const consumer = ensureConsumer(target, name, now);
    return target.jobs.inherit(name, consumer)
      ? { kind: "sought", next: consumer.next }
      : { kind: "partial" };
  }

  #changed(log: string): void {
    this.#recount(log);
    const watchers = this.#watchers.get(log);
    if (watchers !== undefined) { for (const changed of watchers) changed(); }
  }
}
