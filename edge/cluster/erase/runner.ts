/**
 * Finishes the jobs of `erase`. The node that has accepted a job runs it, and the coordinator of the configuration group
 * takes over when that node does not. Several nodes may run one job at the same time; see sweep.ts.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom, statementOf } from "../../../core/reasons.ts";
import { groupName, type GroupSpec, metaId } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { PlaceOptions } from "../../../services/api.ts";
import { sleep } from "../../../services/call/activities.ts";
import type { Context } from "../../../services/call/context.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { Backoff, isTemporary, policies } from "../../../services/call/retry.ts";
import { beginSync } from "../../../services/call/ordering/synced.ts";
import { unixMillis } from "../../runtime.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { PrefixPlacer } from "../controllers/prefix_placer.ts";
import { type ClusterDocument, initialDocument } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import { namesOf, quote } from "../document/refusals.ts";
import type { ReportUnmet, UnmetReason } from "../document/unmet.ts";
import { forcedGroups, groupsAtSurvivors, recoverCommand } from "../recovery/recovery.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { withPartners } from "./impact.ts";
import { type Job, jobKeys, type Jobs, resultKeptMs, type StoredJob } from "./jobs.ts";
import { releasePartners } from "./partners.ts";
import type { Receipts } from "./receipts.ts";
import { hasGlobalData, surroundingGroup } from "./scope.ts";
import { countUnder, inBatches, type Sweep, sweep } from "./sweep.ts";

const pollMs = 3_000;
const epochPollMs = 100;
const askTimeoutMs = 1_500;
/** Each holds a page of keys, and has a batch of deletions in flight. */
const attemptsMax = 16;
/** From this age `doctor` shows a job. The alert has a threshold of its own. */
const overdueMs = 60_000;
/** How long a suspended job is reported. If its prefix has a new tenant, no call will ever replace it. */
const suspendedMs = 24 * 3_600_000;

export interface RunnerOptions {
  readonly services: Sweep["services"];
  readonly configStore: Pick<ConfigStore, "current">;
  readonly placer: Pick<PrefixPlacer, "place">;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  readonly report: ReportUnmet;
  readonly log: (message: string) => void;
}

interface Run {
  readonly onEnd: Set<() => void>;
  /** Of the last attempt. */
  failure?: unknown;
  hasSwept?: boolean;
}

/** The prefixes whose jobs a node runs without failures. */
const runningCall = handledCall<null, readonly string[]>("erase.running", []);

export class JobRunner {
  readonly #options: RunnerOptions;
  readonly #jobs: Jobs;
  readonly #erasedPartitions: Receipts;
  readonly #context: Context;
  readonly #closing: AbortSignal;
  readonly #runs = new Map<string, Run>();
  readonly #sweeps = limited(attemptsMax);
  /** These wait while any region is down, which must not keep new jobs from deleting. */
  readonly #conclusions = limited(attemptsMax);
  readonly #onFailure: (error: unknown) => void;
  /** When this node first saw each suspended job, by its version. */
  #suspended = new Map<string, number>();
  #pollsAt = 0;

  constructor(options: RunnerOptions, jobs: Jobs, erasedPartitions: Receipts, closing: AbortSignal) {
    this.#options = options;
    this.#jobs = jobs;
    this.#erasedPartitions = erasedPartitions;
    this.#context = options.services.context;
    this.#closing = closing;
    this.#onFailure = failureLog(options.log, "Cannot finish erasing a prefix");
    this.#context.peers.handle(
      runningCall,
      () => [...this.#runs].filter(([, run]) => run.failure === undefined).map(([prefix]) => prefix),
    );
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

  /** Sentences about how far the job has come, and what it waits for. */
  progressOf(prefix: string): string {
    const { failure, hasSwept } = this.#runs.get(prefix) ?? {};
    const cause = failure instanceof CarillonError ? ` (${statementOf(failure)})` : "";
    if (!hasSwept) return cause;
    const down = everyGroup(this.#options.view()).filter(({ group, coordinator }) =>
      group !== metaId && coordinator === 0
    )
      .map(({ group }) => `group ${groupName(this.#context.orderer.topology, group)}`);
    return ". Its keys and logs are deleted. The purge of their history needs every group, since any may once have had them" +
      (down.length === 0 ? cause : `, and waits for ${down.join(" and ")}`);
  }

  /** See `Job.forcedEpoch`. Call it after a linearizable read, since the configuration records a recovery only later. */
  async forcedEpoch(signal: AbortSignal): Promise<number> {
    const view = this.#options.view();
    const document = await this.document(signal);
    const isUnrecorded = forcedGroups(document, view).some(({ id }) => id === metaId);
    return (isUnrecorded
      ? view.groups.find(({ group }) => group === metaId)?.epoch
      : document.meta?.forcedEpoch) ?? 0;
  }

  /**
   * Resolves when no other history of the configuration group can prevail. That one could have an unfinished job for a prefix
   * that this one has released to a new tenant, or the reverse. Call it after a linearizable read.
   */
  async untilUncontested(signal: AbortSignal): Promise<void> {
    for (const isMeta = ({ id }: GroupSpec): boolean => id === metaId;;) {
      const document = await this.document(signal);
      const view = this.#options.view();
      if (!groupsAtSurvivors(document, view).some(isMeta)) return;
      if (forcedGroups(document, view).some(isMeta)) {
        MARK: mark?.("erase: meets an unfinished recovery");
        throw unfinishedRecovery(document, view);
      }
      // The recovery is finished, and the next epoch is about to begin.
      await sleep(this.#context.after, epochPollMs, signal);
      signal.throwIfAborted();
    }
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
    const [unfinished, outdated]: [StoredJob[], StoredJob[]] = [[], []];
    for await (const stored of this.#jobs.all(this.#closing)) {
      if (stored.job.result === undefined) unfinished.push(stored);
      else if (this.nowMs - stored.job.sinceMs > resultKeptMs) outdated.push(stored);
    }
    const epoch = unfinished.length === 0 ? 0 : await this.forcedEpoch(this.#closing);
    const live = unfinished.map(({ job }) => job).filter(({ forcedEpoch }) => forcedEpoch >= epoch);
    const suspended = unfinished.filter(({ job }) => job.forcedEpoch < epoch);
    outdated.push(...this.#noteSuspended(suspended));
    this.#options.report([
      ...live.flatMap((job) => this.#overdue(job)),
      ...suspended.map(({ job }) => suspension(job)),
    ]);
    await this.#takeOver(live);
    await inBatches(outdated, (stored) => this.#jobs.remove(stored, this.#closing));
  }

  /** Returns those that have been reported for long enough. */
  #noteSuspended(all: readonly StoredJob[]): StoredJob[] {
    const [known, now] = [this.#suspended, this.#context.mono()];
    for (const { job } of all.filter(({ version }) => !known.has(version))) {
      this.#options.log(
        `A recovery has suspended the erase of ${
          quote(job.prefix)
        }; repeat it unless the prefix has a new tenant`,
      );
    }
    this.#suspended = new Map(all.map(({ version }) => [version, known.get(version) ?? now]));
    return all.filter(({ version }) => now - this.#suspended.get(version)! > suspendedMs);
  }

  async #takeOver(jobs: readonly Job[]): Promise<void> {
    const others = jobs.filter(({ prefix }) => !this.#runs.has(prefix));
    const nodes = [...new Set(others.map(({ node }) => node))];
    const running = new Set(await this.#runningAt(nodes));
    for (const { prefix } of others.filter(({ prefix }) => !running.has(prefix))) {
      MARK: mark?.("erase: is taken over");
      this.#start(prefix);
    }
  }

  async #runningAt(nodes: readonly NodeId[]): Promise<readonly string[]> {
    const { orderer: { self, topology }, peers } = this.#context;
    const members = nodes.filter((node) => node !== self && topology.nodes.some(({ id }) => id === node));
    const asking = { what: () => "list the running erases", options: { timeoutMs: askTimeoutMs } };
    return (await askNodes(peers, runningCall, members, null, { ...asking, onFailure: () => [] })).flat();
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
        const stored = await this.#live(prefix);
        if (stored === null) break;
        const terms = {
          services: this.#options.services,
          prefix,
          signal,
          erasedPartitions: this.#erasedPartitions,
          confirm: () => this.#confirm(prefix),
        };
        run.hasSwept = false;
        await this.#sweeps(() => sweep(terms));
        run.hasSwept = true;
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
    // The second sweep takes what was in flight during the first, such as a dead letter, or what `async` has brought back.
    // The sync covers the users' deletions that it relies on, and the notices to partners.
    const { groups } = this.#context.orderer.topology;
    const sync = await beginSync(this.#context, groups.map(({ id }) => id), { signal });
    await sweep(terms);
    let { impact } = stored.job;
    if (impact?.hasPartitions) {
      const { partners, ...waits } = await releasePartners(terms);
      impact = withPartners({ ...impact, ...waits }, partners);
    }
    await terms.confirm();
    MARK: mark?.("erase: has deleted");
    const { erasure = null } = await services.kv.purge({ prefix }, { signal, insist: true });
    await sync();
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
    const job = { ...stored.job, ...impact && { impact }, sinceMs: this.nowMs, result };
    return await this.#jobs.replace(stored, job, { signal });
  }

  /** Null if the job is finished or suspended. */
  async #live(prefix: string): Promise<StoredJob | null> {
    const stored = await this.#jobs.read(prefix, { signal: this.#closing });
    if (stored === null || stored.job.result !== undefined) return null;
    return stored.job.forcedEpoch < await this.forcedEpoch(this.#closing) ? null : stored;
  }

  async #confirm(prefix: string): Promise<void> {
    if (await this.#live(prefix) === null) {
      throw new CarillonError(
        "check-failed",
        `Cannot continue to erase ${quote(prefix)}: it is finished or suspended`,
      );
    }
  }
}

function suspension({ sinceMs }: Job): UnmetReason {
  return {
    kind: "erasure-overdue",
    key: `suspended ${sinceMs}`,
    text: `a recovery has suspended an erase that began at ${
      new Date(sinceMs).toISOString()
    }, because it may have finished`,
    next: "carillon audit",
    outlook: "repeat it unless its prefix has a new tenant; this entry ends after a day",
    needsOperator: true,
  };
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

/** Once the configuration has the forced epoch, the operator may have finished, and only the next epoch is missing. */
function unfinishedRecovery(document: ClusterDocument, view: NodeView): CarillonError {
  const { forcedEpoch, acceptors } = document.meta;
  const isRecorded = view.groups.some(({ group, epoch }) => group === metaId && epoch === forcedEpoch);
  const silent = namesOf(document, silentIn(view).filter((node) => acceptors.includes(node)));
  return errorFrom("bad-request", {
    kind: "unfinished-recovery",
    ...isRecorded
      ? {
        text:
          `a recovery of the configuration group waits for ${
            silent.join(" and ")
          }, and may yet be abandoned; ` +
          "start each node that is only down, and remove each that is lost",
        next: `carillon ${recoverCommand(silent, [])}`,
      }
      : {
        text:
          "a recovery of the configuration group is unfinished, and may yet be abandoned; finish it first",
        next: "carillon doctor",
      },
  });
}
