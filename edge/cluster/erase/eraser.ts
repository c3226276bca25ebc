/** `erase` on one node: checks the prefix, records a job, and waits for it (docs/design/services.md#erasing-a-prefix). */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom, reasonOf, reworded } from "../../../core/reasons.ts";
import type { Erased, EraseOptions, Kv } from "../../../services/api.ts";
import { checkDuration } from "../../../services/call/arguments/duration.ts";
import { carrying, Effects, effectsOf } from "../../../services/call/effects.ts";
import { policies, retry } from "../../../services/call/retry.ts";
import { erasedPartitionsPrefix } from "../../../services/erasure/hashed_keys.ts";
import { quote } from "../document/refusals.ts";
import { describeImpact, type Impact, withPartners } from "./impact.ts";
import { callIdOf, type Job, Jobs, type StoredJob, superseding } from "./jobs.ts";
import { forecastPartners } from "./partners.ts";
import { Receipts, receiptsMax } from "./receipts.ts";
import { JobRunner, type RunnerOptions } from "./runner.ts";
import { checkOneTenant, checkPrefix, hasGlobalData, refuseWildcard } from "./scope.ts";
import { countUnder } from "./sweep.ts";

const eraseTimeoutMs = 30_000;
const unfinishedErasesMax = 1_024;

/** Runs the write that starts a job, and records it with what the prefix has. */
type Audit = (found: Erased, start: () => Promise<void>) => Promise<void>;

interface Call {
  readonly prefix: string;
  readonly signal: AbortSignal;
  readonly effects: Effects;
  hasBegun: boolean;
}

export class Eraser {
  readonly #services: RunnerOptions["services"];
  readonly #jobs: Jobs;
  readonly #erasedPartitions: Receipts;
  readonly #runner: JobRunner;
  readonly #closing = new AbortController();

  /** `kv`: the store of the configuration group. */
  constructor(kv: Kv, options: RunnerOptions) {
    this.#services = options.services;
    this.#jobs = new Jobs(kv);
    this.#erasedPartitions = new Receipts(kv, receiptsMax, erasedPartitionsPrefix);
    this.#runner = new JobRunner(options, this.#jobs, this.#erasedPartitions, this.#closing.signal);
  }

  poll(): void {
    this.#runner.poll();
  }

  close(): void {
    this.#closing.abort();
  }

  async erase(prefix: string, options: EraseOptions, audit: Audit): Promise<Erased> {
    checkPrefix(prefix);
    const timeoutMs = checkDuration(options.timeoutMs ?? eraseTimeoutMs, "timeoutMs", { minMs: 1 });
    const stop = new AbortController();
    const { signal } = stop;
    const call = { prefix, signal, effects: effectsOf(options) ?? new Effects(), hasBegun: false };
    const abort = (): void => stop.abort();
    const cancelTimer = this.#services.context.after(timeoutMs, abort);
    const causes = [options.signal, this.#closing.signal];
    for (const cause of causes) cause?.addEventListener("abort", abort);
    if (causes.some((cause) => cause?.aborted)) abort();
    try {
      signal.throwIfAborted();
      // Storing an audit record takes no signal.
      const stopped = new Promise<never>((_, reject) => signal.addEventListener("abort", reject));
      return await Promise.race([this.#erase(call, options, audit), stopped]);
    } catch (error) {
      throw explained(signal.aborted ? this.#interruption(prefix, options) : error, call);
    } finally {
      cancelTimer();
      for (const cause of causes) cause?.removeEventListener("abort", abort);
    }
  }

  async #erase(call: Call, options: EraseOptions, audit: Audit): Promise<Erased> {
    const { prefix, signal } = call;
    const { context } = this.#services;
    if (options.dryRun) return (await this.#plan(call, options)).found;
    const calls = options.idempotencyKey === undefined ? [] : [callIdOf(options.idempotencyKey)];
    const known = await this.#jobs.read(prefix, { signal });
    if (!isRepeat(known, calls)) {
      const [{ found, impact }, forcedEpoch] = await Promise.all([
        this.#plan(call, options),
        this.#runner.forcedEpoch(signal),
      ]);
      await this.#runner.untilUncontested(signal);
      const { keys, logs } = found;
      const [node, sinceMs] = [context.orderer.self, this.#runner.nowMs];
      const job = {
        prefix,
        keys,
        logs,
        node,
        sinceMs,
        forcedEpoch,
        unplace: options.unplace === true,
        impact,
        calls,
      };
      await audit(found, () => this.#record(call, known, job));
    } else if (known!.job.result !== undefined) return await this.#reported(known!.job, call);
    call.hasBegun = true;
    for (;;) {
      await this.#runner.finish(prefix, signal);
      const read = (): Promise<StoredJob | null> => this.#jobs.read(prefix, { signal });
      const stored = await retry(context.platform, policies.replica, read, { signal });
      if (stored?.job.result !== undefined) return await this.#reported(stored.job, call);
      if (stored !== null && stored.job.forcedEpoch >= await this.#runner.forcedEpoch(signal)) continue;
      throw errorFrom("bad-request", {
        kind: "erase-suspended",
        text: "a recovery has suspended it, because it may have finished",
        remark: ". Unless the prefix has a new tenant, erase it again with another idempotency key or none",
      }, { outcome: "unknown" });
    }
  }

  /** A recovery may have decided the result, which the old quorum then lacks. */
  async #reported({ result, impact }: Job, call: Call): Promise<Erased> {
    call.hasBegun = true;
    await this.#runner.untilUncontested(call.signal);
    return { ...result!, ...describeImpact(impact) };
  }

  async #plan(
    { prefix, signal }: Call,
    { severalTenants, unplace }: EraseOptions,
  ): Promise<{ found: Erased; impact: Impact }> {
    const services = this.#services;
    const document = await this.#runner.document(signal);
    const patterns = services.context.quotas.rules.all.map(({ pattern }) => pattern);
    if (!severalTenants) checkOneTenant(document, patterns, prefix);
    const { keys, logs } = await countUnder({ services, prefix, signal });
    if (keys === 0 && prefix.includes("*")) refuseWildcard(prefix);
    const hadPartitions = await this.#erasedPartitions.versionOf(prefix, { signal }) !== undefined;
    const { hasPartitions, partners, isComplete } = await forecastPartners(
      { services, prefix, signal },
      hadPartitions,
    );
    const impact = withPartners({ hasPartitions, partners: [], partnerCount: 0 }, partners);
    const found = {
      prefix,
      keys,
      logs,
      left: { keys: 0, logs: 0 },
      hasGlobalData: hasGlobalData(document, prefix),
      returnedTo: unplace ? await this.#runner.unplace(document, prefix, { signal, dryRun: true }) : null,
      erasure: null,
      ...describeImpact(impact, isComplete),
    };
    return { found, impact };
  }

  async #record(call: Call, known: StoredJob | null, job: Job): Promise<void> {
    const { prefix, signal, effects } = call;
    if (this.#runner.size >= unfinishedErasesMax) {
      const text = `${unfinishedErasesMax} erases are unfinished at this node, which is the limit`;
      throw errorFrom("overloaded", { text }, { retryable: true, retryAfterMs: 1_000 });
    }
    while (!isRepeat(known, job.calls)) {
      if (await this.#jobs.replace(known, superseding(known?.job, job), carrying({ signal }, effects))) break;
      known = await this.#jobs.read(prefix, { signal });
    }
    call.hasBegun = true;
    MARK: mark?.("erase: is recorded");
  }

  #interruption(prefix: string, { signal }: EraseOptions): CarillonError {
    const kind = "not-erased-yet";
    if (signal?.aborted) return errorFrom("cancelled", { kind, text: "the caller cancelled the call" });
    if (this.#closing.signal.aborted) return errorFrom("closed", { kind, text: "this node is closed" });
    const text = `it has not finished in time${this.#runner.progressOf(prefix)}`;
    return errorFrom("timeout", { kind, text }, { retryable: true });
  }
}

function isRepeat(known: StoredJob | null, calls: readonly string[]): boolean {
  return calls.some((id) => known?.job.calls.includes(id));
}

/** The errors of its steps would speak of other actions, and of their own outcome. */
function explained(error: unknown, { prefix, effects, hasBegun }: Call): unknown {
  if (!(error instanceof CarillonError)) return error;
  const action = `erase ${quote(prefix)}`;
  if (reasonOf(error)?.kind === "erase-suspended") return reworded(error, { action });
  if (reasonOf(error)?.kind === "unfinished-recovery") {
    const remark = hasBegun
      ? ". The erase may run again, so do not reuse the prefix yet"
      : ". Nothing was erased";
    return reworded(error, { action, remark }, { outcome: hasBegun ? "unknown" : "none" });
  }
  if (!hasBegun && effects.none && error.outcome === "none") {
    if (error.code === "joining") return error;
    return reworded(error, { action, ...error.code !== "bad-request" && { remark: ". Nothing was erased" } });
  }
  const remark = `. The erase ${hasBegun ? "continues" : "may have begun"}; repeat the call to wait for it`;
  const facts = hasBegun ? { isErasing: true } : {};
  return reworded(error, { action, remark, next: undefined }, { outcome: "unknown", facts });
}
