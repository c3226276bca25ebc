/** What the parts of a replica share: its logs, its end, and how it outlasts outages. */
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
  /** That of the machine, or 0. */
  readonly version: number;
  readonly earlierVersions: readonly number[];
  /** See `buildName`. */
  readonly build?: string | undefined;
  readonly logs: PartitionLogs;
  readonly platform: Platform;
  /** Its reason is what the interrupted work throws. */
  readonly signal: AbortSignal;
  readonly report: (error: Error) => void;
  /** The replica only leaves its snapshot, and heartbeats would hide why it ends. */
  readonly isEnding?: boolean;
  /** Called when `persistently` begins. The returned function is called when it ends. */
  readonly onRequest?: () => () => void;
}

/** A fail-over is shorter, and not worth a warning. */
const reportAfterMs = 5_000;
const heartbeatMs = 1_000;
const reportEveryMs = 60_000;

/** Repeats a request until it succeeds, fails for good, or the signal aborts. It must be safe to repeat. */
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

/** A group may refuse the client's own resend as too late, but the next attempt is a new call. */
function retryableIfLate(error: unknown): never {
  const isLate = hasCode(error, "compacted") && error.outcome === "unknown";
  throw isLate ? restated(error, error.message, { retryable: true }) : error;
}

/** Resolves to its offset. A note may be stored twice. */
export async function appendNote(context: Context, note: Note): Promise<number> {
  return (await persistently(context, (options) => context.logs.commands.append(noteRecord(note), options)))
    .next - 1;
}

/** Best effort: no replica's state depends on a notice. */
export async function postNotice({ logs, version }: Context, notice: Notice): Promise<void> {
  const text = JSON.stringify({ ...notice, message: notice.message.slice(0, 1_000), version });
  await logs.notices.append(text, { timeoutMs: 2_000 }).catch(() => {});
}

/** Keeps replicas of lower versions from taking over during long work on the state. */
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

  /** Throws the signal's reason. It also ends with `other`, whose owner must call `notify` when that aborts. */
  async until(isMet: () => boolean, other?: AbortSignal): Promise<void> {
    for (;;) {
      other?.throwIfAborted();
      this.#signal.throwIfAborted();
      if (isMet()) return;
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }
}
