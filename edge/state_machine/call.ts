/** One call, from its start to the results of all its partitions: its deadline, and what is known of its outcome. */
import { CarillonError, factsWithoutReason, type Outcome } from "../../core/errors.ts";
import type { Timers } from "../util/timer.ts";

export interface CallTerms {
  /** The command's id. The sender may replace it until the command is stored. */
  id: string;
  readonly partitions: readonly string[];
  readonly idempotencyKey: string | undefined;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

export class Call {
  readonly terms: CallTerms;
  /** When the call times out, by the monotonic clock. */
  readonly deadline: number;
  /** The results in the order of the partitions. */
  readonly results: Promise<unknown[]>;
  /** `applied` once the command is in the logs, since every replica then applies it. */
  outcome: Outcome = "none";
  isOver = false;
  /** The partitions that have yet to respond, each with a function that explains the delay for a timeout error. */
  readonly awaited: Map<string, () => string> = new Map();
  readonly #values: unknown[] = [];
  readonly #cancelTimer: () => void;
  #resolve!: (values: unknown[]) => void;
  #reject!: (error: unknown) => void;

  constructor(clock: Timers, terms: CallTerms) {
    this.terms = terms;
    this.deadline = clock.mono() + terms.timeoutMs;
    this.results = new Promise((resolve, reject) => [this.#resolve, this.#reject] = [resolve, reject]);
    this.#cancelTimer = clock.after(terms.timeoutMs, () => this.#timeOut());
    terms.signal?.addEventListener("abort", this.#cancel);
    if (terms.signal?.aborted) this.#cancel();
  }

  receive(partition: string, result: unknown): void {
    this.#values[this.terms.partitions.indexOf(partition)] = result;
    this.awaited.delete(partition);
    if (this.awaited.size === 0 && this.#end()) this.#resolve(this.#values);
  }

  /** Rejects the call with an error that names its partitions and its outcome, and advises whether to retry. */
  fail(code: CarillonError["code"], why: string, cause?: unknown): void {
    if (!this.#end()) return;
    const { outcome, terms: { partitions } } = this;
    const known = cause instanceof CarillonError ? cause : undefined;
    const isTemporary = code === "timeout" || known?.retryable === true;
    const names = partitions.map((name) => `"${name}"`).join(", ");
    this.#reject(
      new CarillonError(code, `Cannot finish the call to ${names}: ${why}. ${this.#advice(isTemporary)}`, {
        outcome,
        retryable: isTemporary && (outcome === "none" || this.terms.idempotencyKey !== undefined),
        ...known?.retryAfterMs !== undefined && { retryAfterMs: known.retryAfterMs },
        facts: {
          ...factsWithoutReason(known),
          partitions: this.awaited.size > 0 ? [...this.awaited.keys()] : partitions,
        },
        cause,
      }),
    );
  }

  #advice(isTemporary: boolean): string {
    if (this.outcome === "none") return "The command was not applied";
    const state = this.outcome === "applied"
      ? "The command is stored, and every replica applies it once"
      : "The command may be applied";
    if (!isTemporary) return state;
    return this.terms.idempotencyKey === undefined
      ? `${state}; only a call with an idempotencyKey is safe to repeat`
      : `${state}; repeat the call with its idempotencyKey to get the result`;
  }

  #timeOut(): void {
    const reasons = [...this.awaited.values()].map((why) => why()).join("; ");
    this.fail(
      "timeout",
      `after ${this.terms.timeoutMs} ms, ${reasons || "the cluster has not stored the command"}`,
    );
  }

  readonly #cancel = (): void => this.fail("cancelled", "it was cancelled", this.terms.signal?.reason);

  #end(): boolean {
    if (this.isOver) return false;
    this.isOver = true;
    this.#cancelTimer();
    this.terms.signal?.removeEventListener("abort", this.#cancel);
    return true;
  }
}
