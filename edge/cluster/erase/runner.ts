/**
 * Finishes the jobs of `erase`. The node that has accepted a job runs it, and the coordinator of the configuration group
 * takes over when that node does not. Several nodes may run one job at the same time; see sweep.ts.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { statementOf } from "../../../core/reasons.ts";
import { metaId } from "../../../core/topology.ts";
import type { PlaceOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { peerCall } from "../../../services/call/peers/operations.ts";
import { Backoff, isTemporary, policies } from "../../../services/call/retry.ts";
import { beginSync } from "../../../services/call/synced.ts";
import { unixMillis } from "../../runtime.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { PrefixPlacer } from "../controllers/prefix_placer.ts";
import { type ClusterDocument, initialDocument } from "../document/document.ts";
import { quote } from "../document/refusals.ts";
import type { ReportUnmet, UnmetReason } from "../document/unmet.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { type Job, jobKeys, type Jobs, resultKeptMs, type StoredJob } from "./jobs.ts";
import { hasGlobalData, surroundingGroup } from "./scope.ts";
import { countUnder, inBatches, type Sweep, sweep } from "./sweep.ts";

const pollMs = 3_000;
const askTimeoutMs = 1_500;
/** Each holds a page of keys, and has a batch of deletions in flight. */
const attemptsMax = 16;
const overdueMs = 30 * 60_000;

export interface RunnerOptions {
  readonly services: Sweep["services"];
  readonly configStore: Pick<ConfigStore, "current">;
  readonly placer: Pick<PrefixPlacer, "place">;
  readonly report: ReportUnmet;
  readonly log: (message: string) => void;
}

interface Run {
  readonly onEnd: Set<() => void>;
  /** Of the last attempt. */
  failure?: unknown;
}

const runsOf = new WeakMap<Context["replicas"], ReadonlyMap<string, Run>>();

/** The prefixes whose jobs a node runs without failures. */
const runningCall = peerCall("erase.running", ({ replicas }, _: null) =>
  Promise.resolve(
    [...runsOf.get(replicas) ?? []].filter(([, run]) => run.failure === undefined).map(([prefix]) => prefix),
  ));

export class JobRunner {
  readonly #options: RunnerOptions;
  readonly #jobs: Jobs;
  readonly #context: Context;
  readonly #closing: AbortSignal;
  readonly #runs = new Map<string, Run>();
  readonly #sweeps = limited(attemptsMax);
  /** These wait while any region is down, which must not keep new jobs from deleting. */
  readonly #conclusions = limited(attemptsMax);
  readonly #onFailure: (error: unknown) => void;
  #pollsAt = 0;

  constructor(options: RunnerOptions, jobs: Jobs, closing: AbortSignal) {
    this.#options = options;
    this.#jobs = jobs;
    this.#context = options.services.context;
    this.#closing = closing;
    this.#onFailure = failureLog(options.log, "Cannot finish erasing a prefix");
    runsOf.set(this.#context.replicas, this.#runs);
  }

  get size(): number {
    return this.#runs.size;
  }

  /** Runs the job of this prefix, and resolves when it has none left. The signal ends only the wait. */
  finish(prefix: string, signal: AbortSignal): Promise<void> {
    const { onEnd } = this.#start(prefix);
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      onEnd.add(resolve);
      signal.addEventListener("abort", () => onEnd.delete(resolve) && reject(signal.reason));
    });
  }

  /** Why the last attempt has failed, if it has. */
  obstacleOf(prefix: string): string | undefined {
    const failure = this.#runs.get(prefix)?.failure;
    return failure instanceof CarillonError ? statementOf(failure) : undefined;
  }

  /** Call this often. */
  poll(): void {
    const { mono, orderer, replicas } = this.#context;
    if (mono() < this.#pollsAt || this.#closing.aborted) return;
    this.#pollsAt = mono() + pollMs;
    const count = orderer.coordinatorOf(metaId) === orderer.self &&
      replicas.kvs.get(metaId)?.machine.count(jobKeys);
    if (!count) return this.#options.report([]);
    this.#pollsAt = Infinity;
    // A millisecond more for each entry bounds the share of CPU time.
    void this.#review().catch(this.#onFailure).then(() => this.#pollsAt = mono() + pollMs + count);
  }

  async document(signal: AbortSignal): Promise<ClusterDocument> {
    return await this.#options.configStore.current(signal) ??
      initialDocument(this.#context.orderer.topology, {});
  }

  /** Returns the region that the prefix has moved to, or null if it was there. The audit record of the erase covers the move. */
  async unplace(document: ClusterDocument, prefix: string, options: PlaceOptions): Promise<string | null> {
    const group = surroundingGroup(document, prefix);
    if (group === null) return null;
    const { from, region } = await this.#options.placer.place(prefix, group, options, (start) => start());
    return from.length === 0 ? null : region;
  }

  get nowMs(): number {
    return Math.round(unixMillis(this.#context.now()));
  }

  async #review(): Promise<void> {
    const [unfinished, outdated]: [Job[], StoredJob[]] = [[], []];
    for await (const stored of this.#jobs.all(this.#closing)) {
      if (stored.job.result === undefined) unfinished.push(stored.job);
      else if (this.nowMs - stored.job.sinceMs > resultKeptMs) outdated.push(stored);
    }
    await this.#takeOver(unfinished);
    await inBatches(outdated, (stored) => this.#jobs.remove(stored, this.#closing));
  }

  async #takeOver(jobs: readonly Job[]): Promise<void> {
    this.#options.report(jobs.flatMap((job) => this.#overdue(job)));
    const others = jobs.filter(({ prefix }) => !this.#runs.has(prefix));
    const nodes = [...new Set(others.map(({ node }) => node))];
    const running = new Set((await Promise.all(nodes.map((node) => this.#runningAt(node)))).flat());
    for (const { prefix } of others.filter(({ prefix }) => !running.has(prefix))) {
      MARK: mark?.("erase: is taken over");
      this.#start(prefix);
    }
  }

  async #runningAt(node: NodeId): Promise<readonly string[]> {
    const { orderer: { self, topology }, peers } = this.#context;
    if (node === self || topology.nodes.every(({ id }) => id !== node)) return [];
    const calling = { what: () => "list the running erases", node, options: { timeoutMs: askTimeoutMs } };
    return await peers.call(runningCall, [], null, calling).catch(() => []);
  }

  /** An observer may not see the prefix. */
  #overdue({ sinceMs }: Job): UnmetReason[] {
    const ageMs = this.nowMs - sinceMs;
    return ageMs <= overdueMs ? [] : [{
      kind: "erasure-overdue",
      key: String(sinceMs),
      text: `an erase that began at ${new Date(sinceMs).toISOString()} has not finished deleting and purging`,
      next: "carillon audit",
      outlook: "it continues when every group has a quorum, and none is closed for a restore",
      ageMs,
    }];
  }

  #start(prefix: string): Run {
    let run = this.#runs.get(prefix);
    if (run === undefined) {
      this.#runs.set(prefix, run = { onEnd: new Set() });
      void this.#run(prefix, run);
    }
    return run;
  }

  /** It never gives up, since the caller may be gone. */
  async #run(prefix: string, run: Run): Promise<void> {
    const signal = this.#closing;
    const backoff = new Backoff(this.#context.platform, policies.command);
    while (!signal.aborted) {
      try {
        const stored = await this.#jobs.read(prefix, { signal });
        if (stored === null || stored.job.result !== undefined) break;
        const terms = {
          services: this.#options.services,
          prefix,
          signal,
          confirm: () => this.#confirm(prefix),
        };
        await this.#sweeps(() => sweep(terms));
        if (await this.#conclusions(() => this.#conclude(stored, terms))) break;
      } catch (error) {
        run.failure = error;
        if (!signal.aborted) this.#onFailure(error);
        await backoff.pause(undefined, signal);
      }
    }
    this.#runs.delete(prefix);
    for (const onEnd of run.onEnd) onEnd();
  }

  /** Returns false if the job has been replaced or finished meanwhile. */
  async #conclude(stored: StoredJob, terms: Sweep): Promise<boolean> {
    const { prefix, keys, logs, unplace } = stored.job;
    const { services, signal } = terms;
    // The second sweep takes what was in flight during the first, such as a dead letter, or what `async` has lost of it.
    const { groups } = this.#context.orderer.topology;
    const syncs = await Promise.all(groups.map(({ id }) => beginSync(this.#context, id, { signal })));
    await sweep(terms);
    await terms.confirm();
    MARK: mark?.("erase: has deleted");
    const { erasure = null } = await services.kv.purge({ prefix }, { signal });
    await Promise.all(syncs.map((sync) => sync()));
    MARK: mark?.("erase: has purged");
    const [left, document] = await Promise.all([countUnder(terms), this.document(signal)]);
    let returnedTo: string | null = null;
    // What was written meanwhile must not leave its region.
    if (unplace && left.keys + left.logs === 0) {
      await terms.confirm();
      returnedTo = await this.unplace(document, prefix, { signal })
        .catch((error: unknown) =>
          error instanceof CarillonError && !isTemporary(error) ? null : Promise.reject(error)
        );
    }
    const result = {
      prefix,
      keys,
      logs,
      left,
      hasGlobalData: hasGlobalData(document, prefix),
      returnedTo,
      erasure,
    };
    return await this.#jobs.replace(stored, { ...stored.job, sinceMs: this.nowMs, result }, { signal });
  }

  async #confirm(prefix: string): Promise<void> {
    const stored = await this.#jobs.read(prefix, { signal: this.#closing });
    if (stored === null || stored.job.result !== undefined) {
      throw new CarillonError(
        "check-failed",
        `Cannot continue to erase ${quote(prefix)}: another node has finished`,
      );
    }
  }
}

/** Returns a function that runs at most `max` tasks at a time, in order. */
function limited(max: number): <T>(task: () => Promise<T>) => Promise<T> {
  const queued: (() => void)[] = [];
  let count = 0;
  return async (task) => {
    if (count++ >= max) await new Promise<void>((resolve) => queued.push(resolve));
    try {
      return await task();
    } finally {
      count--;
      queued.shift()?.();
    }
  };
}
