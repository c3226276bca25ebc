/**
 * Appends commands to the logs of their partitions, each once. Concurrent calls to one partition share an append, and a call to
 * several is a transaction. Both are strictly serializable, which is what makes calls linearizable.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Appended, IdempotentOptions, Log, Txn, TxnResult, Version } from "../../services/api.ts";
import { Resends, withResends } from "../../services/call/idempotency/resends.ts";
import { isTemporary } from "../../services/call/retry.ts";
import { type Platform, randomId, sleep } from "../util/timer.ts";
import type { Logs } from "./api.ts";
import type { Call } from "./call.ts";
import { appendTexts, batchLength } from "./batches.ts";
import { digestOf } from "./records.ts";
import { isTimestamp } from "./twins.ts";

/** Called with the offset and position at which a partition's log has stored the command. */
export type OnStored = (call: Call, partition: string, offset: number, position: Version) => void;

/** Encodes a call's command under the given id, as one record for each of its partitions. */
type Texts = (id: string) => readonly string[];

interface Queued {
  readonly call: Call;
  readonly text: string;
}

const resendMs = 50;

export class Sender {
  readonly #carillon: Logs;
  readonly #platform: Platform;
  readonly #logOf: (partition: string) => Log;
  readonly #onStored: OnStored;
  /** The partitions with an append in flight, and the calls that wait for the next. */
  readonly #queues = new Map<string, Queued[]>();
  /** True once the cluster is known to give its records timestamps, which it does not with `cluster.merge = "rr"`. */
  #hasTimes = false;

  constructor(carillon: Logs, platform: Platform, logOf: (partition: string) => Log, onStored: OnStored) {
    this.#carillon = carillon;
    this.#platform = platform;
    this.#logOf = logOf;
    this.#onStored = onStored;
  }

  send(call: Call, texts: Texts): void {
    const { id, partitions, idempotencyKey } = call.terms;
    if (call.isOver) return;
    if (partitions.length > 1) return void this.#transact(call, texts);
    const [partition, queued] = [partitions[0]!, { call, text: texts(id)[0]! }];
    // A retry must repeat exactly the same request, so a call with its own idempotency key is not batched.
    if (idempotencyKey !== undefined) return void this.#append(partition, [queued]);
    const queue = this.#queues.get(partition);
    if (queue === undefined) void this.#drain(partition, [queued]);
    else queue.push(queued);
  }

  async #drain(partition: string, queue: Queued[]): Promise<void> {
    this.#queues.set(partition, queue);
    // Yield once, so that calls made in the same tick share an append.
    await null;
    while (queue.length > 0) {
      const batch = queue.splice(0, batchLength(queue)).filter(({ call }) => !call.isOver);
      if (batch.length > 0) await this.#append(partition, batch);
    }
    this.#queues.delete(partition);
  }

  async #append(partition: string, batch: readonly Queued[]): Promise<void> {
    const calls = batch.map(({ call }) => call);
    const stored = await this.#once(calls, (options) => appendTexts(this.#logOf(partition), batch, options));
    if (stored === null) return;
    const { first, position } = stored as Appended;
    calls.forEach((call, index) => this.#onStored(call, partition, first + index, position));
  }

  async #transact(call: Call, texts: Texts): Promise<void> {
    const { terms, terms: { partitions, idempotencyKey } } = call;
    if (idempotencyKey !== undefined && !this.#hasTimes) await this.#makeUnique(call);
    if (call.isOver) return;
    const commit = (options: IdempotentOptions): Promise<TxnResult> => {
      const txn: Txn = this.#carillon.txn();
      texts(terms.id).forEach((text, index) => txn.append(this.#logOf(partitions[index]!).name, text));
      return txn.commit(options);
    };
    const stored = await this.#once([call], commit);
    if (!stored?.ok) return;
    stored.results.forEach((result, index) => {
      if (result.kind === "append") this.#onStored(call, partitions[index]!, result.offset, stored.position);
    });
  }

  /**
   * Makes a call's id unique if records have no timestamps. Otherwise, two credentials that send the same command with
   * the same idempotency key could not be told apart.
   *
   * The id is extended by the position of a conditional append that always fails. That append has an idempotency key
   * too, so a retry of the call gets the same position. The position also shows whether the cluster has timestamps, in
   * which case the id stays, and later calls skip this step.
   */
  async #makeUnique(call: Call): Promise<void> {
    const { id, partitions } = call.terms;
    const idempotencyKey = `command id ${digestOf(id, ...partitions)}`;
    const refused = await this.#once(
      [call],
      (options) =>
        this.#logOf(partitions[0]!).append("", {
          ...options,
          idempotencyKey,
          expect: Number.MAX_SAFE_INTEGER,
        }),
    );
    if (refused === null) return;
    this.#hasTimes = isTimestamp(refused.position);
    if (!this.#hasTimes) call.terms.id = `${id}.${refused.position}`;
  }

  /**
   * Performs a write at most once, and resends it while its outcome is unknown and a call still waits. Null if the
   * calls have failed.
   */
  async #once<T>(
    calls: readonly Call[],
    write: (options: IdempotentOptions) => Promise<T>,
  ): Promise<T | null> {
    const { clock } = this.#platform;
    const idempotencyKey = calls[0]!.terms.idempotencyKey ?? randomId(this.#platform);
    const deadline = Math.max(...calls.map((call) => call.deadline));
    for (const call of calls) call.outcome = "unknown";
    const resends = new Resends(clock);
    for (let mayBeStored = false; calls.some(({ isOver }) => !isOver); await sleep(clock, resendMs)) {
      try {
        // Time out slightly before the call does, because the write's error is more informative.
        const timeoutMs = Math.max(1, Math.floor((deadline - clock.mono()) * 0.95));
        const stored = await resends.send(() => write(withResends({ idempotencyKey, timeoutMs }, resends)));
        for (const call of calls) call.outcome = "applied";
        return stored;
      } catch (error) {
        mayBeStored ||= !(error instanceof CarillonError) || error.outcome !== "none";
        if (mayBeStored && isTemporary(error) && deadline - clock.mono() > 2 * resendMs) continue;
        for (const call of calls) refuse(call, error, mayBeStored);
      }
    }
    return null;
  }
}

function refuse(call: Call, error: unknown, mayBeStored: boolean): void {
  call.outcome = mayBeStored ? "unknown" : "none";
  if (!(error instanceof CarillonError)) return call.fail("internal", String(error), error);
  const hint = error.code === "not-found"
    ? "a partition has never had a replica; start one with `serve`, unless it was deleted or erased"
    : null;
  call.fail(error.code, hint === null ? error.message : `${hint} (${error.message})`, error);
}
