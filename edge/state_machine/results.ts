/**
 * Records a replica's results. Each is appended at the offset of its command, by compare-and-append, so the first replica
 * writes it and the others compare theirs with it.
 */
import { mark } from "../../core/mark.ts";
import type { LogInfo, LogPage, Version } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import { appendTexts, batchLength } from "./batches.ts";
import { Condition, type Context, persistently } from "./context.ts";
import { diverged, explainLoss, rolledBack } from "./failures.ts";
import { parseObject } from "./records.ts";

interface Pending {
  readonly text: string;
}

/** A replica that lost the last race waits this long for the winner, so that usually only one appends. */
const standbyMs = 100;
const pendingMax = 10_000;
const pendingCharactersMax = 4 << 20;

export class ResultRecorder {
  readonly #context: Context;
  readonly #generation: number | undefined;
  readonly #changed: Condition;
  /** The results that are neither appended nor compared, from offset `#first` on. */
  readonly #pending: Pending[] = [];
  #first: number;
  #characters = 0;
  /** The log has at least this many records at `#position`. */
  #recorded: number;
  #position: Version;
  #isStandby = false;

  constructor(context: Context, from: number, { next, generation, position }: LogInfo) {
    this.#context = context;
    this.#changed = new Condition(context.signal);
    this.#generation = generation;
    this.#first = from;
    this.#recorded = next;
    this.#position = position;
  }

  /** Whether another replica has been the first lately. */
  get isStandby(): boolean {
    return this.#isStandby;
  }

  get isFull(): boolean {
    return this.#pending.length >= pendingMax || this.#characters >= pendingCharactersMax;
  }

  /** Whether some replica is known to have finished the record at this offset. */
  has(offset: number): boolean {
    return offset < this.#recorded;
  }

  /** Like `has`, but it asks the log, and checks that the result is this command's. After a rollback, it may be that of a lost one. */
  async hasResultOf(id: string, offset: number, signal: AbortSignal): Promise<boolean> {
    const { records: [record], tail } = await this.#read(offset, 1, 0, signal);
    return offset < tail && (record?.offset !== offset || parseObject(record.text())["id"] === id);
  }

  /** Adds the result of the next offset. */
  add(text: string): void {
    this.#pending.push({ text });
    this.#characters += text.length;
    this.#changed.notify();
  }

  untilRoom(): Promise<void> {
    return this.#changed.until(() => !this.isFull);
  }

  /** Resolves when the log has all results so far, and they are this replica's. */
  settle(): Promise<void> {
    return this.#changed.until(() => this.#pending.length === 0);
  }

  /** Ends only with an error, such as the signal's reason. */
  async run(): Promise<never> {
    for (;;) {
      await this.#changed.until(() => this.#pending.length > 0);
      if (this.#isStandby || this.has(this.#first)) await this.#compare();
      else await this.#append();
      this.#changed.notify();
    }
  }

  /** After a lost response, the repeated append is refused, and the replica compares its own results. */
  async #append(): Promise<void> {
    const batch = this.#pending.slice(0, batchLength(this.#pending));
    const terms = { expect: this.#first, generation: this.#generation };
    const { ok, next, position } = await this.#request((options) =>
      appendTexts(this.#context.logs.results, batch, { ...options, ...terms })
    );
    this.#learn(terms.expect, next, position);
    this.#isStandby = !ok;
    if (ok) this.#drop(batch.length);
  }

  async #compare(): Promise<void> {
    const { records, next } = await this.#read(this.#first, this.#pending.length, standbyMs);
    const start = next - records.length;
    MARK: mark?.("state machine: a standby takes over", next === this.#first);
    this.#isStandby = next > this.#first;
    // Retention has deleted the results before `start`.
    this.#drop(start - this.#first);
    if (this.#first < start) return;
    const compared = records.slice(0, this.#pending.length);
    for (const [index, record] of compared.entries()) {
      const [stored, own] = [record.text(), this.#pending[index]!.text];
      if (stored !== own) await this.#explain(record.offset, stored, own);
    }
    this.#drop(compared.length);
  }

  /** Throws, unless the stored result is that of a lost command, which a replica has appended after a rollback. */
  async #explain(offset: number, stored: string, own: string): Promise<void> {
    const { partition, logs: { commands, results } } = this.#context;
    const { id } = parseObject(own);
    if (id === parseObject(stored)["id"]) {
      throw diverged(
        partition,
        offset,
        `it has computed ${excerpt(own)}, and another replica ${excerpt(stored)}`,
        `. If the other was wrong, delete its results: carillon log trim ${results.name} ${this.#recorded}`,
      );
    }
    MARK: mark?.("state machine: a replica finds the result of another command");
    const page = await this.#request((options) => commands.read({ ...options, from: offset, limit: 1 }))
      .catch((error: unknown) => hasCode(error, "trimmed") ? null : Promise.reject(error));
    if (page !== null && parseObject(page.records[0]?.text() ?? "")["id"] !== id) {
      throw rolledBack(partition, `its log has another command at offset ${offset}`);
    }
  }

  async #read(from: number, limit: number, waitMs: number, signal?: AbortSignal): Promise<LogPage> {
    const terms = {
      from,
      limit: Math.min(limit, pendingMax),
      waitMs,
      generation: this.#generation,
      clamp: true,
    };
    const known = this.#first;
    const { results } = this.#context.logs;
    const page = await this.#request(
      (options) => results.read({ ...options, ...terms, consistency: "session", after: this.#position }),
      signal,
    );
    this.#learn(known, page.tail, page.position);
    return page;
  }

  /** `known`: the log had this many records before the request. */
  #learn(known: number, next: number, position: Version): void {
    if (next < known) throw rolledBack(this.#context.partition, `its results end at offset ${next}`);
    this.#recorded = Math.max(this.#recorded, next);
    if (position > this.#position) this.#position = position;
  }

  #drop(count: number): void {
    for (const { text } of this.#pending.splice(0, count)) {
      this.#first++;
      this.#characters -= text.length;
    }
  }

  #request<T>(
    request: (options: { readonly signal: AbortSignal }) => Promise<T>,
    signal: AbortSignal = this.#context.signal,
  ): Promise<T> {
    return persistently({ ...this.#context, signal }, request)
      .catch((error: unknown) => Promise.reject(explainLoss(this.#context.partition, error)));
  }
}

function excerpt(text: string): string {
  return text.length > 200 ? `${text.slice(0, 200)}…` : text;
}
