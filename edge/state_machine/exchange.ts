/**
 * Exchanges values between the partitions of a command. A value is appended to the receiver's log of commands, so it is
 * replayed and trimmed with that log, and a replay needs no other region. Its digest is first recorded in the sender's own log,
 * so that every replica, and any later code, sends the same.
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
  /** See `stampOf`. Only if it may have twins. */
  readonly stamp?: number | undefined;
  /** An operator has accepted that its exchanges may differ from the recorded ones. */
  readonly isAccepted: boolean;
  /** The digest of the values that it has sent, or empty. */
  sent: string;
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
const skipPollMs = 2_000;
const askEveryMsMax = 300_000;
const rememberedMax = 1_000;
/** A value up to this length is recorded itself, so that an error can show it. */
const shownMax = 40;

/** The id is needed because a rollback reuses offsets. */
export function sentKey(id: string, round: number): string {
  return `${round} ${id}`;
}

export class Exchanger {
  readonly #context: Context;
  readonly #reader: CommandReader;
  readonly #results: ResultRecorder;
  readonly #erased: ErasedPartners;
  readonly #end: (reason: unknown) => void;
  /** The rounds of the latest commands of several partitions, by `exchangeId`. It only saves time. */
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

  /** Returns what must be recorded before the command's result. */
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

  /** Throws if the log is known to have another statement on this exchange. */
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
   * Called when this partition has finished the record's command, and all before `offset`.
   * If the sender still waits, this partition
   * has left out the exchange. Saying so is always safe: a real value was stored before the command finished, and so comes first.
   */
  pass({ kind, of, round, from, twin, stamp }: ExchangeRecord, offset: number): void {
    const isLeftOut = kind === "ask" || round >= (this.#finished.get(of) ?? Infinity);
    if (!isLeftOut || this.#results.has(offset)) return;
    MARK: mark?.("state machine: a partition has left out an exchange");
    // Until the result is recorded, another replica may still finish the command with that exchange.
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

  /** The awaited partition may itself wait in an earlier command, whose exchange this one has left out. Its request is behind the open one. */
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

  /** Resolves to whether the value has yet to be sent. */
  async #record(command: OpenCommand, round: number, json: string = "undefined"): Promise<boolean> {
    const { id, offset, version } = command;
    const digest = json.length <= shownMax ? json : `#${digestOf(json)}`;
    const own: Statement = { note: "sent", at: offset, key: sentKey(id, round), digest, version };
    // A result is recorded only after the values are sent.
    const isFinished = this.#results.has(offset) && await this.#isFinished(command);
    if (!isFinished) {
      // No value may come from a state that this replica will have to discard.
      await this.#results.untilSettled(offset, this.#context.signal);
      await agree(this.#context, this.#reader, [own], this.#results.isStandby ? standbyMs : 0);
    }
    if (!command.isAccepted) this.check(own);
    return !isFinished;
  }

  /**
   * All replicas use one idempotency key, so the value is usually stored once, and a different one is refused. `absent` has the
   * receiver while its log does not exist.
   */
  async #send(
    to: string,
    text: string,
    { of, round, from, twin, stamp }: ExchangeRecord,
    command: OpenCommand,
    absent: Set<string>,
  ): Promise<void> {
    const { commands } = logsOf(this.#context.carillon, to);
    // A replica of 0.4.0 sends the same value without the stamp, which is another request.
    const name = twin === undefined
      ? of
      : `${of} ${twin} ${command.offset}${stamp === undefined ? "" : ` ${stamp}`}`;
    const idempotencyKey = `exchange ${digestOf(name)} ${round} ${digestOf(from, to)}`;
    // The logs of a region that was given up return with its next replica.
    const policy = { ...policies.stateMachine, also: ["not-found"] } as const;
    let tries = 0;
    try {
      await persistently(this.#context, async (options) => {
        if (this.#erased.has(to, command.offset)) return;
        // A replica that lags must not wait for a lost region which another has reached in time.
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

  /** An operator may skip a command that waits for a lost partition. */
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
   * A partition that has restarted does not remember what it has left out, but responds when asked. For one that was erased, this
   * replica appends that response itself. The first value in the log applies, so all replicas and replays agree.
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
      // The report of an erase may be beyond the reader's buffer.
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

  /** Best effort, since the waiting partition asks again. */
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
  return `${wait}whose logs do not exist. Later commands wait for it. Restore those logs. If they are gone for good, start a ` +
    `new replica there, which lets the command continue without its value, or skip the command: carillon machine skip ${partition} ${offset} --force`;
}
