/**
 * Reads a partition's command log for one replica, into a bounded buffer. A command may have to wait for an exchanged
 * value or a note that is beyond the buffer. So the reader can also search ahead, which indexes such records without
 * buffering the commands between them.
 */
import { mark } from "../../core/mark.ts";
import type { LogPage, Version } from "../../services/api.ts";
import { Condition, type Context, persistently } from "./context.ts";
import { explainLoss, rolledBack } from "./failures.ts";
import type { Statement } from "./notes.ts";
import { exchangeId, type ExchangeRecord, type Parsed, parseRecord } from "./records.ts";
import { stampOf } from "./twins.ts";

export interface Fetched {
  readonly offset: number;
  readonly timeMs: number | undefined;
  /** See `stampOf`. Set only for a multi-partition command. */
  readonly stamp?: number | undefined;
  readonly text: string;
  readonly record: Parsed;
}

/**
 * The generation of the log and the latest position read. A read that specifies both fails if the log was replaced or
 * rolled back.
 */
export interface History {
  readonly generation: number | undefined;
  readonly position: Version;
}

const waitMs = 5_000;
const bufferedCharactersMax = 2 << 20;
/** The approximate memory that a buffered record takes besides its text, in bytes. */
const overhead = 200;

export class CommandReader {
  /** Notified when records have arrived. */
  readonly changed: Condition;
  /** True once a read has reached the end of the log. */
  hasReachedTail = false;
  /**
   * The exchanged values and requests for values that were read but not yet taken, by offset. Users of this map delete
   * the entries that they have handled.
   */
  readonly exchangesAhead: Map<number, ExchangeRecord> = new Map();
  /** The offsets of the multi-partition commands that were read but not yet taken, by `exchangeId`. */
  readonly #commandsAhead = new Map<string, number>();
  readonly #context: Context;
  #history: History;
  /** The records from `#taken` on are still to be applied. */
  #buffer: Fetched[] = [];
  #taken = 0;
  #characters = 0;
  /**
   * `#buffered` is the offset after the buffer, and `#searched` the offset after the last record read. Invariant:
   * #buffered ≤ #searched.
   */
  #buffered: number;
  #searched: number;
  /** The first value of each exchange and sender, among the records that were read but not yet taken. */
  readonly #values = new Map<string, { readonly offset: number; readonly value: unknown }>();
  /** The first statement for each offset and key, among the records that were read. */
  readonly #statements = new Map<string, Statement>();
  readonly #oldestOpen: () => number;
  /** The conditions that callers of `search` wait for. The reader continues beyond its buffer until all are true. */
  readonly #searches = new Set<() => boolean>();

  /**
   * `oldestOpen` returns the lowest offset whose statements are still needed. The reader evicts those about earlier
   * offsets.
   */
  constructor(context: Context, from: number, history: History, oldestOpen: () => number = () => from) {
    this.#oldestOpen = oldestOpen;
    this.changed = new Condition(context.signal);
    this.#context = context;
    this.#history = history;
    this.#buffered = this.#searched = from;
  }

  get history(): History {
    return this.#history;
  }

  get isEmpty(): boolean {
    return this.#taken === this.#buffer.length;
  }

  /** Ends only with an error, such as `trimmed` or the signal's reason. */
  async run(): Promise<never> {
    for (;;) {
      await this.changed.until(() => this.#hasRoom || [...this.#searches].some((isFound) => !isFound()));
      MARK: mark?.("state machine: a value is searched beyond the buffer", !this.#hasRoom);
      this.#accept(await this.#read(this.#hasRoom ? this.#buffered : this.#searched));
      this.changed.notify();
    }
  }

  take(): Fetched | null {
    if (this.isEmpty) return null;
    const fetched = this.#buffer[this.#taken++]!;
    const hadRoom = this.#hasRoom;
    this.#characters -= fetched.text.length + overhead;
    const { record, offset, timeMs } = fetched;
    if (record.kind === "value") { for (const key of keysOf(record)) this.#values.delete(key); }
    if (record.kind !== "command") this.exchangesAhead.delete(offset);
    else if (record.partitions !== undefined) {
      const of = exchangeId(record.id, timeMs);
      if (this.#commandsAhead.get(of) === offset) this.#commandsAhead.delete(of);
    }
    if (!hadRoom && this.#hasRoom) this.changed.notify();
    return fetched;
  }

  /**
   * Waits for another partition's value for the command that was taken last. The sender has already seen that command,
   * so its value follows the command in this log. If the log has several values, the first applies, so every replica
   * gets the same. `onWait` is called after each check that finds no value.
   */
  async valueOf(exchange: ExchangeRecord, signal: AbortSignal, onWait: () => void): Promise<unknown> {
    const { twin, stamp } = exchange;
    const keys = [stamp === undefined ? `~${twin}` : `@${stamp}`, `${twin}`, "undefined"]
      .map((which) => keyOf(exchange, which));
    await this.search(() => {
      const isFound = keys.some((key) => this.#values.has(key));
      if (!isFound) onWait();
      return isFound;
    }, signal);
    return keys.flatMap((key) => this.#values.get(key) ?? []).sort((a, b) => a.offset - b.offset)[0]!.value;
  }

  hasCommandAhead(of: string): boolean {
    return this.#commandsAhead.has(of);
  }

  /**
   * The first statement in the log with this offset and key, which is binding. Undefined if the reader has not read one
   * yet.
   */
  firstOf({ at, key }: Pick<Statement, "at" | "key">): Statement | undefined {
    return this.#statements.get(`${at} ${key}`);
  }

  async search(isFound: () => boolean, signal: AbortSignal): Promise<void> {
    this.#searches.add(isFound);
    this.changed.notify();
    await this.changed.until(isFound, signal).finally(() => this.#searches.delete(isFound));
  }

  get #hasRoom(): boolean {
    return this.#characters < bufferedCharactersMax;
  }

  async #read(from: number): Promise<LogPage> {
    const { logs: { commands }, partition } = this.#context;
    const { generation, position: after } = this.#history;
    try {
      return await persistently(this.#context, async (options) => {
        const poll = {
          ...options,
          from,
          generation,
          after,
          waitMs,
          limit: 5_000,
          // The time is part of an exchange's id, and `apply` receives it, so every replica must read the same time.
          rawTimes: true,
          consistency: "session",
        } as const;
        const page = await commands.read(poll);
        // A node that is cut off from the cluster would return empty pages for ever. `info` is linearizable, so it
        // fails on such a node, and the client fails over to another.
        if (page.records.length === 0 && (await commands.info(options)).next < from) {
          throw rolledBack(partition, `its log ends before offset ${from}`);
        }
        return page;
      });
    } catch (error) {
      throw explainLoss(partition, error);
    }
  }

  #accept({ records, position, next, tail }: LogPage): void {
    this.hasReachedTail ||= next >= tail;
    if (position > this.#history.position) this.#history = { ...this.#history, position };
    const isKept = records[0]?.offset === this.#buffered && this.#hasRoom;
    this.#buffer = this.#buffer.slice(this.#taken);
    this.#taken = 0;
    const oldestOpen = this.#oldestOpen();
    for (const [key, { at }] of this.#statements) if (at < oldestOpen) this.#statements.delete(key);
    for (const stored of records) {
      const { offset, appendedAtMs: timeMs } = stored;
      const text = stored.text();
      const record = parseRecord(text);
      if (offset === this.#searched) this.#index(record, this.#searched++, timeMs);
      if (!isKept) continue;
      const stamp = record.kind === "command" && record.partitions !== undefined
        ? stampOf(stored)
        : undefined;
      this.#buffer.push({ offset, timeMs, stamp, text, record });
      this.#buffered++;
      this.#characters += text.length + overhead;
    }
  }

  #index(record: Parsed, offset: number, timeMs: number | undefined): void {
    if (record.kind === "command") {
      if (record.partitions !== undefined) this.#commandsAhead.set(exchangeId(record.id, timeMs), offset);
    } else if (record.kind === "value" || record.kind === "ask") {
      this.exchangesAhead.set(offset, record);
      for (const key of record.kind === "value" ? keysOf(record) : []) {
        if (!this.#values.has(key)) this.#values.set(key, { offset, value: record.value });
      }
    } else if (record.kind === "note" && "key" in record.note && record.note.at < offset) {
      const { note } = record;
      if (this.firstOf(note) === undefined) this.#statements.set(`${note.at} ${note.key}`, note);
    }
  }
}

/**
 * The keys under which a value is indexed. A value with a stamp is matched by its stamp; its `twin` number (the key
 * with `~`) is used only if the receiver's command has no stamp.
 */
function keysOf(value: ExchangeRecord): string[] {
  const { twin, stamp } = value;
  return (stamp === undefined ? [`${twin}`] : [`@${stamp}`, `~${twin}`]).map((which) => keyOf(value, which));
}

function keyOf({ of, round, from }: ExchangeRecord, which: string): string {
  return `${round} ${which} ${from} ${of}`;
}
