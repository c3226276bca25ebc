/**
 * The consumers of one group's logs. They share a replica with the logs, so deliveries are ordered with all other
 * changes to a record. Time is measured by command timestamps, so a lease expires at the same command at every
 * replica.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { consumerName, generationOf } from "../log/command.ts";
import type { LogMachine } from "../log/machine.ts";
import { logOutcomes, type LogResult, type Refusal } from "../log/outcome.ts";
import type { Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { type Claim, logUpdateClaim } from "../parking/claims.ts";
import { type BadRequest, badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import {
  deadLettersOf,
  type Disposition,
  type Due,
  opAppendDelayed,
  opCreateConsumer,
  opDelay,
  opForget,
  opPostpone,
  opSeek,
  opSeekV2,
  opSettle,
  opSettleV2,
  opTake,
  opTakeBy,
  opTakeV2,
  opTrimFinished,
  readDisposition,
  readDues,
} from "./command.ts";
import { Consumer, delayedMax, type Open, openMax, type QueueStats } from "./consumer.ts";
import { OffsetHeap } from "./heap.ts";
import { bytesOf, ConsumersLoader, sectionOf } from "./snapshot.ts";
import { itemsOf, mergePiece, piecesOf } from "./transfer.ts";
import { lazyItems } from "../log/lazy_items.ts";
import type { DataFiles } from "../store/data_files.ts";
import { consumerKey, consumersOf, delayedIn, queueNames, QueueState, type QueuesView } from "./state.ts";

export interface LeasedRecord {
  readonly offset: number;
  /** The number of delivery attempts, including this one. */
  readonly tries: number;
}

/** A lease or delay that has not ended. `begun` is 0 for the delay of a record that was never delivered. */
export interface Running {
  readonly offset: number;
  readonly due: Micros;
  readonly begun: Micros;
}

/** `lost`: another command has redelivered the record. `no-dead-letter-log`: the dead-letter log is deleted or elsewhere. */
export type DispositionResult = "fine" | "lost" | "no-dead-letter-log";

export type QueueResult =
  | {
    readonly kind: "taken";
    readonly lease: number;
    readonly records: readonly LeasedRecord[];
    /** These have exhausted their attempts. The caller must dead-letter them. */
    readonly spent: readonly LeasedRecord[];
    /** The single record is delivered alone; see `isSuspect`. */
    readonly isolated?: true;
  }
  /** The take was ordered after its last timestamp. Nothing was changed. */
  | { readonly kind: "late" }
  | { readonly kind: "settled"; readonly results: readonly DispositionResult[] }
  | { readonly kind: "forgotten"; readonly existed: boolean }
  /** `next`: the first record that has not been delivered to the consumer. */
  | { readonly kind: "sought"; readonly next: number }
  /** The requested offset is beyond the tail. */
  | { readonly kind: "past-tail"; readonly next: number }
  /** The delays are set, or the log is trimmed as far as its consumers allow. */
  | { readonly kind: "applied" }
  | TooManyDelays
  /** The result of a delayed append. */
  | Extract<LogResult, { readonly kind: "appended" | "unexpected" }>
  | Refusal
  | BadRequest;

/** The log would have more than `delayedMax` delayed records. Nothing was changed. */
export interface TooManyDelays {
  readonly kind: "too-many-delays";
}

/** Only a delayed append has an idempotency key. One that is refused leaves the key unused. */
const outcomes: Outcomes = {
  write(result) {
    const { kind } = result as QueueResult;
    return kind === "appended" || kind === "unexpected" ? logOutcomes.write(result) : null;
  },
  read: logOutcomes.read,
};

export type { QueueStats };

/** How long the caller has to dead-letter exhausted records before another take reports them. */
const deadLetterMicros = 10_000_000;

/** Bounds the exhausted records of one take, since its caller waits until they are dead-lettered. */
const spentMax = 100;
const uncountedMax = 1_024;

export class QueueMachine implements Machine {
  readonly outcomes: Outcomes = outcomes;
  readonly #logs: LogMachine;
  #state: QueueState = new QueueState();
  readonly #watchers = new Map<string, Set<() => void>>();
  /** The logs that have changed since the totals were updated. */
  readonly #uncounted = new Set<string>();

  constructor(logs: LogMachine) {
    this.#logs = logs;
    logs.onChange = (log) => this.#recount(log);
    logs.onDelete((log) => {
      for (const [name] of consumersOf(this.#state, log)) this.#state.forget(log, name);
      this.#state.delays.delete(log);
    });
  }

  apply(position: Position, reader: Reader): QueueResult {
    const op = reader.u8();
    const log = reader.binary(reader.u8());
    if (!reader.ok || log === "") return badRequest;
    const result = this.#apply(op, position, reader, log);
    if (result.kind !== "bad-request") this.#changed(log);
    return result;
  }

  claims(_position: Position, reader: Reader): readonly Claim[] {
    const op = reader.u8();
    const logs = [reader.binary(reader.u8())];
    if (op === opSettle || op === opSettleV2) {
      reader.skip(reader.u8());
      const deadLetters = reader.binary(reader.u8());
      if (deadLetters !== "" && deadLetters !== logs[0]) logs.push(deadLetters);
    }
    return logs.map(logUpdateClaim);
  }

  #apply(op: number, position: Position, reader: Reader, log: string): QueueResult {
    const now = position.major;
    if (this.#logs.isElsewhere(log)) return this.#logs.refusal(log)!;
    if (op === opTrimFinished) return this.#trim(reader, log);
    if (op === opAppendDelayed) return this.#append(position, reader, log);
    if (op === opDelay) return this.#delay(now, reader, log);
    const name = reader.binary(reader.u8());
    if (op === opPostpone) return this.#postpone(now, reader, log, name);
    if (!reader.ok || !consumerName.test(name)) return badRequest;
    switch (op) {
      case opTake:
      case opTakeV2:
        return this.#take(now, reader, log, name, op === opTakeV2);
      case opTakeBy:
        return now > reader.u53() && reader.ok ? { kind: "late" } : this.#take(now, reader, log, name, true);
      case opSettle:
      case opSettleV2:
        return this.#settle(position, reader, log, name, op === opSettleV2);
      case opSeek:
      case opSeekV2:
        return this.#seek(now, reader, log, name, op === opSeekV2);
      case opForget:
        return this.#forget(reader, log, name);
      case opCreateConsumer:
        return this.#create(now, reader, log, name);
      default:
        return badRequest;
    }
  }

  /** Valid until the next command. */
  get current(): QueuesView {
    return this.#state;
  }

  /** The state as it is now. */
  view(): QueuesView {
    return this.#state.view();
  }

  get heldBytes(): number {
    return this.#state.consumers.heldBytes + this.#state.delays.heldBytes;
  }

  heldBytesOf(log: string): number {
    return [...this.of(log).values(), this.#state.delays.get(log)].reduce(
      (sum, one) => sum + (one?.heldBytes ?? 0),
      0,
    );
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
      all.set(name, dues.filter(({ due }) => due > now));
    }
    return new Map([...all].filter(([, running]) => running.length > 0));
  }

  /** The oldest record of a log that a consumer still needs; Infinity if there is no consumer. */
  needed(log: string): number {
    const { first } = this.#logs.extent(log);
    let needed = Infinity;
    for (const consumer of this.of(log).values()) needed = Math.min(needed, consumer.neededFrom(first));
    return needed;
  }

  /**
   * How many records a take would find, not counting those that have become due since the last one. Infinity if the log
   * has been deleted or has moved.
   */
  available(log: string, name: string): number {
    if (this.#logs.refusal(log) !== null) return Infinity;
    const { first, next } = this.#logs.extent(log);
    const consumer = this.consumer(log, name);
    if (consumer === undefined) return next - first;
    return consumer.ready + Math.min(next - Math.max(consumer.next, first), this.#room(log, consumer));
  }

  /** The consumers and delays of a log, for `adopt` in another group. */
  pieces(log: string): Iterable<Uint8Array> {
    return piecesOf(this.#state, log);
  }

  items(log: string): Iterable<Uint8Array> {
    return itemsOf(this.#state, log);
  }

  /** Returns false if the piece is malformed. */
  adopt(position: Position, log: string, piece: Reader): boolean {
    this.#state.lastLease = position.major;
    return mergePiece(this.#state, log, piece);
  }

  /** Totals over all consumers. */
  stats(): QueueStats {
    for (const log of this.#uncounted) {
      for (const [, consumer] of consumersOf(this.#state, log)) {
        this.#state.count(consumer, this.#logs.isElsewhere(log) ? null : this.#logs.extent(log));
      }
    }
    this.#uncounted.clear();
    return { ...this.#state.totals };
  }

  #recount(log: string): void {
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
    return this.#state.lastLease === 0;
  }

  digest(): string {
    const hash = new Hash().number(this.#state.lastLease);
    for (const item of bytesOf(this.#state)) hash.bytes(item);
    return hash.digest();
  }

  snapshot(): Items {
    return lazyItems(sectionOf(this.view()));
  }

  restore(_position?: Position, files?: DataFiles): Loader {
    return new ConsumersLoader((state) => this.#replace(state), (log) => this.#logs.extent(log, files));
  }

  clear(): void {
    this.#replace(new QueueState());
  }

  #replace(state: QueueState): void {
    this.#state = state;
    for (const watchers of [...this.#watchers.values()]) for (const changed of watchers) changed();
  }

  /** Version 2 isolates suspect records, and does not count spent ones towards the limit. */
  #take(now: Micros, reader: Reader, log: string, name: string, isV2: boolean): QueueResult {
    const limit = reader.u16();
    const leaseMicros = reader.u53();
    const triesMax = reader.u16();
    if (!reader.done || limit === 0 || leaseMicros === 0) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const { first, next } = this.#logs.extent(log);
    const consumer = this.#consumer(log, name, isV2 ? now : 0);
    const lease = this.#state.lastLease = now;
    const records: LeasedRecord[] = [];
    const spent: LeasedRecord[] = [];
    const taken = { kind: "taken", lease, records, spent } as const;
    const isFull = (): boolean =>
      isV2 ? records.length === limit || spent.length === spentMax : records.length + spent.length === limit;
    const handOut = (offset: number, tries: number): void => {
      // A released record does not count as tried.
      if (tries > 1) consumer.retried++;
      records.push({ offset, tries });
      consumer.set(offset, { lease, due: now + leaseMicros, tries, isBack: false });
    };
    const delays = this.#delaysAfter(log, now);
    consumer.next = Math.max(consumer.next, first);
    for (let offset = consumer.firstDue(now); offset !== undefined; offset = consumer.firstDue(now)) {
      const open = consumer.open.get(offset)!;
      // The record has been trimmed, so there is nothing to deliver.
      if (offset < first) consumer.delete(offset);
      else if (isFull()) break;
      else if (triesMax > 0 && open.tries >= triesMax) {
        spent.push({ offset, tries: open.tries });
        consumer.set(offset, { ...open, lease, due: now + deadLetterMicros, isBack: false });
      } else {
        const isolated = isV2 && isSuspect(open, triesMax);
        if (isolated && records.length > 0) return taken;
        handOut(offset, Math.min(open.tries + 1, 0xffff));
        if (isolated) return { ...taken, isolated };
      }
    }
    while (!isFull() && consumer.next < next && this.#room(log, consumer) > 0) {
      const offset = consumer.next++;
      const due = delays?.keyOf(offset);
      if (due === undefined) handOut(offset, 1);
      else consumer.set(offset, { lease: 0, due, tries: 0, isBack: true });
    }
    return taken;
  }

  /** How many more open records a consumer may have. */
  #room(log: string, consumer: Consumer): number {
    return Math.max(0, openMax + (this.#state.delays.get(log)?.size ?? 0) - consumer.open.size);
  }

  #settle(position: Position, reader: Reader, log: string, name: string, isV2: boolean): QueueResult {
    const deadLetterLog = reader.binary(reader.u8());
    const dispositions: Disposition[] = [];
    for (let left = reader.u16(); left > 0 && reader.ok; left--) {
      const disposition = readDisposition(reader, isV2);
      if (disposition === null || disposition.kind === "fail" && deadLetterLog === "" && !isV2) {
        return badRequest;
      }
      dispositions.push(disposition);
    }
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const consumer = this.#state.consumers.edit(consumerKey(log, name));
    const results = dispositions.map((disposition): DispositionResult =>
      consumer === undefined
        ? "lost"
        : this.#applyDisposition(position, consumer, disposition, deadLetterLog, isV2)
    );
    return { kind: "settled", results };
  }

  /** In version 2, a record that was given back cannot be extended or released, and a release also undoes `retried`. */
  #applyDisposition(
    position: Position,
    consumer: Consumer,
    disposition: Disposition,
    deadLetterLog: string,
    isV2: boolean,
  ): DispositionResult {
    const { offset, lease } = disposition;
    if (lease < consumer.since) return "lost";
    const open = consumer.open.get(offset);
    // Already finished. This may be a retry after a lost response.
    if (open === undefined) return offset < consumer.next && disposition.kind !== "extend" ? "fine" : "lost";
    if (open.lease !== lease) return "lost";
    let { tries } = open;
    switch (disposition.kind) {
      case "done":
        consumer.delete(offset);
        consumer.done++;
        return "fine";
      case "fail":
        if (
          deadLetterLog !== "" &&
          this.#logs.appendAt(position, deadLetterLog, deadLettersOf(disposition)) === null
        ) {
          return "no-dead-letter-log";
        }
        consumer.delete(offset);
        consumer.failed++;
        return "fine";
      case "release":
        if (isV2 && open.isBack) return "fine";
        if (isV2 && tries > 1 && consumer.retried > 0) consumer.retried--;
        if (!open.isBack) tries--;
        break;
      case "extend":
        if (isV2 && open.isBack) return "lost";
        break;
      case "retry":
        break;
    }
    const due = position.major + ("micros" in disposition ? disposition.micros : 0);
    consumer.set(offset, {
      lease,
      due,
      tries,
      isBack: disposition.kind !== "extend",
      settledAt: position.major,
    });
    return "fine";
  }

  #forget(reader: Reader, log: string, name: string): QueueResult {
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    return { kind: "forgotten", existed: this.#state.forget(log, name) };
  }

  /** Invalidates the consumer's current leases. */
  #seek(now: Micros, reader: Reader, log: string, name: string, isV2: boolean): QueueResult {
    const isTail = reader.u8() === 1;
    const from = reader.u53();
    const unfinished = readDues(reader, isV2);
    if (!reader.done || unfinished.length > openMax + (isV2 ? delayedMax : 0)) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const { first, next } = this.#logs.extent(log);
    if (!isTail && from > next) return { kind: "past-tail", next };
    const consumer = this.#consumer(log, name, isV2 ? now : 0);
    const delays = this.#delaysAfter(log, now);
    this.#state.lastLease = now;
    consumer.next = Math.max(first, isTail ? next - from : from);
    consumer.clear();
    for (const [offset, until] of unfinished) {
      if (offset < first || offset >= consumer.next) continue;
      const due = Math.max(now, until, delays?.keyOf(offset) ?? 0);
      consumer.set(offset, { lease: now, due, tries: 0, isBack: true });
    }
    return { kind: "sought", next: consumer.next };
  }

  /** Leaves an existing consumer unchanged. */
  #create(now: Micros, reader: Reader, log: string, name: string): QueueResult {
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    this.#state.lastLease = now;
    return { kind: "sought", next: this.#consumer(log, name, now).next };
  }

  /** The bound is checked here, because a consumer may have been created or moved since the trim was proposed. */
  #trim(reader: Reader, log: string): QueueResult {
    const offset = reader.u53();
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    this.#logs.trimTo(log, Math.min(offset, this.needed(log), this.#logs.extent(log).next));
    return { kind: "applied" };
  }

  #append(position: Position, reader: Reader, log: string): QueueResult {
    const due = position.major + reader.u53();
    const count = reader.u16();
    if (!reader.ok) return badRequest;
    if ((this.#delaysAfter(log, position.major)?.size ?? 0) + count > delayedMax) {
      return { kind: "too-many-delays" };
    }
    const result = this.#logs.apply(position, reader, true);
    if (result?.kind === "gone" || result?.kind === "unexpected") return result;
    if (result?.kind !== "appended") return badRequest;
    const { first, next } = result.parts[0]!;
    this.#addDelays(position.major, log, Array.from({ length: next - first }, (_, at) => [first + at, due]));
    return result;
  }

  #delay(now: Micros, reader: Reader, log: string): QueueResult {
    const wanted = readDues(reader, true);
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const { first, next } = this.#logs.extent(log);
    if (wanted.some(([offset]) => offset >= next)) return { kind: "past-tail", next };
    const dues = wanted.filter(([offset, due]) => offset >= first && due > now);
    const delays = this.#delaysAfter(log, now);
    const added = dues.filter(([offset]) => delays?.keyOf(offset) === undefined).length;
    if ((delays?.size ?? 0) + added > delayedMax) return { kind: "too-many-delays" };
    if (dues.length > 0) this.#addDelays(now, log, dues);
    return { kind: "applied" };
  }

  /** Leaves due times that have changed. Restores delays that a command after the leap has dropped as expired. */
  #postpone(now: Micros, reader: Reader, log: string, name: string): QueueResult {
    const micros = reader.u53();
    const dues = readDues(reader, true);
    if (!reader.done) return badRequest;
    if (this.#logs.isDeleted(log)) return { kind: "gone" };
    const consumer = this.#state.consumers.edit(consumerKey(log, name));
    for (const [offset, old] of dues) {
      const due = Math.min(old + micros, Number.MAX_SAFE_INTEGER);
      const open = consumer?.open.get(offset);
      if (open?.due === old) consumer!.set(offset, { ...open, due });
      if (name !== "" || due <= now) continue;
      const delays = this.#state.delays.get(log);
      const current = delays?.keyOf(offset);
      if (current === undefined ? (delays?.size ?? 0) < delayedMax : current === old) {
        this.#addDelays(now, log, [[offset, due]]);
      }
    }
    return { kind: "applied" };
  }

  #addDelays(now: Micros, log: string, dues: readonly Due[]): void {
    const delays = this.#state.delays.edit(log) ?? this.#state.delays.add(log, new OffsetHeap());
    for (const [offset, due] of dues) delays.set(offset, due);
    this.#state.lastLease = now;
  }

  /** Drops a log's expired delays, and returns the others. */
  #delaysAfter(log: string, now: Micros): OffsetHeap | undefined {
    const delays = this.#state.delays.edit(log);
    if (delays === undefined) return undefined;
    while (delays.topKey <= now) delays.delete(delays.top!);
    if (delays.size === 0) this.#state.delays.delete(log);
    return delays;
  }

  /** Returns the consumer, creating it at the oldest record if necessary. */
  #consumer(log: string, name: string, since: Micros): Consumer {
    const [{ consumers }, key] = [this.#state, consumerKey(log, name)];
    let consumer = consumers.edit(key);
    if (consumer === undefined) {
      consumer = consumers.add(key, new Consumer(this.#logs.extent(log).first));
      if (generationOf(log) > 0) consumer.since = since;
    }
    return consumer;
  }

  #changed(log: string): void {
    this.#recount(log);
    const watchers = this.#watchers.get(log);
    if (watchers !== undefined) { for (const changed of watchers) changed(); }
  }
}

/**
 * Whether a record may be a poison message that crashes its workers: its lease has expired, and it has had three
 * attempts or has only one left. It is delivered alone, so that it does not use up the attempts of a whole batch.
 */
function isSuspect({ isBack, tries }: Open, triesMax: number): boolean {
  return !isBack && (tries > 2 || tries + 1 === triesMax);
}
