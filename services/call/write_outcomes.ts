/**
 * Notices that the writes made at this node have only been failing, whatever the cause
 * (docs/design/placement.md#failing-writes). The dispatcher reports those of all interfaces.
 */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import { reasonOf } from "../../core/reasons.ts";
import type { Context } from "./context.ts";

/** Far longer than an election or a restart takes. */
export const failingMs: Millis = 30_000;
/** A healthy cluster may need this long, so an earlier timeout may be the caller's own doing. */
export const fairDeadlineMs: Millis = 1_000;
const failuresMin = 3;
/** Failures that are further apart are taken to be unrelated. */
const gapMsMax: Millis = 10 * 60_000;

const ofNode: readonly ErrorCode[] = [
  "overloaded",
  "no-quorum",
  "joining",
  "disk-full",
  "timeout",
  "behind",
  "unreachable",
  "corrupt",
  "internal",
];

/** Failures without a success between them. */
export interface Failures {
  readonly count: number;
  readonly firstAt: Millis;
  readonly lastAt: Millis;
  /** The longest time between two of them. */
  readonly gapMs: Millis;
  readonly last: unknown;
}

export class WriteOutcomes {
  /** Whether commands are stuck, whatever their deadlines. */
  isStalled: () => boolean = () => false;
  readonly #mono: () => Millis;
  #failures: Failures | null = null;

  constructor(mono: () => Millis) {
    this.#mono = mono;
  }

  /** Null once a write has succeeded, or the writers have been silent for much longer than they usually pause. */
  get failing(): Failures | null {
    if (this.#failures === null) return null;
    const { count, firstAt, lastAt, gapMs } = this.#failures;
    const isRecent = this.#mono() - lastAt <= Math.min(failingMs + 2 * gapMs, gapMsMax);
    return isRecent && count >= failuresMin && lastAt - firstAt >= failingMs ? this.#failures : null;
  }

  watch(write: Promise<unknown>, timeoutMs: Millis = Infinity): void {
    write.then(this.onSuccess, timeoutMs < fairDeadlineMs ? this.#onHastyFailure : this.onFailure);
  }

  readonly onSuccess = (): void => {
    this.#failures = null;
  };

  readonly onFailure = (error: unknown): void => {
    if (isCallers(error)) return;
    const now = this.#mono();
    const earlier = now - (this.#failures?.lastAt ?? -Infinity) <= gapMsMax ? this.#failures : null;
    const { count = 0, firstAt = now, lastAt = now, gapMs = 0 } = earlier ?? {};
    const longestMs = Math.max(gapMs, now - lastAt);
    this.#failures = { count: count + 1, firstAt, lastAt: now, gapMs: longestMs, last: error };
  };

  readonly #onHastyFailure = (error: unknown): void => {
    const isLate = error instanceof CarillonError && error.code === "timeout";
    if (!isLate || this.isStalled()) this.onFailure(error);
  };
}

/** Such an error shows neither that the node can write, nor that it cannot. */
function isCallers(error: unknown): boolean {
  if (!(error instanceof CarillonError)) return false;
  const { code, facts, retryable } = error;
  // The code `too-large` also stands for a node's full memory.
  if (facts["fullNode"] !== undefined) return false;
  const isHeldFeature = code === "joining" && !retryable;
  const isForeignPosition = facts["foreign"] === true;
  return !ofNode.includes(code) || reasonOf(error)?.kind === "quota" || isHeldFeature || isForeignPosition;
}

const outcomes = new WeakMap<Context["requests"], WriteOutcomes>();

/** All contexts of a node share it. */
export function writeOutcomesOf(context: Context): WriteOutcomes {
  let known = outcomes.get(context.requests);
  if (known === undefined) outcomes.set(context.requests, known = new WriteOutcomes(() => context.mono()));
  return known;
}
