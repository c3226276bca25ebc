/**
 * Copies the idempotency records of moving data to the target group, so that a request retried after the
 * move is not applied twice.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { type Position, start } from "../../../core/position.ts";
import { arrivalRecord, isArrival, storedMark } from "../../machines/idempotency/adopted.ts";
import { type KeyedRecord, keyedRecordBytes, writeKeyedRecord } from "../../machines/idempotency/record.ts";
import { type DataFilter, narrowed } from "../../machines/idempotency/scope.ts";
import { ageMicrosMax } from "../../machines/idempotency/table.ts";
import { Writer } from "../../memory/bytes.ts";
import type { Context } from "../../call/context.ts";
import { pause } from "../../call/ordering/move_steps.ts";
import { order } from "../../call/order.ts";
import type { Step } from "../../call/ordering/order_at.ts";
import { byTheRule } from "../../call/ordering/synced.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { StepPipeline } from "./step_pipeline.ts";

/** The size of one command. */
const pageBytes = 128 << 10;
/** The bytes of records that are examined between two pauses. */
const stepBytes = 512 << 10;
/** What a batch counts besides its records, since even an empty one has examined a summary. */
const batchBytes = 4 << 10;

/** Appends the records that the target lacks to the step, and orders it. Returns the kind of its result, if any. */
const rememberCall = peerCall(
  "move-idempotency",
  async (context, { step, records }: { step: Step; records: readonly KeyedRecord[] }, options) => {
    const { replica, machine } = context.replicas.kv(step.group);
    // The group may have a record among its own, but evicts those by their own count.
    const missing = records.filter((record) =>
      !machine.adopted.has(record) && replica.applied.major - record.position.major <= ageMicrosMax
    );
    if (missing.length === 0) return null;
    const size = missing.reduce((sum, record) => sum + keyedRecordBytes(record), step.bytes.byteLength);
    const opensReserve = context.upgraded.isFinished;
    const writer = new Writer(size + 1 + Number(opensReserve)).bytes(step.bytes).u8(storedMark);
    if (opensReserve) writer.u8(storedMark);
    for (const record of missing) writeKeyedRecord(writer, record);
    return (await order(context, { ...step, bytes: writer.out, what: () => step.what, options })).result.kind;
  },
);

export class IdempotencyCopier {
  readonly #context: Context;
  readonly #source: GroupId;
  readonly #step: Step;
  readonly #filter: DataFilter;
  readonly #pipeline: StepPipeline;
  /** The idempotency keys of commands before this position have been copied. */
  #next: Position = start;

  /** `step`: the target's `remember` command without records. */
  constructor(context: Context, source: GroupId, step: Step, filter: DataFilter) {
    this.#filter = filter;
    this.#context = context;
    this.#source = source;
    this.#step = step;
    this.#pipeline = new StepPipeline(context, 1);
  }

  /**
   * Copies those added since the last call. A record without a scope may belong to the moving data, so it
   * is copied too. Throws `in-progress` if the target no longer accepts them from this attempt.
   */
  async copy(): Promise<void> {
    const from = this.#next;
    const { parking, applied } = this.#context.replicas.kv(this.#source).replica;
    this.#next = parking.executedUpTo(applied);
    let page: KeyedRecord[] = [];
    let bytes = 0;
    let examined = 0;
    let oldest = Infinity;
    for await (const batch of this.#records(from)) {
      if ((examined += batchBytes) >= stepBytes) {
        examined = 0;
        await pause(this.#context);
      }
      for (const whole of batch) {
        examined += keyedRecordBytes(whole);
        const record = narrowed(whole, this.#filter);
        if (record === null || isArrival(record)) continue;
        oldest = Math.min(oldest, record.position.major);
        page.push(record);
        bytes += keyedRecordBytes(record);
        if (bytes < pageBytes) continue;
        await this.#pipeline.add(bytes, () => this.#send(page));
        [page, bytes] = [[], 0];
      }
    }
    if (page.length > 0) await this.#pipeline.add(bytes, () => this.#send(page));
    await this.#pipeline.settle();
    await this.#sendArrival(from, oldest);
  }

  /** Tells the target which records it may lack. `oldest`: the least major of those that it has just been sent. */
  async #sendArrival(from: Position, oldest: number): Promise<void> {
    const { replica: { idempotency, applied } } = this.#context.replicas.kv(this.#source);
    // The target has dropped what has expired by its timestamps, and this node has seen those.
    const expired = this.#context.orderer.session.latest() - ageMicrosMax;
    const droppedUpTo = oldest <= expired ? Math.min(expired, applied.major) : -1;
    const rememberedMs = idempotency.rememberedMs(droppedUpTo);
    const hasLost = from === start ? rememberedMs < Infinity : idempotency.ofHome.evictedUpTo >= from.major;
    // Only the first pass reads the adopted records, where a resend outlasts the group's own table.
    const missedUpTo = hasLost && from !== start ? idempotency.ofHome.evictedUpTo : -1;
    const resendsLostUpTo = Math.max(idempotency.resendsEvictedUpTo(this.#source), droppedUpTo, missedUpTo);
    if (hasLost || oldest < Infinity) await this.#send([arrivalRecord(rememberedMs, resendsLostUpTo)]);
  }

  async *#records(from: Position): AsyncGenerator<readonly KeyedRecord[]> {
    const { replica, machine } = this.#context.replicas.kv(this.#source);
    // Idempotency keys adopted in an earlier move are passed on too.
    if (from === start) yield* machine.adopted.all(this.#filter);
    yield* replica.idempotency.from(from, this.#filter);
  }

  async #send(records: readonly KeyedRecord[]): Promise<void> {
    const step = this.#step;
    const calling = { what: () => step.what, effect: "repeatable", isBulk: true } as const;
    const call = (): Promise<string | null> =>
      this.#context.peers.call(rememberCall, [step.group], { step, records }, calling);
    const kind = await byTheRule(this.#context, step, undefined, call);
    if (kind === null || kind === "moving" || kind === "applied") return;
    throw new CarillonError("in-progress", `Cannot ${step.what}: another node has taken over the move`, {
      retryable: true,
    });
  }
}
