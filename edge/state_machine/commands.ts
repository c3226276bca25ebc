/**
 * Reads a partition's log of commands for one replica, a bounded distance ahead. A command may also wait for a value that is
 * further on, so the reader can search ahead without keeping what it passes.
 */
import { mark } from "../../core/mark.ts";
import type { LogPage, Version } from "../../services/api.ts";
import { Condition, type Context, persistently } from "./context.ts";
import { explainLoss, rolledBack } from "./failures.ts";
import { type ExchangeRecord, type Parsed, parseRecord } from "./records.ts";

export interface Fetched {
  readonly offset: number;
  readonly timeMs: number | undefined;
  readonly text: string;
  readonly record: Parsed;
}

/** Identifies the history that a replica has read. */
export interface History {
  readonly generation: number | undefined;
  readonly position: Version;
}

const waitMs = 5_000;
const bufferedCharactersMax = 2 << 20;
/** Roughly the memory of a record, besides its text. */
const overhead = 200;

export class CommandReader {
  /** Notified when records have arrived. */
  readonly changed: Condition;
  readonly #context: Context;
  #history: History;
  /** The records from `#taken` on are still to be applied. */
  #buffer: Fetched[] = [];
  #taken = 0;
  #characters = 0;
  /** The offset after the buffer, and that after the last record seen. Invariant: #buffered ≤ #searched. */
  #buffered: number;
  #searched: number;
  /** The first value of each exchange and sender, among the records that are searched and not yet taken. */
  readonly #values = new Map<string, unknown>();
  #wanted: string | null = null;

  constructor(context: Context, from: number, history: History) {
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
      await this.changed.until(() =>
        this.#hasRoom || this.#wanted !== null && !this.#values.has(this.#wanted)
      );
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
    if (fetched.record.kind === "value") this.#values.delete(keyOf(fetched.record));
    if (!hadRoom && this.#hasRoom) this.changed.notify();
    return fetched;
  }

  /**
   * Waits for a value of the command that was taken last. Its sender has seen the command, so the value follows it in this log.
   * The first one counts, which is the same at every replica.
   */
  async valueOf(exchange: Pick<ExchangeRecord, "of" | "round" | "from">): Promise<unknown> {
    const key = this.#wanted = keyOf(exchange);
    this.changed.notify();
    await this.changed.until(() => this.#values.has(key));
    this.#wanted = null;
    return this.#values.get(key);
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
          // The time names an exchange, and `apply` gets it, so every replica must read the same.
          rawTimes: true,
          consistency: "session",
        } as const;
        const page = await commands.read(poll);
        // A node that is cut off has nothing new for ever. It fails this read, and the client leaves it.
        if (page.records.length === 0 && (await commands.info(options)).next < from) {
          throw rolledBack(partition, `its log ends before offset ${from}`);
        }
        return page;
      });
    } catch (error) {
      throw explainLoss(partition, error);
    }
  }

  #accept({ records, position }: LogPage): void {
    if (position > this.#history.position) this.#history = { ...this.#history, position };
    const isKept = records[0]?.offset === this.#buffered && this.#hasRoom;
    this.#buffer = this.#buffer.slice(this.#taken);
    this.#taken = 0;
    for (const stored of records) {
      const { offset, appendedAtMs: timeMs } = stored;
      const text = stored.text();
      const record = parseRecord(text);
      if (offset === this.#searched) {
        this.#searched++;
        if (record.kind === "value" && !this.#values.has(keyOf(record))) {
          this.#values.set(keyOf(record), record.value);
        }
      }
      if (!isKept) continue;
      this.#buffer.push({ offset, timeMs, text, record });
      this.#buffered++;
      this.#characters += text.length + overhead;
    }
  }
}

function keyOf({ of, round, from }: Pick<ExchangeRecord, "of" | "round" | "from">): string {
  return `${round} ${from} ${of}`;
}
