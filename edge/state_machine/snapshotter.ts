/** Decides when a replica takes a snapshot, takes it, and trims the logs behind it. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { sleep } from "../../services/call/activities.ts";
import { hasCode } from "../util/errors.ts";
import type { Machine } from "./api.ts";
import { type Context, postNotice } from "./context.ts";
import { listItems } from "./items.ts";
import type { Progress } from "./records.ts";
import { type Latest, type Manifest, readLatest, SnapshotWriter } from "./snapshots.ts";

/** What the snapshotter needs from its replica. */
export interface Snapshotted {
  readonly machine: Machine;
  readonly snapshotEvery: number | undefined;
  /** While this is true, snapshots are taken only on request. */
  isTentative?(): boolean;
  /** While this is true, no snapshot is taken, even on request. */
  isUnchecked?(): boolean;
  /** Overrides how long another writer may append nothing before its snapshot is considered abandoned. */
  readonly abandonedMs?: number;
  /** Called when a snapshot is complete, before the logs are trimmed. */
  onComplete?(manifest: Manifest, previous: Manifest | null): Promise<void>;
  /** Resolves to the state's progress once its results are recorded, so that no diverged state becomes a snapshot. */
  settle(): Promise<Progress>;
  /** Throws unless the log still has the last command of that state. */
  verify(progress: Progress): Promise<void>;
  /** Called when `isDue` may have changed. */
  wake(): void;
}

type Extent = Pick<Progress, "next" | "bytes">;

interface Request {
  readonly next: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

const intervalBytesMin = 4 << 20;
/**
 * The replica that responds to callers multiplies the snapshot interval by this, so that a standby takes the snapshot
 * first, and calls are not delayed.
 */
const leaderFactor = 1.25;
/** A writer that has appended nothing for this long is presumed dead. */
const abandonedMs = 30_000;
/**
 * Shortens `abandonedMs` if another replica is waiting for the snapshot, since that replica would otherwise give up
 * first.
 */
const urgentFactor = 0.2;
const recheckMs = 1_000;

export class Snapshotter {
  readonly #context: Context;
  readonly #replica: Snapshotted;
  /** The newest snapshot that this replica knows of. */
  #known: Manifest | null;
  /**
   * Where the last attempt failed. The next attempt comes a full interval later, since each may leave chunks in the
   * log.
   */
  #failedAt: Extent = { next: 0, bytes: 0 };
  /** Pending while this replica writes a snapshot, or waits for another writer. */
  #busy: Promise<void> | null = null;
  /** The end of the snapshot log, and when this replica first saw that end, by the monotonic clock. */
  #seen = { next: -1, atMs: 0 };
  /**
   * Doubles whenever this replica is fenced off. Otherwise two slow writers would keep interrupting each other for
   * ever.
   */
  #abandonedMs: number;
  #lastWriter = "";
  #requests: Request[] = [];
  /** The offset that the next snapshot should reach. Unlike with `#requests`, no local caller waits for it. */
  #wanted = -1;
  /** Pending while the machine's state is being serialized. */
  #listing: Promise<unknown> | null = null;

  constructor(context: Context, replica: Snapshotted, known: Manifest | null) {
    this.#context = context;
    this.#replica = replica;
    this.#known = known;
    this.#abandonedMs = replica.abandonedMs ?? abandonedMs;
  }

  isDue(now: Extent, isStandby: boolean): boolean {
    if (this.#busy !== null || this.#listing !== null || this.#replica.isUnchecked?.()) return false;
    if (this.#isWanted && this.#wanted <= now.next) return true;
    if (this.isRequested(now.next)) return true;
    const { snapshotEvery } = this.#replica;
    const unit = snapshotEvery === undefined ? "bytes" : "next";
    const interval = snapshotEvery ?? Math.max(intervalBytesMin, this.#known?.bytes ?? 0);
    const since = now[unit] - Math.max(this.#known?.progress[unit] ?? 0, this.#failedAt[unit]);
    return since >= interval * (isStandby ? 1 : leaderFactor) && !this.#replica.isTentative?.();
  }

  /** Resolves when a snapshot has the records before `next`. Rejects with the signal's reason. */
  request(next: number): Promise<void> {
    const { signal } = this.#context;
    if (signal.aborted) return Promise.reject(signal.reason);
    const done = new Promise<void>((resolve, reject) => this.#requests.push({ next, resolve, reject }));
    this.#learn(this.#known);
    this.#replica.wake();
    return done;
  }

  /** Whether a snapshot of the state before offset `next` would satisfy a waiting caller. */
  isRequested(next: number): boolean {
    return this.#requests.length > 0 && this.#requests.some((request) => request.next <= next);
  }

  /** Null unless the machine is being read. */
  get listing(): Promise<unknown> | null {
    return this.#listing;
  }

  /** Like `request`, but nothing waits for the snapshot, and a failure goes to `onError`. */
  want(next: number): void {
    this.#wanted = Math.max(this.#wanted, next);
  }

  /**
   * Runs `work` with exclusive access to the machine's `snapshot`, or skips it if the state is already being
   * serialized. Resolves when commands may continue. `work` must not throw.
   */
  share(work: (resume: () => void) => Promise<void>): Promise<void> {
    if (this.#listing !== null) return Promise.resolve();
    return new Promise((resume) => {
      this.#listing = work(resume).finally(() => {
        this.#listing = null;
        resume();
        this.#replica.wake();
      });
    });
  }

  /**
   * Call it between two commands, if `isDue`. It resolves when commands may continue, and completes the snapshot in the
   * background. `timeMs` is the time of the latest command.
   */
  async take(now: Extent, isStandby: boolean, timeMs: number | undefined): Promise<void> {
    const latest = await readLatest(this.#context);
    this.#learn(latest.complete);
    if (!this.isDue(now, isStandby)) return;
    if (this.isBeingWritten(latest, timeMs)) return this.#wait();
    const progress = await this.#replica.settle();
    await this.share((resume) => {
      const written = this.#write(latest, progress, resume).catch((error) => this.#onFailure(error, now));
      this.#occupy(
        written.then(async (manifest) => manifest && await this.#conclude(manifest, latest.complete)).catch((
          error,
        ) => this.#onFailure(error, now)),
      );
      return written.then(() => {});
    });
  }

  /** Call it once the signal has aborted. It resolves when the machine is no longer read. */
  async close(reason: unknown): Promise<void> {
    await Promise.all([this.#busy, this.#listing]);
    for (const { reject } of this.#requests.splice(0)) reject(reason);
  }

  get #isWanted(): boolean {
    return this.#wanted > (this.#known?.progress.next ?? -1);
  }

  /** Whether another replica is writing a snapshot. `timeMs` is the time of a recent record in the command log. */
  isBeingWritten({ unfinished, next }: Latest, timeMs: number | undefined): boolean {
    if (unfinished === null || unfinished.writer === this.#lastWriter) return false;
    const now = this.#context.platform.clock.mono();
    if (this.#seen.next !== next) this.#seen = { next, atMs: now };
    // Also measure the silence by the records' times, because a replica that restarts often never observes it for long
    // enough.
    const byCluster = timeMs === undefined || unfinished.atMs === undefined ? 0 : timeMs - unfinished.atMs;
    const isAlive =
      Math.max(now - this.#seen.atMs, byCluster) < this.#abandonedMs * (this.#isWanted ? urgentFactor : 1);
    MARK: mark?.("state machine: an abandoned snapshot is replaced", !isAlive);
    return isAlive;
  }

  async #write(latest: Latest, progress: Progress, resume: () => void): Promise<Manifest | undefined> {
    const writer = new SnapshotWriter(this.#context, latest, progress);
    this.#lastWriter = writer.id;
    if (!await writer.begin()) return undefined;
    try {
      await writer.write(await listItems(this.#replica.machine, resume), resume);
    } catch (error) {
      if (!hasCode(error, "unexpected-offset")) await writer.abandon();
      throw error;
    }
    // One check suffices: a later rollback that loses these commands also loses the chunks, and the last append then
    // fails its condition.
    await this.#replica.verify(progress);
    return await writer.complete();
  }

  async #conclude(manifest: Manifest, previous: Manifest | null): Promise<void> {
    MARK: mark?.("state machine: a snapshot is complete");
    await this.#replica.onComplete?.(manifest, previous);
    await this.#trim(manifest, previous);
    this.#learn(manifest);
  }

  /**
   * Trims both logs. The commands since the previous snapshot are kept, so that a replica that lags a little need not
   * restore. Failures are not retried: the next snapshot trims further, and a delayed trim could reach the log after a
   * rollback.
   */
  async #trim(manifest: Manifest, previous: Manifest | null): Promise<void> {
    const { logs: { commands, snapshots }, signal } = this.#context;
    if ((await readLatest(this.#context)).complete?.writer !== manifest.writer) return;
    await Promise.allSettled([
      snapshots.trim(manifest.first, { signal }),
      // Keep the last command of the previous snapshot, because a replica that starts from that state verifies it.
      previous &&
      commands.trim(Math.max(0, Math.min(previous.progress.next, manifest.progress.next) - 1), { signal }),
    ]);
    MARK: mark?.("state machine: the logs are trimmed");
  }

  #onFailure(error: unknown, now: Extent): undefined {
    const { partition, signal, report } = this.#context;
    if (signal.aborted) return;
    if (hasCode(error, "unexpected-offset")) return void (this.#abandonedMs *= 2);
    [this.#failedAt, this.#wanted] = [now, -1];
    const failure = new CarillonError(
      error instanceof CarillonError ? error.code : "internal",
      `Cannot take a snapshot of "${partition}": ${error instanceof Error ? error.message : error}. ` +
        "The replica continues, and its log grows until a snapshot succeeds",
      { cause: error, facts: { partition } },
    );
    void postNotice(this.#context, { offset: now.next, message: failure.message, reason: "snapshot-failed" });
    if (this.#requests.length === 0) report(failure);
    for (const { reject } of this.#requests.splice(0)) reject(failure);
  }

  #learn(manifest: Manifest | null): void {
    if (manifest === null) return;
    this.#known = manifest;
    const isMet = ({ next }: Request): boolean => next <= manifest.progress.next;
    for (const { resolve } of this.#requests.filter(isMet)) resolve();
    this.#requests = this.#requests.filter((request) => !isMet(request));
  }

  #wait(): void {
    this.#occupy(sleep(this.#context.platform.clock.after, recheckMs, this.#context.signal));
  }

  #occupy(work: Promise<void>): void {
    this.#busy = work.finally(() => {
      this.#busy = null;
      this.#replica.wake();
    });
  }
}
