/**
 * Exchanges values between the partitions of a command. A value is appended to the receiver's log of commands, so it is
 * replayed and trimmed with that log, and a replay needs no other region.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { policies } from "../../services/call/retry.ts";
import { hasCode } from "../util/errors.ts";
import type { CommandReader } from "./commands.ts";
import { type Context, persistently, postNotice } from "./context.ts";
import { diverged } from "./failures.ts";
import { toLimitedJson } from "./json.ts";
import { digestOf, exchangeId, type ExchangeRecord, exchangeRecord, logsOf } from "./records.ts";
import type { ResultRecorder } from "./results.ts";

/** A command that is being applied. */
export interface OpenCommand {
  readonly id: string;
  readonly offset: number;
  readonly timeMs: number | undefined;
  readonly partitions: readonly string[];
  /** The number of exchanges that it has begun. */
  rounds: number;
  /** How many of them have yet to settle. */
  pending: number;
  /** Settles when all of them have, and never rejects. */
  exchanged: Promise<unknown> | null;
  /** Why one of them has failed. */
  failure?: { readonly error: unknown };
}

const askAfterMs = 1_000;
const askEveryMsMax = 300_000;
const rememberedMax = 1_000;

export class Exchanger {
  readonly #context: Context;
  readonly #reader: CommandReader;
  readonly #results: ResultRecorder;
  /** The rounds of the latest commands of several partitions, by `exchangeId`. It only saves time. */
  readonly #finished = new Map<string, number>();

  constructor(context: Context, reader: CommandReader, results: ResultRecorder) {
    this.#context = context;
    this.#reader = reader;
    this.#results = results;
  }

  /** Exchanges run one after the other, in the order of these calls. */
  exchange(command: OpenCommand, value: unknown): Promise<Record<string, unknown>> {
    const json = toLimitedJson(value, "exchange this value");
    const round = command.rounds++;
    command.pending++;
    const values = Promise.resolve(command.exchanged).then(() => {
      if (command.failure !== undefined) throw command.failure.error;
      return this.#run(command, round, json);
    }).finally(() => command.pending--);
    command.exchanged = values.catch((error: unknown) => command.failure ??= { error });
    return values;
  }

  finish({ id, timeMs, partitions, rounds }: OpenCommand): void {
    if (partitions.length === 1) return;
    this.#finished.set(exchangeId(id, timeMs), rounds);
    if (this.#finished.size > rememberedMax) this.#finished.delete(this.#finished.keys().next().value!);
  }

  /**
   * Called at the record's own turn, when this partition has finished its command. If the sender still waits, this partition
   * has left out the exchange. Saying so is always safe: a real value was stored before the command finished, and so comes first.
   */
  pass({ kind, of, round, from }: ExchangeRecord, offset: number): void {
    const isLeftOut = kind === "ask" || round >= (this.#finished.get(of) ?? Infinity);
    if (!isLeftOut || this.#results.has(offset)) return;
    MARK: mark?.("state machine: a partition has left out an exchange");
    this.#tell(from, { kind: "value", of, round, from: this.#context.partition });
  }

  async #run(
    command: OpenCommand,
    round: number,
    json: string | undefined,
  ): Promise<Record<string, unknown>> {
    const { partition } = this.#context;
    const sent: ExchangeRecord = {
      kind: "value",
      of: exchangeId(command.id, command.timeMs),
      round,
      from: partition,
    };
    const others = command.partitions.filter((name) => name !== partition);
    const missing = new Set(others);
    const values = new Map<string, unknown>([[partition, json === undefined ? undefined : JSON.parse(json)]]);
    const stopAsking = this.#askWhileWaiting(command.offset, sent, missing);
    try {
      // A result is recorded only after the values are sent.
      if (others.length > 0 && !(this.#results.has(command.offset) && await this.#isFinished(command))) {
        await Promise.all(
          others.map((to) => this.#send(to, exchangeRecord(sent, json), sent, command)),
        );
      }
      MARK: mark?.("state machine: values are sent");
      for (const from of others) {
        values.set(from, await this.#reader.valueOf({ ...sent, from }));
        missing.delete(from);
      }
    } finally {
      stopAsking();
    }
    return Object.fromEntries(command.partitions.map((name) => [name, values.get(name)]));
  }

  /** All replicas use one idempotency key, so the value is usually stored once, and a different one is refused. */
  async #send(
    to: string,
    text: string,
    { of, round, from }: ExchangeRecord,
    command: OpenCommand,
  ): Promise<void> {
    const { commands } = logsOf(this.#context.carillon, to);
    const idempotencyKey = `exchange ${digestOf(of)} ${round} ${digestOf(from, to)}`;
    // The logs of a region that was given up return with its next replica.
    const policy = { ...policies.stateMachine, also: ["not-found"] } as const;
    let tries = 0;
    try {
      await persistently(this.#context, async (options) => {
        // A replica that lags must not wait for a lost region which another has reached in time.
        if (tries++ > 0 && await this.#isFinished(command)) return;
        await commands.append(text, { ...options, idempotencyKey });
      }, policy);
    } catch (error) {
      if (!hasCode(error, "key-reused")) throw error;
      throw diverged(
        from,
        command.offset,
        `it would send "${to}" another value than another replica has sent`,
      );
    }
  }

  #isFinished({ id, offset }: OpenCommand): Promise<boolean> {
    return this.#results.hasResultOf(id, offset, this.#context.signal);
  }

  /** A partition that has restarted does not remember what it has left out, but responds when asked. */
  #askWhileWaiting(offset: number, sent: ExchangeRecord, missing: ReadonlySet<string>): () => void {
    const { partition, platform: { clock }, report } = this.#context;
    const ask = (afterMs: number): void => {
      const names = [...missing].map((name) => `"${name}"`).join(", ");
      const message =
        `The command at offset ${offset} of "${partition}" waits for an exchange with ${names}, ` +
        "which has no running replica, is behind, or cannot be reached. Later commands wait for it";
      if (afterMs === askAfterMs) void postNotice(this.#context, { offset, message });
      else if (afterMs > 4 * askAfterMs) {
        report(new CarillonError("timeout", message, { retryable: true, facts: { partition, offset } }));
      }
      for (const to of missing) this.#tell(to, { ...sent, kind: "ask" });
      const nextMs = Math.min(2 * afterMs, askEveryMsMax);
      cancel = clock.after(nextMs, () => ask(nextMs));
    };
    let cancel = clock.after(askAfterMs, () => ask(askAfterMs));
    return () => cancel();
  }

  /** Best effort, since the waiting partition asks again. */
  #tell(to: string, record: ExchangeRecord): void {
    const { carillon, signal } = this.#context;
    logsOf(carillon, to).commands.append(exchangeRecord(record), { signal }).catch(() => {});
  }
}
