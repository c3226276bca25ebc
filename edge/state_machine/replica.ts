/**
 * The life cycle of a replica, from `serve` until it stops. The replica loads a state and applies commands. If another
 * version, a divergence or a trimmed log interrupts it, it waits until it can load a state again.
 */
import { CarillonError, restated } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { sleep } from "../../services/call/activities.ts";
import { hasCode } from "../util/errors.ts";
import { type Acquirable, acquire, type Acquired, storeFailure } from "./acquire.ts";
import type { Machine, Replica } from "./api.ts";
import { appendNote, type Context, persistently, postNotice } from "./context.ts";
import { ensureLogs } from "./create_logs.ts";
import { DurableStore } from "./durable_store.ts";
import { Execution } from "./execution.ts";
import { Interruption, isMachineFailure, type Obstacle, reasonOf } from "./failures.ts";
import { isDisputed, leaveSnapshot } from "./final_snapshot.ts";
import { lastCompleted } from "./outcomes.ts";
import { parseObject } from "./records.ts";
import { readLatest } from "./snapshots.ts";
import { Standby } from "./standby.ts";
import { type Cursor, type Origin, parseCursor, start } from "./start.ts";

export interface ReplicaOptions {
  readonly snapshotEvery: number | undefined;
  readonly signal: AbortSignal | undefined;
}

/**
 * Each recovery from a divergence costs a snapshot, so a replica that diverges more often than this within the window
 * becomes a standby.
 */
const recoveriesMax = 3;
const recoveriesWindowMs = 600_000;
const [graceMsMin, graceMsMax] = [6_000, 600_000];
const snapshotPollMs = 250;

export async function startReplica(
  shared: Omit<Context, "signal">,
  machine: Machine & Acquirable,
  { snapshotEvery, signal }: ReplicaOptions,
): Promise<Replica> {
  const { partition } = shared;
  const stopping = new AbortController();
  const stop = (): void =>
    stopping.abort(
      new CarillonError("cancelled", `Cannot continue the replica of "${partition}": it was stopped`),
    );
  const context: Context = { ...shared, signal: stopping.signal };
  const runner = new Runner(context, machine, snapshotEvery);
  let store: Acquired | undefined;
  const release = (): void => {
    signal?.removeEventListener("abort", stop);
    stop();
    store?.release();
  };
  signal?.addEventListener("abort", stop);
  if (signal?.aborted) stop();

  try {
    store = await machine[acquire]?.({ partition, signal: stopping.signal, stop });
    const cursor = (store ?? machine).cursor ?? null;
    const own = cursor === null ? null : parseCursor(partition, cursor);
    // This request is not retried, so that a wrong URL or token makes `serve` throw.
    await ensureLogs(context, own !== null);
    runner.store.onCommit(cursor);
    await runner.load({ own, isFresh: own === null });
  } catch (error) {
    release();
    if (error instanceof CarillonError && "reason" in error.facts) await tellCallers(context, error);
    throw error;
  }
  const ended = runner.run().finally(release);
  const stopAndWait = async (): Promise<void> => {
    stop();
    await ended;
  };
  return {
    partition,
    get offset() {
      return runner.offset;
    },
    get waiting() {
      return runner.isWaiting;
    },
    // The library attaches no handler to this promise, so a failure that the user ignores is an unhandled rejection.
    done: ended.then((failure) => failure === null ? undefined : Promise.reject(failure.error)),
    snapshot: () =>
      runner.snapshot().catch((cause: unknown) => {
        if (!stopping.signal.aborted) throw cause;
        throw new CarillonError(
          "closed",
          `Cannot take a snapshot of "${partition}": the replica has stopped`,
          { cause },
        );
      }),
    stop: stopAndWait,
    [Symbol.asyncDispose]: stopAndWait,
  };
}

class Runner {
  readonly store: DurableStore;
  readonly #context: Context;
  readonly #machine: Machine;
  readonly #snapshotEvery: number | undefined;
  /** The execution that produced the machine's current state. Null while a state is being loaded. */
  #execution: Execution | null = null;
  #offset = 0;
  /** Null while the execution runs. */
  #obstacle: Obstacle | null = null;
  /** The end of the command log when this replica first loaded a state. */
  #inherited: number | null = null;
  /**
   * Set if the replica has discarded an unverified state that reached up to this offset. Possibly no snapshot has those
   * commands, so the final snapshot must include them.
   */
  #owed: number | null = null;
  /**
   * How long lower versions are asked to wait before they take over. It doubles after each such takeover; otherwise a
   * slow first command, such as a migration, would be overtaken every time.
   */
  #graceMs = 0;
  #recoveredAtMs: number[] = [];

  constructor(context: Context, machine: Machine, snapshotEvery: number | undefined) {
    this.#context = context;
    this.#machine = machine;
    this.#snapshotEvery = snapshotEvery;
    this.store = new DurableStore(context, machine);
  }

  get offset(): number {
    return this.#execution?.offset ?? this.#offset;
  }

  get isWaiting(): boolean {
    return this.#obstacle !== null || this.#execution === null;
  }

  async load(origin: Origin): Promise<void> {
    [this.#offset, this.#execution] = [this.offset, null];
    try {
      const { beforeRestore, onCommit } = this.store;
      const from = await start(this.#context, this.#machine, { ...origin, beforeRestore });
      const options = {
        snapshotEvery: this.#snapshotEvery,
        takesOver: origin.takesOver === true,
        graceMs: this.#graceMs,
        onCommit,
      };
      this.#inherited ??= from.tail;
      this.#execution = new Execution(this.#context, this.#machine, from, options);
      this.#obstacle = null;
    } catch (error) {
      if (!(error instanceof Interruption)) throw error;
      this.#obstacle = error.obstacle;
    }
  }

  /** Resolves to the failure that has ended the replica, if any. */
  async run(): Promise<{ readonly error: unknown } | null> {
    const context = this.#context;
    const error: unknown = await this.#serve().catch((error: unknown) => error);
    if (hasCode(error, "closed")) return null;
    const isStopped = error === context.signal.reason;
    if (!isStopped && error instanceof CarillonError) {
      await tellCallers(context, error, { threwAt: this.#execution?.unfinished, store: this.store.id });
    }
    const { cursor = null, unfinished = null } = this.#execution ?? {};
    if (isStopped && unfinished !== null) {
      const message = `A replica of "${context.partition}" was stopped while it waited for an exchange`;
      await postNotice(context, { offset: unfinished, message, reason: "stopped" });
    }
    const own = (cursor?.next ?? unfinished ?? -1) >= (this.#owed ?? -1) ? cursor ?? unfinished : this.#owed;
    const state = isStopped ? own : isMachineFailure(error) ? unfinished : null;
    // A machine without a version may have a faulty `snapshot` that was never used, so it leaves a final snapshot only
    // if another replica needs one.
    if (state !== null && (context.version > 0 || await isDisputed(context))) {
      await leaveSnapshot(context, this.#machine, state, this.#execution?.since ?? this.#inherited!);
    }
    return isStopped ? null : { error };
  }

  async snapshot(): Promise<void> {
    const context = this.#context;
    const { offset } = this;
    const results = await persistently(context, (options) => context.logs.results.info(options));
    // Require only the last completed command, not the notes after it, which a standby may never apply.
    const next = offset > results.next
      ? offset
      : ((await lastCompleted(context, 0, results.next))?.offset ?? -1) + 1;
    for (let hasAsked = false;; hasAsked = true) {
      try {
        if (!this.isWaiting) return await this.#execution!.snapshotter.request(next);
      } catch (error) {
        if (!(error instanceof Interruption) && !hasCode(error, "trimmed")) throw error;
      }
      if (((await readLatest(context)).complete?.progress.next ?? -1) >= next) return;
      if (!hasAsked) await appendNote(context, { note: "snapshot", next });
      await sleep(context.platform.clock.after, snapshotPollMs, context.signal);
    }
  }

  /** Ends only with an error, such as the signal's reason. */
  async #serve(): Promise<never> {
    const context = this.#context;
    for (;;) {
      if (this.#obstacle === null) await this.#execute(this.#execution!);
      else {
        const own: Cursor | null = this.#execution?.cursor ?? null;
        if (this.#obstacle.handsOver && own !== null) await leaveSnapshot(context, this.#machine, own);
        await this.load(await new Standby(context, this.#obstacle, own).wait());
      }
    }
  }

  async #execute(execution: Execution): Promise<void> {
    try {
      await execution.run().finally(() => this.#owed = execution.unchecked ?? this.#owed);
      this.#context.signal.throwIfAborted();
    } catch (error) {
      if (error instanceof Interruption) {
        const { obstacle } = error;
        this.#obstacle = obstacle;
        if (obstacle.version < this.#context.version && execution.hasOwnCommand) {
          this.#graceMs = Math.min(Math.max(2 * this.#graceMs, graceMsMin), graceMsMax);
        }
        if (obstacle.error !== undefined && !obstacle.isOpen) await this.#disagree(obstacle, obstacle.error);
        if (obstacle.errorIfThrown !== undefined) {
          await this.#reportWrongMend(obstacle, obstacle.errorIfThrown);
        }
        return;
      }
      if (!hasCode(error, "trimmed")) throw error;
      MARK: mark?.("state machine: a replica has fallen behind the log");
      await this.load({ own: null });
    }
  }

  /**
   * Reports that this code does not repeat the exchanges of a command at which an earlier version threw. The replica
   * does not stop yet, because another replica may have a correct fix.
   */
  async #reportWrongMend(obstacle: Obstacle, error: CarillonError): Promise<void> {
    const context = this.#context;
    const { records } = await persistently(
      context,
      (options) => context.logs.notices.read({ ...options, from: "tail-100" }),
    );
    if (!records.some((record) => parseObject(record.text())["threwAt"] === obstacle.at)) return;
    this.#obstacle = { ...obstacle, error };
    context.report(error);
    await tellCallers(context, error);
  }

  /**
   * Handles a divergence. The recorded outcome is final, because callers and other partitions may have acted on it. So
   * this replica either stops, or discards its state and waits for another replica's snapshot.
   */
  async #disagree(obstacle: Obstacle, error: CarillonError): Promise<void> {
    const context = this.#context;
    const { at } = obstacle;
    if (context.signal.aborted) throw error;
    // Code that diverges while it replays old commands is most likely a faulty deployment, so stop. Request a snapshot
    // first, so that the next start can restore it instead of replaying.
    if (at < this.#inherited! && ((await readLatest(context)).complete?.progress.next ?? 0) <= at) {
      await appendNote(context, { note: "snapshot", next: at + 1 });
      throw error;
    }
    this.store.onDisagreement();
    const now = context.platform.clock.mono();
    this.#recoveredAtMs = [...this.#recoveredAtMs.filter((atMs) => now - atMs < recoveriesWindowMs), now];
    const isPassive = this.#recoveredAtMs.length > recoveriesMax;
    MARK: mark?.("state machine: a replica that disagrees discards its state");
    this.#obstacle = { ...obstacle, isPassive };
    const next = isPassive ? "stands by while another responds" : "waits for another's snapshot";
    context.report(
      restated(
        error,
        `A replica of "${context.partition}" discards its state, and ${next}. ${error.message}`,
      ),
    );
    await tellCallers(context, error, { store: this.store.id });
  }
}

/**
 * Posts a notice about an error. The notice names the first offset without a result, which is the one that callers look
 * for, even if a replay failed at an earlier offset.
 */
async function tellCallers(
  context: Context,
  error: CarillonError,
  { threwAt = null, store }: {
    readonly threwAt?: number | null | undefined;
    readonly store?: string | undefined;
  } = {},
): Promise<void> {
  const results = await context.logs.results.info({ timeoutMs: 2_000 }).catch(() => null);
  const offset = results?.next ?? error.facts["offset"];
  if (typeof offset === "number") {
    await postNotice(context, {
      offset,
      message: error.message,
      reason: reasonOf(error),
      ...reasonOf(error) === "diverged" && { store },
      ...isMachineFailure(error) && threwAt !== null && !(storeFailure in Object(error.cause)) && { threwAt },
    });
  }
}
