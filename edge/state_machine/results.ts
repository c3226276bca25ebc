/**
 * Records a replica's results. Each result is appended at the offset of its command, with a conditional append. So the
 * first replica writes the result, and the others compare their own results with it.
 */
import { mark } from "../../core/mark.ts";
import type { LogInfo, LogPage, LogRecord, Version } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import { appendTexts, batchLength } from "./batches.ts";
import { Condition, type Context, persistently } from "./context.ts";
import { areComparable, parseEvidence } from "./evidence.ts";
import { diverged, explainLoss, Interruption, rolledBack } from "./failures.ts";
import type { Statement } from "./notes.ts";
import { type Outcome, parseOutcome } from "./outcomes.ts";
import { parseObject } from "./records.ts";
import { readLatest } from "./snapshots.ts";
import { hasRules } from "./versions.ts";

interface Pending {
  readonly text: string;
  /** See `typeOf`. */
  readonly type: string | undefined;
  /** For a multi-partition command: the statement that the command makes no further exchange. */
  readonly end: Statement | undefined;
}

export interface RecorderTerms {
  /** An operator has accepted that the results before this offset may differ. */
  readonly acceptedUntil: number;
  /** Resolves when the command log has a binding statement for each of these offsets and keys. */
  agree(ends: readonly Statement[]): Promise<void>;
  /** Throws if the binding statement is known, and differs from this one. */
  check(end: Statement): void;
  /**
   * Called for a command that another replica has completed, if no digest of its effects could be compared. `build` is
   * that replica's build, if it differs from this one under the same version.
   */
  onFollowed?(offset: number, build: string | undefined): void;
  onAppend?(): void;
}

/**
 * A replica that has lost the race for the last result waits this long for the winner's next one, so that usually only
 * one replica appends.
 */
export const standbyMs = 100;
const pendingMax = 10_000;
const pendingCharactersMax = 4 << 20;

export class ResultRecorder {
  /** True once this replica has tried to append a result, and so may have been the first to record one. */
  hasAppended = false;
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
  #isStandby: boolean;
  readonly #terms: RecorderTerms;
  /**
   * The results that a replay has read ahead, from offset `first` on. Retention has deleted those from `from` up to
   * `first`.
   */
  #ahead: { readonly from: number; readonly first: number; readonly outcomes: readonly Outcome[] } = {
    from: 0,
    first: 0,
    outcomes: [],
  };
  #uncompared = 0;

  constructor(context: Context, from: number, { next, generation, position }: LogInfo, terms: RecorderTerms) {
    // A new replica starts as a standby, so that if it diverges, the results of the running replicas are the ones that
    // are recorded.
    this.#isStandby = next > 0;
    this.#terms = terms;
    this.#context = context;
    this.#changed = new Condition(context.signal);
    this.#generation = generation;
    this.#first = from;
    this.#recorded = next;
    this.#position = position;
  }

  /**
   * Whether another replica recorded the latest results first. This one then waits for the next result before it
   * appends.
   */
  get isStandby(): boolean {
    return this.#isStandby;
  }

  /** The results before this offset are recorded, and agree with this replica's. */
  get settled(): number {
    return this.#first;
  }

  /** The offset after the last result that was deleted before this replica could compare it. */
  get uncompared(): number {
    return this.#uncompared;
  }

  get isFull(): boolean {
    return this.#pending.length >= pendingMax || this.#characters >= pendingCharactersMax;
  }

  /** Whether some replica is known to have finished the record at this offset. */
  has(offset: number): boolean {
    return offset < this.#recorded;
  }

  /**
   * Like `has`, but reads the log, and checks the result's id. After a rollback of the log, the result may belong to a
   * lost command.
   */
  async hasResultOf(id: string, offset: number, signal: AbortSignal): Promise<boolean> {
    const { records: [record], tail } = await this.#read(offset, 1, 0, signal);
    return offset < tail && (record?.offset !== offset || parseObject(record.text())["id"] === id);
  }

  async isSkipped(id: string, offset: number, signal: AbortSignal): Promise<boolean> {
    const { records: [record] } = await this.#read(offset, 1, 0, signal);
    const outcome = parseOutcome(record?.offset === offset ? record.text() : "");
    return outcome.id === id && outcome.isSkipped;
  }

  /**
   * The recorded outcome at an offset. Null if retention has deleted it, and undefined if `readAhead` has not read it.
   */
  outcomeAt(offset: number): Outcome | null | undefined {
    const { from, first, outcomes } = this.#ahead;
    return offset >= from && offset < first ? null : outcomes[offset - first];
  }

  async readAhead(from: number, signal: AbortSignal): Promise<void> {
    const { records, next } = await this.#read(from, pendingMax, 0, signal);
    const first = next - records.length;
    if (next <= from) throw rolledBack(this.#context.partition, `its results end at offset ${next}`);
    if (first > from) await this.#checkPredictable(from);
    this.#ahead = { from, first, outcomes: records.map(outcomeOf) };
  }

  /**
   * Resolves to whether another replica records a result at this offset within `waitMs`. All earlier results must be
   * recorded.
   */
  async awaitResult(offset: number, waitMs: number, signal?: AbortSignal): Promise<boolean> {
    return this.has(offset) || (await this.#read(offset, 1, waitMs, signal)).tail > offset;
  }

  /** Adds the result of the next offset. */
  add(text: string, end?: Statement, type?: string): void {
    this.#pending.push({ text, type, end });
    this.#characters += text.length;
    this.#changed.notify();
  }

  untilRoom(): Promise<void> {
    return this.#changed.until(() => !this.isFull);
  }

  /** Resolves when all results added so far are recorded, and agree with this replica's. */
  settle(): Promise<void> {
    return this.#changed.until(() => this.#pending.length === 0);
  }

  untilSettled(next: number, signal?: AbortSignal): Promise<void> {
    signal?.addEventListener("abort", this.#changed.notify, { once: true });
    return this.#changed.until(() => this.#first >= next, signal);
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

  /**
   * If the response to an append is lost, the retry fails its condition, and the replica then compares with its own
   * recorded results.
   */
  async #append(): Promise<void> {
    const batch = this.#pending.slice(0, batchLength(this.#pending));
    // Another replica may be about to send a value to an exchange that this one has omitted. The first statement in the
    // log decides which is right.
    const ends = batch.filter(({ end }) => end !== undefined).map(({ end }) => end!);
    if (ends.length > 0) await this.#terms.agree(ends);
    for (const end of ends) this.#terms.check(end);
    const terms = { expect: this.#first, generation: this.#generation };
    this.hasAppended = true;
    const { ok, next, position } = await this.#request((options) =>
      appendTexts(this.#context.logs.results, batch, { ...options, ...terms })
    );
    this.#learn(terms.expect, next, position);
    this.#isStandby = !ok;
    if (!ok) return;
    this.#drop(batch.length);
    this.#terms.onAppend?.();
  }

  async #compare(): Promise<void> {
    const { records, next } = await this.#read(this.#first, this.#pending.length, standbyMs);
    const start = next - records.length;
    MARK: mark?.("state machine: a standby takes over", next === this.#first);
    this.#isStandby = next > this.#first;
    // Retention has deleted the results before `start`.
    if (start > this.#first) {
      await this.#checkPredictable(this.#first);
      this.#uncompared = start;
    }
    this.#drop(start - this.#first);
    if (this.#first < start) return;
    const compared = records.slice(0, this.#pending.length);
    for (const [index, record] of compared.entries()) {
      if (record.offset < this.#terms.acceptedUntil) continue;
      const [stored, { text: own, type, end }] = [record.text(), this.#pending[index]!];
      if (stored !== own) await this.#explain(record.offset, stored, own);
      else if (end !== undefined) this.#terms.check(end);
      if (stored === own && type !== record.type && own.startsWith('{"id"')) {
        this.#compareEffects(record, type);
      }
    }
    this.#drop(compared.length);
  }

  #compareEffects(record: LogRecord, type: string | undefined): void {
    if (type === undefined) return this.#terms.onFollowed?.(record.offset, undefined);
    const [{ effects, build }, first] = [parseEvidence(type), parseEvidence(record.type)];
    if (!areComparable(effects, first.effects)) {
      if (build !== undefined && build === first.build) return;
      const isNamed = build !== undefined && parseOutcome(record.text()).version === this.#context.version;
      return this.#terms.onFollowed?.(record.offset, isNamed ? first.build : undefined);
    }
    if (effects === first.effects) return;
    MARK: mark?.("state machine: a command has other effects than are recorded");
    const other = first.build === undefined ? "another replica" : `build "${first.build}"`;
    const what = `the command has changed the state otherwise than at ${other}`;
    throw diverged(this.#context, record.offset, what, parseOutcome(record.text()).version);
  }

  /**
   * Call it when retention has deleted results. The version of each command must then be derived from the notes. Where
   * that would be wrong, a later snapshot says so in `unpredicted`, and this throws so that the replica restores it.
   */
  async #checkPredictable(from: number): Promise<void> {
    const { unpredicted = 0, rules = 0 } = (await readLatest(this.#context)).complete?.progress ?? {};
    if (unpredicted > from) throw new Interruption({ at: unpredicted - 1, version: rules });
  }

  /**
   * Handles a recorded result that differs from this replica's. Throws, unless the difference is harmless: for example,
   * the recorded result belongs to a lost command, and was appended just after a rollback of the log.
   */
  async #explain(offset: number, stored: string, own: string): Promise<void> {
    const { partition, logs: { commands } } = this.#context;
    const [{ id, version }, first] = [parseOutcome(own), parseOutcome(stored)];
    // Records other than commands change no state, so it does not matter what is recorded as their result.
    if (id === undefined && first.id === undefined) return;
    if (id === first.id) {
      if (first.isSkipped) throw new Interruption({ at: -1, version });
      if (first.version === version) {
        throw diverged(
          this.#context,
          offset,
          `it has computed ${excerpt(own)}, and another replica ${excerpt(stored)}`,
          version,
        );
      }
      MARK: mark?.("state machine: another version has completed a command first");
      throw new Interruption({
        at: hasRules(this.#context, first.version) ? -1 : offset,
        version: first.version,
      });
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

  /**
   * Notes the end of the result log. `known` is the number of records that it had before the request; fewer mean a
   * rollback.
   */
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

function outcomeOf(record: LogRecord): Outcome {
  return { ...parseOutcome(record.text()), ...parseEvidence(record.type) };
}

function excerpt(text: string): string {
  return text.length > 200 ? `${text.slice(0, 200)}…` : text;
}
