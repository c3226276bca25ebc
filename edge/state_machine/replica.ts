/**
 * A replica from `serve` to its end. It loads a state and applies commands. Whenever it is interrupted, by another version, a
 * disagreement or a trimmed log, it stands by until it can load a state again.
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

/** Each recovery from a disagreement costs a snapshot, so a replica that needs more stands by. */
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
    // It is not retried, so that a wrong URL or token is an error of `serve`.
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
    // Only the user handles this promise, so a failure that they ignore is an unhandled rejection.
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
  /** The execution whose state the machine has. Null while a state is loaded. */
  #execution: Execution | null = null;
  #offset = 0;
  /** Null while the execution runs. */
  #obstacle: Obstacle | null = null;
  /** The records before this offset were in the log before this replica was served. */
  #inherited: number | null = null;
  /** It has discarded an unchecked state before this offset, and no other replica may have a snapshot of those commands. */
  #owed: number | null = null;
  /** Doubles whenever a lower version takes over, or a slow first command, such as a migration, would lose for ever. */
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
    // A program without a version may never have needed a correct `snapshot`.
    if (state !== null && (context.version > 0 || await isDisputed(context))) {
      await leaveSnapshot(context, this.#machine, state, this.#execution?.since ?? this.#inherited!);
    }
    return isStopped ? null : { error };
  }

  async snapshot(): Promise<void> {
    const context = this.#context;
    const { offset } = this;
    const results = await persistently(context, (options) => context.logs.results.info(options));
    // A replica that stands by may never pass the notes after the last command.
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

  /** The replica still waits a little, since another may have been mended correctly. */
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

  /** What is recorded stands, since callers and other partitions may have acted on it. */
  async #disagree(obstacle: Obstacle, error: CarillonError): Promise<void> {
    const context = this.#context;
    const { at } = obstacle;
    if (context.signal.aborted) throw error;
    // Code that cannot replay the log is most likely a wrong deployment. If it is not, its next start finds a snapshot.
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

/** Callers look for a notice about the first command without a result, and a replay may fail long before that one. */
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
