/**
 * Exchanges values between the partitions of a command. A value is appended to the receiver's command log, so it is
 * replayed and trimmed with that log, and a replay needs no other region. Before a replica sends a value, it records
 * the value's digest in a `sent` note in its own partition's log. That note binds every replica, and any later code, to
 * send the same value.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { policies } from "../../services/call/retry.ts";
import { hasCode } from "../util/errors.ts";
import type { CommandReader } from "./commands.ts";
import { type Context, persistently, postNotice } from "./context.ts";
import { ErasedPartners } from "./erased_partners.ts";
import { Interruption, otherExchange } from "./failures.ts";
import { toLimitedJson } from "./json.ts";
import type { Statement } from "./notes.ts";
import { digestOf, exchangeId, type ExchangeRecord, exchangeRecord, logsOf } from "./records.ts";
import { type ResultRecorder, standbyMs } from "./results.ts";
import { agree } from "./statements.ts";
import { hasTwin, twinOf, type Twins } from "./twins.ts";

/** A command that is being applied. */
export interface OpenCommand {
  readonly id: string;
  readonly offset: number;
  readonly timeMs: number | undefined;
  readonly partitions: readonly string[];
  readonly version: number;
  readonly twins: Twins;
  /** See `stampOf`. Set only if another command may have the same id. */
  readonly stamp?: number | undefined;
  /** An operator has accepted that its exchanges may differ from the recorded ones. */
  readonly isAccepted: boolean;
  /** The digest of the values that the command has sent, or empty. */
  sent: string;
  /** The number of exchanges that the command has begun. */
  rounds: number;
  /** The number of exchanges that have yet to settle. */
  pending: number;
  /** Resolves when all exchanges have settled, and never rejects. */
  exchanged: Promise<unknown> | null;
  /** The error of the first exchange that failed. */
  failure?: { readonly error: unknown };
}

const askAfterMs = 1_000;
const skipPollMs = 2_000;
const askEveryMsMax = 300_000;
const rememberedMax = 1_000;
/**
 * A `sent` note contains a value of up to this many characters in place of its digest, so that an error message can
 * show it.
 */
const shownMax = 40;

/** The key of a `sent` note. It includes the command's id, because a rollback of the log reuses offsets. */
export function sentKey(id: string, round: number): string {
  return `${round} ${id}`;
}

export class Exchanger {
  readonly #context: Context;
  readonly #reader: CommandReader;
  readonly #results: ResultRecorder;
  readonly #erased: ErasedPartners;
  readonly #end: (reason: unknown) => void;
  /**
   * The number of exchanges that each recent multi-partition command made, by `exchangeId`. This is only an
   * optimization: without an entry, the waiting partition gets its response when it asks.
   */
  readonly #finished = new Map<string, number>();

  /** `end` aborts the context's signal. */
  constructor(
    context: Context,
    reader: CommandReader,
    results: ResultRecorder,
    end: (reason: unknown) => void,
  ) {
    this.#end = end;
    this.#context = context;
    this.#reader = reader;
    this.#results = results;
    this.#erased = new ErasedPartners(reader);
  }

  /** Exchanges run one after the other, in the order of these calls. */
  exchange(command: OpenCommand, value: unknown): Promise<Record<string, unknown>> {
    const json = toLimitedJson(value, "exchange this value");
    const round = command.rounds++;
    if (command.partitions.length > 1) command.sent = digestOf(command.sent, json ?? "");
    command.pending++;
    const values = Promise.resolve(command.exchanged).then(() => {
      if (command.failure !== undefined) throw command.failure.error;
      return this.#run(command, round, json);
    }).finally(() => command.pending--);
    command.exchanged = values.catch((error: unknown) => command.failure ??= { error });
    return values;
  }

  /**
   * Call it when `apply` has returned. Returns the statement that the command makes no further exchange, which must be
   * in the log before the command's result.
   */
  finish(
    { id, offset, timeMs, partitions, rounds, version, isAccepted }: OpenCommand,
  ): Statement | undefined {
    if (partitions.length === 1) return undefined;
    this.#finished.set(exchangeId(id, timeMs), rounds);
    if (this.#finished.size > rememberedMax) this.#finished.delete(this.#finished.keys().next().value!);
    return isAccepted
      ? undefined
      : { note: "sent", at: offset, key: sentKey(id, rounds), digest: null, version };
  }

  /** Throws if the reader has found a binding statement on this exchange that differs from this replica's. */
  check(own: Statement): void {
    const { digest, version } = this.#reader.firstOf(own) ?? own;
    if (digest === own.digest) return;
    MARK: mark?.("state machine: a replica departs from a recorded exchange");
    const what = `it would send ${own.digest ?? "nothing"} to an exchange, and another replica has sent ${
      digest ?? "nothing"
    }`;
    const isOpen = version !== own.version && this.#results.outcomeAt(own.at) === undefined;
    throw otherExchange(this.#context, own.at, what, isOpen ? version : undefined);
  }

  /**
   * Handles a value or a request from another partition, for a command that this partition has finished. All commands
   * before `offset` must be finished too. If the sender still waits, this partition has omitted the exchange, and
   * responds with an empty value. That is always safe: a real value would have been stored before the command finished,
   * and the first value applies. Sending an empty value after every command instead would double the traffic between
   * regions.
   */
  pass({ kind, of, round, from, twin, stamp }: ExchangeRecord, offset: number): void {
    const isLeftOut = kind === "ask" || round >= (this.#finished.get(of) ?? Infinity);
    if (!isLeftOut || this.#results.has(offset)) return;
    MARK: mark?.("state machine: a partition has left out an exchange");
    // Wait until the command's result is recorded. Before that, another replica could still complete the command with
    // this exchange.
    this.#results.untilSettled(offset)
      .then(
        () => this.#tell(from, { kind: "value", of, round, from: this.#context.partition, twin, stamp }),
        () => {},
      );
  }

  async #run(
    command: OpenCommand,
    round: number,
    json: string | undefined,
  ): Promise<Record<string, unknown>> {
    const { partition, signal } = this.#context;
    const of = exchangeId(command.id, command.timeMs);
    const sentTo = (to: string): ExchangeRecord => ({
      kind: "value",
      of,
      round,
      from: partition,
      twin: twinOf(command.twins, command.id, to),
      stamp: command.stamp,
    });
    const others = command.partitions.filter((name) => name !== partition);
    const missing = new Set(others);
    const values = new Map<string, unknown>([[partition, json === undefined ? undefined : JSON.parse(json)]]);
    const absent = new Set<string>();
    const stopAsking = this.#askWhileWaiting(command.offset, sentTo, missing, absent);
    const stopWatching = this.#watchForSkip(command);
    try {
      if (others.length > 0 && await this.#record(command, round, json)) {
        await Promise.all(
          others.map((to) => this.#send(to, exchangeRecord(sentTo(to), json), sentTo(to), command, absent)),
        );
      }
      MARK: mark?.("state machine: values are sent");
      for (const from of others) {
        values.set(
          from,
          await this.#reader.valueOf({ ...sentTo(from), from }, signal, () => this.#passAhead(command)),
        );
        missing.delete(from);
      }
    } finally {
      stopAsking();
      stopWatching();
    }
    return Object.fromEntries(command.partitions.map((name) => [name, values.get(name)]));
  }

  /**
   * Handles the values and requests for earlier commands that follow the open command in the log. This prevents a
   * deadlock: the partition that we wait for may itself be waiting in an earlier command, whose exchange we omitted.
   */
  #passAhead({ id, offset, timeMs, twins, stamp }: OpenCommand): void {
    const open = exchangeId(id, timeMs);
    this.#erased.collect();
    for (const [at, record] of this.#reader.exchangesAhead) {
      const { of, from, twin = Infinity } = record;
      const isFinished = stamp !== undefined && record.stamp !== undefined
        ? record.stamp < stamp
        : of === open
        ? twin < (twinOf(twins, id, from) ?? 0)
        : !this.#reader.hasCommandAhead(of) || hasTwin(twins, of, from, twin);
      if (!isFinished) continue;
      this.#reader.exchangesAhead.delete(at);
      this.pass(record, offset);
    }
  }

  /**
   * Records the value's digest in a `sent` note, and checks it against the binding note. Resolves to whether the value
   * must still be sent.
   */
  async #record(command: OpenCommand, round: number, json: string = "undefined"): Promise<boolean> {
    const { id, offset, version } = command;
    const digest = json.length <= shownMax ? json : `#${digestOf(json)}`;
    const own: Statement = { note: "sent", at: offset, key: sentKey(id, round), digest, version };
    // A result is recorded only after the values are sent, so a completed command needs to send nothing.
    const isFinished = this.#results.has(offset) && await this.#isFinished(command);
    if (!isFinished) {
      // Wait until all earlier results are confirmed, so that no value comes from a state that has diverged.
      await this.#results.untilSettled(offset, this.#context.signal);
      await agree(this.#context, this.#reader, [own], this.#results.isStandby ? standbyMs : 0);
    }
    if (!command.isAccepted) this.check(own);
    return !isFinished;
  }

  /**
   * Appends a value to the command log of partition `to`. All replicas use the same idempotency key, so the value is
   * usually stored once, and a different value is refused. `absent` contains `to` while that partition's log does not
   * exist.
   */
  async #send(
    to: string,
    text: string,
    { of, round, from, twin, stamp }: ExchangeRecord,
    command: OpenCommand,
    absent: Set<string>,
  ): Promise<void> {
    const { commands } = logsOf(this.#context.carillon, to);
    // The key includes the stamp, because a value is sent without one if its command has none. With the same key, those
    // two different requests would fail with `key-reused`.
    const name = twin === undefined
      ? of
      : `${of} ${twin} ${command.offset}${stamp === undefined ? "" : ` ${stamp}`}`;
    const idempotencyKey = `exchange ${digestOf(name)} ${round} ${digestOf(from, to)}`;
    // Retry `not-found` too: after a lost region is removed, the partition's next replica creates its logs again.
    const policy = { ...policies.stateMachine, also: ["not-found"] } as const;
    let tries = 0;
    try {
      await persistently(this.#context, async (options) => {
        if (this.#erased.has(to, command.offset)) return;
        // Stop retrying once another replica has completed the command. It sent the value before the receiver's region
        // became unreachable, so this replica need not wait for that region.
        if (tries++ > 0 && await this.#isFinished(command)) return;
        await commands.append(text, { ...options, idempotencyKey }).catch((error: unknown) => {
          if (hasCode(error, "not-found")) absent.add(to);
          throw error;
        });
      }, policy);
      absent.delete(to);
    } catch (error) {
      if (!hasCode(error, "key-reused")) throw error;
      if (command.isAccepted) return;
      throw otherExchange(
        this.#context,
        command.offset,
        `it would send "${to}" another value than another replica has sent`,
      );
    }
  }

  #isFinished({ id, offset }: OpenCommand): Promise<boolean> {
    if (this.#results.outcomeAt(offset)?.id === id) return Promise.resolve(true);
    return this.#results.hasResultOf(id, offset, this.#context.signal);
  }

  /**
   * Polls for an operator's decision to skip the command, which may be waiting for a lost partition. Returns a function
   * that stops the polling.
   */
  #watchForSkip({ id, offset, version }: OpenCommand): () => void {
    const { signal, platform: { clock } } = this.#context;
    let isOver = false;
    const poll = (): void =>
      void this.#results.isSkipped(id, offset, signal).then((isSkipped) => {
        if (isSkipped) this.#end(new Interruption({ at: -1, version }));
        else if (!isOver) cancel = clock.after(skipPollMs, poll);
      }, this.#end);
    let cancel = clock.after(skipPollMs, poll);
    return () => {
      isOver = true;
      cancel();
    };
  }

  /**
   * Asks the `missing` partitions for their values, at growing intervals. A partition that has restarted does not
   * remember which exchanges it omitted, but responds when asked. For an erased partition, this replica appends the
   * empty value itself. The first value in the log applies, so all replicas and replays agree. Returns a function that
   * stops the asking.
   */
  #askWhileWaiting(
    offset: number,
    sentTo: (to: string) => ExchangeRecord,
    missing: ReadonlySet<string>,
    absent: Set<string>,
  ): () => void {
    const { partition, platform: { clock }, report, signal } = this.#context;
    const isErased = (to: string): boolean => this.#erased.has(to, offset);
    const respondFor = (to: string): void => {
      MARK: mark?.("state machine: a partner was erased");
      this.#tell(partition, { ...sentTo(to), from: to });
    };
    let isOver = false;
    let notice = "";
    const ask = (afterMs: number): void => {
      const awaited = [...missing].filter((to) => !isErased(to));
      const message = describeWait(partition, offset, awaited, absent);
      if (awaited.length > 0 && message !== notice) {
        void postNotice(this.#context, {
          offset,
          message: notice = message,
          reason: "exchange",
          partitions: awaited,
        });
      }
      if (awaited.length > 0 && afterMs > 4 * askAfterMs) {
        report(new CarillonError("timeout", message, { retryable: true, facts: { partition, offset } }));
      }
      for (const to of missing) {
        if (isErased(to)) respondFor(to);
        else this.#tell(to, { ...sentTo(to), kind: "ask" }, absent);
      }
      // The record by which `erase` reports a deleted partition may be beyond the reader's buffer, so search for it.
      for (const to of afterMs === askAfterMs ? awaited : []) {
        const isSettled = (): boolean => {
          this.#erased.collect();
          return isOver || isErased(to);
        };
        this.#reader.search(isSettled, signal).then(
          () => !isOver && missing.has(to) && respondFor(to),
          () => {},
        );
      }
      const nextMs = Math.min(2 * afterMs, askEveryMsMax);
      cancel = clock.after(nextMs, () => ask(nextMs));
    };
    for (const to of missing) if (isErased(to)) respondFor(to);
    let cancel = clock.after(askAfterMs, () => ask(askAfterMs));
    return () => {
      isOver = true;
      cancel();
      if (notice !== "") this.#reader.changed.notify();
    };
  }

  /**
   * Appends a request or an empty value to a partition's command log. Best effort, since the waiting partition asks
   * again.
   */
  #tell(to: string, record: ExchangeRecord, absent?: Set<string>): void {
    const { carillon, signal } = this.#context;
    logsOf(carillon, to).commands.append(exchangeRecord(record), { signal })
      .then(() => absent?.delete(to), (error: unknown) => hasCode(error, "not-found") && absent?.add(to));
  }
}

function describeWait(
  partition: string,
  offset: number,
  awaited: readonly string[],
  absent: ReadonlySet<string>,
): string {
  const gone = awaited.filter((name) => absent.has(name));
  const names = (gone.length > 0 ? gone : awaited).map((name) => `"${name}"`).join(", ");
  const wait = `The command at offset ${offset} of "${partition}" waits for an exchange with ${names}, `;
  if (gone.length === 0) {
    return `${wait}which has no running replica, is behind, or cannot be reached. Later commands wait for it`;
  }
  const skip = `skip the command: carillon machine skip ${partition} ${offset} --force`;
  return `${wait}whose logs do not exist. Later commands wait for it. If an erase has deleted them, repeat it, unless its prefix has a ` +
    "new tenant. Otherwise restore them. If they are lost and were not erased, start a new replica there, which lets the command " +
    `continue without its value. If it still waits, ${skip}`;
}
