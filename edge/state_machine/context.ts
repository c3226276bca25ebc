/** What the parts of a replica share: its logs, its abort signal, and the retries that carry it through outages. */
import { type CarillonError, restated } from "../../core/errors.ts";
import { policies, retry, type RetryPolicy } from "../../services/call/retry.ts";
import { hasCode } from "../util/errors.ts";
import type { Platform } from "../util/timer.ts";
import type { Logs } from "./api.ts";
import { type Note, noteRecord } from "./notes.ts";
import type { Notice, PartitionLogs } from "./records.ts";

export interface Context {
  readonly carillon: Logs;
  readonly partition: string;
  /** The machine's `rulesVersion`, or 0. */
  readonly version: number;
  readonly earlierVersions: readonly number[];
  /** See `buildName`. */
  readonly build?: string | undefined;
  readonly logs: PartitionLogs;
  readonly platform: Platform;
  /** Aborts the replica's work, which then throws the signal's reason. */
  readonly signal: AbortSignal;
  readonly report: (error: Error) => void;
  /**
   * True while the replica writes its final snapshot. It then posts no heartbeats, which would hide the notice that
   * explains why it stops.
   */
  readonly isEnding?: boolean;
  /** Called when `persistently` begins. The returned function is called when it ends. */
  readonly onRequest?: () => () => void;
}

/** An outage is reported only after this long, so that a normal fail-over causes no warning. */
const reportAfterMs = 5_000;
const heartbeatMs = 1_000;
const reportEveryMs = 60_000;

/** Retries a request until it succeeds, fails permanently, or the signal aborts. The request must be safe to repeat. */
export async function persistently<T>(
  { partition, platform, signal, report, onRequest }: Context,
  request: (options: { readonly signal: AbortSignal }) => Promise<T>,
  policy: RetryPolicy = policies.stateMachine,
): Promise<T> {
  const { clock } = platform;
  let reportAt = clock.mono() + reportAfterMs;
  const onError = (error: CarillonError): void => {
    if (clock.mono() < reportAt) return;
    reportAt = clock.mono() + reportEveryMs;
    report(restated(error, `The replica of "${partition}" waits, and keeps trying. ${error.message}`));
  };
  const onEnd = onRequest?.();
  try {
    return await retry(platform, policy, () => {
      signal.throwIfAborted();
      return request({ signal }).catch(retryableIfLate);
    }, { signal, onError });
  } catch (error) {
    signal.throwIfAborted();
    throw error;
  } finally {
    onEnd?.();
  }
}

/**
 * A group may reject the client's automatic resend as too old, with `compacted`. Our next attempt is a new call, so it
 * can succeed.
 */
function retryableIfLate(error: unknown): never {
  const isLate = hasCode(error, "compacted") && error.outcome === "unknown";
  throw isLate ? restated(error, error.message, { retryable: true }) : error;
}

/** Appends a note to the command log, and resolves to its offset. A retry may store the note twice. */
export async function appendNote(context: Context, note: Note): Promise<number> {
  return (await persistently(context, (options) => context.logs.commands.append(noteRecord(note), options)))
    .next - 1;
}

/** Best effort: no replica's state depends on a notice. */
export async function postNotice({ logs, version }: Context, notice: Notice): Promise<void> {
  const text = JSON.stringify({ ...notice, message: notice.message.slice(0, 1_000), version });
  await logs.notices.append(text, { timeoutMs: 2_000 }).catch(() => {});
}

/**
 * Posts a `restoring` notice every second during `work`, so that replicas of lower versions do not presume this one
 * dead, and take over.
 */
export function withHeartbeats<T>(context: Context, offset: number, work: Promise<T>): Promise<T> {
  const { partition, version, signal, platform: { clock } } = context;
  const message = `A replica of "${partition}" with version ${version} is restoring or checking its state`;
  const beat = (): void => {
    if (signal.aborted || context.isEnding) return;
    void postNotice(context, { offset, message, reason: "restoring" });
    cancel = clock.after(heartbeatMs, beat);
  };
  let cancel = clock.after(heartbeatMs, beat);
  return work.finally(() => cancel());
}

/** Lets tasks wait until another has changed something, or the signal has aborted. */
export class Condition {
  readonly #signal: AbortSignal;
  #waiting: (() => void)[] = [];

  constructor(signal: AbortSignal) {
    this.#signal = signal;
    signal.addEventListener("abort", this.notify, { once: true });
  }

  readonly notify = (): void => {
    if (this.#waiting.length > 0) { for (const wake of this.#waiting.splice(0)) wake(); }
  };

  /**
   * Waits until `isMet`, or throws the signal's reason. The signal `other` also ends the wait, but its owner must call
   * `notify` when it aborts.
   */
  async until(isMet: () => boolean, other?: AbortSignal): Promise<void> {
    for (;;) {
      other?.throwIfAborted();
      this.#signal.throwIfAborted();
      if (isMet()) return;
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }
}
