/**
 * Restores replicas from checkpoints, at startup and when the log that a replica needs next has been trimmed. It
 * uses a local checkpoint unless a peer has a newer one.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, formatPosition, type Position, start } from "../../../core/position.ts";
import { groupById, hasGroup, type Topology } from "../../../core/topology.ts";
import type { ReplicaRestore, Table } from "../../../services/machines/checkpoint.ts";
import { isDispensable, type Needed } from "../../../services/machines/store/snapshot.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { DataStore } from "../data/store.ts";
import type { Divergence, Quarantine } from "../integrity/quarantine.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError, isDiskFull } from "../../runtime/system_errors.ts";
import type { Head } from "./blocks.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Exchange } from "./exchange.ts";
import type { FullDiskRecovery } from "./full_disk_recovery.ts";
import { leastEnds, safeEnds, type TrackedReplica } from "./tracked.ts";
import { LargeStart } from "./large_start.ts";
import type { CheckpointLimits } from "./limits.ts";
import { OwnHolds } from "./own_holds.ts";
import type { Found } from "./puller.ts";
import { type CheckpointStore, resumeOf, type Stored } from "./store.ts";
import { batchEnd, tablesMax } from "./table_batches.ts";

export interface RestorerOptions {
  readonly node: Checkpointing;
  readonly topology: Topology;
  readonly self: NodeId;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  readonly store: CheckpointStore;
  readonly data: DataStore;
  readonly exchange: Exchange;
  readonly quarantine: Quarantine;
  /** Called before decisions of the group are rolled back. */
  readonly onDiverged: (group: GroupId) => void;
  readonly makeRoomFor: FullDiskRecovery["makeRoomFor"];
  readonly tracked: readonly TrackedReplica[];
  /** The node's current replicas. */
  readonly replicas: readonly Replica[];
  readonly log: (message: string) => void;
}

const progressMs: Millis = 1_000;
const loadingMs: Millis = 5_000;
/** How often a transfer tries again to fetch a file that only the history needs. */
const historyRetries = 3;

export class Restorer {
  readonly #options: RestorerOptions;
  /** Groups without a local replica whose decided position is being requested from peers. */
  readonly #asking = new Set<GroupId>();
  readonly #taking = new Set<Promise<unknown>>();
  /** Functions that end the waits before a retry. */
  readonly #waits = new Set<() => void>();
  /** The invalidation for which each replica was last set aside, so that retries make no further copies. */
  readonly #setAsideAt = new WeakMap<TrackedReplica, number>();
  readonly #unwritable = new WeakSet<ReplicaRestore>();
  readonly #holds: OwnHolds;
  readonly largeStart: LargeStart;
  #started = false;
  #closed = false;

  constructor(options: RestorerOptions) {
    this.#options = options;
    this.#holds = new OwnHolds(options);
    this.largeStart = new LargeStart({ ...options, holds: this.#holds });
  }

  /** Restores every replica from its newest readable checkpoint, before the replicas are started. */
  async start(): Promise<void> {
    const { store, data, tracked: all, node, log } = this.#options;
    for (const tracked of all) {
      const lacking = new Map<Stored, unknown>();
      for (const stored of store.of(tracked.replica.name)) {
        // It may have been invalidated while the directory or the previous checkpoint was being read.
        if (tracked.isInvalid) {
          await this.#discard(stored);
          continue;
        }
        // It was being installed from a peer. The installation resumes once this node is running.
        const isPartial = tracked.members.length > 1 && stored.files.some((id) => data.sizeOf(id) === 0);
        MARK: mark?.("checkpoint transfer: interrupted by a restart", isPartial, tracked.replica.home);
        if (tracked.head !== null) tracked.before ??= await store.head(stored).catch(() => null);
        else if (!isPartial) {
          await this.#startFrom(tracked, stored).catch((error) => lacking.set(stored, error));
        }
      }
      for (const [stored, error] of tracked.isInvalid ? [] : lacking) {
        if (tracked.head === null) throw error;
        await store.dropDamaged(stored, error).catch(() =>
          log(`Cannot use checkpoint "${stored.file}": ${describeSystemError(error)}`)
        );
      }
    }
    this.#resume();
    node.submit({ kind: "checkpointed", groups: safeEnds(all) });
    this.#started = true;
    for (const { replica } of all) this.#holds.end(replica.home);
  }

  /** Restores the replica from its own checkpoint, unless it turns out meanwhile that it needs a peer's anyway. */
  async #startFrom(tracked: TrackedReplica, stored: Stored): Promise<void> {
    const own = { head: null as Head | null, isOvertaken: false };
    await this.#restore(tracked, stored, true, (head, restore) => {
      const isOvertaken = this.largeStart.watch(tracked, own.head = head, restore);
      return () => own.isOvertaken = isOvertaken();
    });
    if (!own.isOvertaken) return;
    // The core compares the peer's history with this one, as it does after a restore.
    tracked.head = own.head;
    this.#resume();
    // The next attempt, after the start, reports a failure.
    if (await this.#tryToTake(tracked).catch(() => false)) return;
    tracked.head = null;
    if (!tracked.isInvalid) await this.#restore(tracked, stored);
  }

  /** Resolves when no installation is in progress. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#holds.close();
    for (const end of this.#waits) end();
    await Promise.allSettled(this.#taking);
  }

  /** `isInvalid`: this node's checkpoints have diverged from what the quorum decided. */
  onBehind(group: GroupId, isInvalid: boolean): void {
    const affected = this.#options.tracked.filter(({ replica }) => replica.groups.includes(group));
    if (isInvalid) this.#options.onDiverged(group);
    // Invalidate only once, because a peer's checkpoint may already be in transit and must not be deleted.
    if (isInvalid) { for (const tracked of affected) if (!tracked.isInvalid) this.#invalidate(tracked); }
    // The checkpoints are unknown before startup completes. The core repeats this event.
    if (!this.#started) return void this.largeStart.behind.add(group);
    for (const tracked of affected) this.take(tracked);
    if (affected.length === 0) this.#takeSnapshotMetadata(group);
  }

  /**
   * Handles a damaged data file that no peer has, perhaps because they compacted it. If a peer has a checkpoint,
   * the replica waits until it can resume from one.
   */
  async renew(tracked: TrackedReplica): Promise<void> {
    const { exchange, log } = this.#options;
    const { replica, members } = tracked;
    if (tracked.isDamaged || members.length === 1 || this.#closed) return;
    tracked.isDamaged = true;
    const found = await exchange.find(replica.name, members, start).catch(() => null);
    if (found === null || found.best === null) {
      tracked.isDamaged = false;
      return;
    }
    MARK: mark?.("repair: no peer has a damaged data file", true, replica.home);
    log(`Replica "${replica.name}" is damaged, and will be restored from another node`);
    replica.lose();
  }

  /** Obtains a checkpoint from which the replica can resume, retrying indefinitely. */
  take(tracked: TrackedReplica): void {
    MARK: mark?.("checkpoint transfer: the replica has been given up", this.#isGivenUp(tracked));
    if (tracked.busy || this.#isOver(tracked)) return;
    tracked.busy = true;
    const { clock, limits, log, node } = this.#options;
    const { replica, members } = tracked;
    const taking = this.#tryToTake(tracked).finally(() => this.#holds.end(replica.home));
    this.#taking.add(taking);
    void taking.finally(() => this.#taking.delete(taking)).catch((error) => {
      if (isDiskFull(error)) node.onCopyTooLarge?.();
      log(
        `Cannot install a checkpoint of replica "${replica.name}": ${describeSystemError(error)}; retrying`,
      );
      return false;
    }).then((taken) => {
      if (taken || this.#isOver(tracked)) tracked.busy = false;
      else if (members.length === 1 && !node.mayBeWiped?.()) this.#crash(tracked);
      else {
        MARK: mark?.("checkpoint transfer: a wiped node knows no other replica", members.length === 1);
        clock.wakeAt(clock.now().mono + limits.retryMs, () => {
          tracked.busy = false;
          if (replica.isLost) this.take(tracked);
        });
      }
    });
  }

  #isOver(tracked: TrackedReplica): boolean {
    return this.#closed || this.#isGivenUp(tracked);
  }

  /** The node may have dropped the replica in the meantime or be about to, and its group may have been removed. */
  #isGivenUp(tracked: TrackedReplica): boolean {
    const { replicas, self } = this.#options;
    return !replicas.includes(tracked.replica) || !tracked.members.includes(self);
  }

  async #tryToTake(tracked: TrackedReplica): Promise<boolean> {
    const { store, exchange } = this.#options;
    const { replica, members } = tracked;
    if (tracked.isInvalid) await this.#setAside(tracked);
    const divergence = this.#options.quarantine.of(replica);
    if (divergence !== null) return await this.#repair(tracked, divergence);
    const own = store.of(replica.name).find(({ position }) =>
      comparePositions(position, replica.reached) > 0
    );
    // If only the state is damaged, a peer's checkpoint at the same position is enough.
    const above = tracked.isDamaged ? justBefore(replica.reached) : replica.reached;
    const found = await exchange.find(replica.name, members, above);
    if (found === null) return false;
    if (
      own !== undefined &&
      (found.best === null || comparePositions(own.position, found.best.position) >= 0) &&
      await this.#restore(tracked, own)
    ) return this.#onInstalled(tracked);
    return found.best !== null && await this.#installMakingRoom(tracked, found.best);
  }

  async #installMakingRoom(tracked: TrackedReplica, found: Found): Promise<boolean> {
    try {
      return await this.#install(tracked, found, false);
    } catch (error) {
      if (!isDiskFull(error)) throw error;
      const release = await this.#options.makeRoomFor(tracked, found, () => this.#isOver(tracked));
      if (release === null) throw error;
      return await this.#install(tracked, found, false).finally(release);
    }
  }

  /** Replaces a diverged state with a checkpoint of the majority, at or after the compared position. */
  async #repair(tracked: TrackedReplica, { position, sources }: Divergence): Promise<boolean> {
    const { exchange, quarantine, log } = this.#options;
    const { replica, members } = tracked;
    const left = sources.filter((node) => members.includes(node));
    if (left.length === 0) {
      log(
        `Replica "${replica.name}" resumes with its own state: the nodes that it diverged from no longer have a replica`,
      );
      await quarantine.leave(replica, false);
      return true;
    }
    const from = comparePositions(position, replica.reached) > 0 ? position : replica.reached;
    const best = (await exchange.find(replica.name, left, justBefore(from)))?.best ?? null;
    if (best === null || !await this.#install(tracked, best, true)) return false;
    MARK: mark?.("repair: a diverged replica is replaced", true, replica.home);
    await quarantine.leave(replica, true);
    return true;
  }

  /** `replacesOwn`: the local checkpoints have diverged. They are kept until now, in case the other nodes are lost. */
  async #install(tracked: TrackedReplica, found: Found, replacesOwn: boolean): Promise<boolean> {
    const { store, exchange, log } = this.#options;
    const { replica } = tracked;
    MARK: mark?.("checkpoint transfer: a peer has made an offer", true, replica.home);
    const offered = await exchange.headOf(found).catch(() => null);
    if (offered !== null) this.#holds.begin(replica.home, offered);
    const part = await exchange.download(replica.name, found);
    if (part === null || this.#isOver(tracked)) return false;
    MARK: mark?.("checkpoint transfer: downloaded", true, replica.home);
    const head = await store.headOfFile(part.name);
    // The peer has another group of this name: one of the two nodes has not learned of a removal.
    if (resumeOf(head.groups, replica.home) === undefined) {
      exchange.distrust(replica.name, found);
      await store.discard(part);
      return false;
    }
    // The divergence may have been found during the download, or only show in this checkpoint.
    if (tracked.isInvalid || this.#noteContradictions(head)) await this.#setAside(tracked);
    if (replacesOwn) {
      Object.assign(tracked, { head: null, before: null });
      for (const own of store.of(replica.name)) await store.forget(own);
    }
    const stored = await store.adopt(part, head, tracked.head?.position);
    MARK: mark?.("checkpoint transfer: adopted", true, replica.home);
    tracked.isInstalling = true;
    try {
      if (await this.#restore(tracked, stored, false)) tracked.installed++;
      else {
        if (!store.of(replica.name).includes(stored)) exchange.distrust(replica.name, found);
        return false;
      }
    } finally {
      tracked.isInstalling = false;
    }
    MARK: mark?.("checkpoint transfer: installed", true, replica.home);
    log(
      `Replica "${replica.name}" resumes from a checkpoint of another node, at ${
        formatPosition(stored.position)
      }`,
    );
    return this.#onInstalled(tracked);
  }

  #onInstalled(tracked: TrackedReplica): boolean {
    const { clock, node } = this.#options;
    tracked.madeAt = clock.now().mono;
    this.#options.exchange.done(tracked.replica.name, tracked.members);
    node.submit({ kind: "checkpointed", groups: safeEnds(this.#options.tracked) });
    return true;
  }

  /**
   * Returns false if the replica cannot resume from this checkpoint. A damaged checkpoint is deleted. One that only
   * lacks a data file is kept, because a peer or an operator may still have that file. That case throws on a standalone node, and
   * if a peer's file does not fit. The function that `watch` returns can end the restore after any step.
   */
  async #restore(
    tracked: TrackedReplica,
    stored: Stored,
    own = true,
    watch?: (head: Head, restore: ReplicaRestore) => () => boolean,
  ): Promise<boolean> {
    const { node, store, data } = this.#options;
    const { replica, invalidations } = tracked;
    const release = data.hold(stored.files);
    const progress = this.#progress(stored);
    const read: { head: Head | null; restore: ReplicaRestore | null } = { head: null, restore: null };
    let lacksFile = false;
    let unpinState = (): void => {};
    try {
      await store.check(stored.file, (head) => {
        if (head.replica !== replica.name) {
          throw new CarillonError("corrupt", `Cannot read a checkpoint: it is for replica "${head.replica}"`);
        }
        if (comparePositions(head.position, replica.reached) < 0) return;
        read.head = head;
        if (this.#started) this.#holds.begin(replica.home, head);
        const places = head.groups.map(({ group, snapshotMetadata }) => ({
          group,
          instance: snapshotMetadata.instance,
        }));
        read.restore = replica.restore(head.position, places);
        unpinState = data.pinState(read.restore.files);
      }, async (content) => {
        read.restore?.add(content);
        progress(content.byteLength);
        await this.#untilWritten(read.restore);
      });
      if (read.restore === null) return false;
      const { needed } = read.restore;
      const patience = { retries: own ? 0 : historyRetries };
      const isOver = watch?.(read.head!, read.restore);
      const report = this.#reporter(loadingMs);
      const run = async (steps: Iterable<void>, state: string): Promise<boolean> => {
        for (const _ of steps) {
          await this.#pause();
          await this.#untilWritten(read.restore);
          report(`Loading replica "${replica.name}": ${state}`);
          if (isOver?.()) return false;
        }
        report(`Loading replica "${replica.name}": ${state}`);
        return !isOver?.();
      };
      let next = this.#tables(tracked, needed, 0, patience);
      for (let at = 0; at < needed.length; at = batchEnd(needed, at)) {
        lacksFile = true;
        const tables = await next;
        lacksFile = false;
        // Prefetch the next tables.
        next = this.#tables(tracked, needed, batchEnd(needed, at), patience);
        if (!await run(read.restore.take(tables), `${at} of ${needed.length} data files`)) return false;
      }
      if (!await run(read.restore.takeOwn(), "building its indexes")) return false;
      if (!own && tracked.invalidations !== invalidations) await this.#setAside(tracked);
      if (own && tracked.invalidations !== invalidations || this.#isGivenUp(tracked)) {
        return false;
      }
      // The core runs while checkpoints are read at startup, and a journal may have lost what they cover.
      if (own && !this.#started && tracked.members.length > 1 && this.#noteContradictions(read.head!)) {
        await this.#setAside(tracked);
        this.#options.log(
          `Checkpoint "${stored.file}" is deleted: it has writes that the journals have lost, and its group has continued without them`,
        );
        await store.tryToForget(stored);
        return false;
      }
      // Update the core first: everything in the checkpoint is decided, and the core's log must resume after it.
      const { head, before } = tracked;
      Object.assign(tracked, { head: read.head, before: head });
      this.#resume();
      const replaced = replica.files;
      // Open watches would continue in the new history, although they may have shown writes that it lacks.
      if (tracked.isInvalid) replica.withhold("its writes are being rolled back to those of the quorum")();
      if (!read.restore.finish()) {
        Object.assign(tracked, { head, before });
        return false;
      }
      replaced.abandon();
    } catch (error) {
      if (this.#isOver(tracked)) return false;
      if (isDiskFull(error)) node.onCopyTooLarge?.();
      if (lacksFile && (tracked.members.length === 1 || !own && isDiskFull(error))) throw error;
      if (lacksFile) this.#options.log(describeSystemError(error));
      else await store.dropDamaged(stored, error);
      return false;
    } finally {
      if (replica.files !== read.restore?.files) read.restore?.files.abandon();
      unpinState();
      release();
    }
    const { bytes, bytesWritten } = node.journalStats();
    Object.assign(tracked, {
      fileBytes: stored.bytes,
      bytesBefore: bytesWritten,
      spanBytes: bytes,
      filled: 0,
    });
    tracked.isStale = stored.isOld;
    tracked.isDamaged = false;
    if (!own) tracked.isInvalid = false;
    return true;
  }

  /** Logs progress, because migrating an old-format checkpoint rewrites all of it and can take a while. */
  #progress({ replica, bytes, isOld }: Stored): (read: number) => void {
    const report = this.#reporter(isOld ? progressMs : loadingMs);
    const what = isOld ? "Migrating the data of an older version for" : "Reading the checkpoint of";
    let done = 0;
    return (read) => report(`${what} replica "${replica}": ${Math.floor((done += read) / bytes * 100)} %`);
  }

  /** Logs at most one message in each interval, and none in the first. */
  #reporter(everyMs: Millis): (message: string) => void {
    const { clock, log } = this.#options;
    let logAt = clock.now().mono + everyMs;
    return (message) => {
      if (clock.now().mono < logAt) return;
      logAt = clock.now().mono + everyMs;
      log(message);
    };
  }

  /** What an older checkpoint has whole goes to data files as fast as the disk allows. A full disk must not prevent the start. */
  async #untilWritten(restore: ReplicaRestore | null): Promise<void> {
    const { data, limits } = this.#options;
    if (restore === null || data.unwrittenBytes <= limits.unwrittenBytes || this.#unwritable.has(restore)) {
      return;
    }
    await data.written(restore.files.full).catch(() => this.#unwritable.add(restore));
  }

  /** Reads the tables of the next few data files. Failures are ignored if the restore ends before it needs them. */
  #tables(
    tracked: TrackedReplica,
    needed: readonly Needed[],
    from: number,
    patience: { retries: number },
  ): Promise<ReadonlyMap<Needed, Table>> {
    const { data, exchange, log } = this.#options;
    const end = batchEnd(needed, from);
    // Files are fetched in parallel even if their tables are read one by one. That reports the failures.
    for (const { id } of needed.slice(end, from + tablesMax)) {
      if (data.sizeOf(id) === 0) exchange.obtain(id, tracked.members).catch(() => {});
    }
    const tables = needed.slice(from, end).map(async (one) => {
      for (let tries = 0;; tries++) {
        try {
          return [[one, await this.#table(tracked, one.id)] as const];
        } catch (error) {
          if (this.#closed || !isDispensable(one)) throw error;
        }
        if (tries >= patience.retries) break;
        await this.#beforeRetry();
      }
      // The peers may have deleted many such files, and the replica must not wait for each.
      patience.retries = 0;
      log(`Data file "data-${one.id}" is missing or damaged; only history is lost with it`);
      return [];
    });
    const read = Promise.all(tables).then((all) => new Map(all.flat()));
    read.catch(() => {});
    return read;
  }

  /** The table of a data file, which is fetched from other nodes if it is missing or damaged here. */
  async #table({ members }: TrackedReplica, id: string): Promise<Table> {
    const { data, exchange } = this.#options;
    for (let tries = 0;; tries++) {
      try {
        return await data.table(id);
      } catch (error) {
        MARK: mark?.("checkpoint transfer: a data file is fetched", tries === 0);
        if (tries > 0 || !await exchange.obtain(id, members)) {
          throw new CarillonError(
            "corrupt",
            `Cannot read a checkpoint: its data file "data-${id}" is missing or damaged, and no other node has it`,
            {
              cause: error,
            },
          );
        }
      }
    }
  }

  #beforeRetry(): Promise<void> {
    const { clock, limits } = this.#options;
    return new Promise((resolve) => {
      const end = (): void => {
        cancel();
        this.#waits.delete(end);
        resolve();
      };
      const cancel = clock.wakeAt(clock.now().mono + limits.retryMs, end);
      this.#waits.add(end);
    });
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#options.clock.soon(resolve));
  }

  /** Makes the core resume where the replicas do. */
  #resume(): void {
    const from = leastEnds(this.#options.tracked);
    if (from.length > 0) this.#options.node.submit({ kind: "resume", from });
  }

  /** Discards checkpoints from which neither this node nor a peer may resume. */
  #invalidate(tracked: TrackedReplica): void {
    const { store } = this.#options;
    Object.assign(tracked, {
      head: null,
      before: null,
      fileBytes: 0,
      invalidations: tracked.invalidations + 1,
      isInvalid: true,
    });
    for (const stored of store.of(tracked.replica.name)) void this.#discard(stored);
  }

  /** Where the disk can keep a copy, the file stays until `#setAside`. */
  #discard(stored: Stored): Promise<void> | void {
    const { store, node } = this.#options;
    return node.setAside ? store.withdraw(stored) : store.tryToForget(stored);
  }

  /** Returns whether this node has decided other entries than the checkpoint was made from. */
  #noteContradictions({ groups }: Head): boolean {
    const { node, onDiverged } = this.#options;
    const contradicted = groups.filter(node.contradicts);
    for (const { group } of contradicted) onDiverged(group);
    return contradicted.length > 0;
  }

  /** Throws if the copy cannot be made, and the replica must then keep its files. */
  async #setAside(tracked: TrackedReplica): Promise<void> {
    const { replica, invalidations, isInvalid } = tracked;
    const { store, node, quarantine } = this.#options;
    // After the rollback, only that file shows that the other replicas are suspected.
    await quarantine.saved();
    if (!isInvalid || this.#setAsideAt.get(tracked) !== invalidations) await node.setAside?.(replica.groups);
    this.#setAsideAt.set(tracked, invalidations);
    for (const stored of store.withdrawnOf(replica.name)) await store.tryToForget(stored);
  }

  /**
   * Fetches only the snapshot metadata of a group in which this node votes without a replica, and so has no state
   * to restore.
   */
  #takeSnapshotMetadata(group: GroupId): void {
    const { topology, node, exchange, log } = this.#options;
    // The core repeats that it is behind, so make only one attempt at a time.
    if (this.#closed || this.#asking.has(group) || !hasGroup(topology, group)) return;
    this.#asking.add(group);
    const { name, learners } = groupById(topology, group);
    void exchange.head(name, learners).then(async (head) => {
      const resume = head === null ? undefined : resumeOf(head.groups, group);
      const isDiverged = node.view().groups.some((one) => one.group === group && one.isDiverged);
      if (resume !== undefined && (isDiverged || node.contradicts(resume))) await node.setAside?.([group]);
      MARK: mark?.("checkpoint transfer: an acceptor without a replica resumes", resume !== undefined, group);
      if (resume !== undefined && !this.#closed) node.submit({ kind: "resume", from: [resume] });
    }).catch((error) =>
      log(`Cannot determine how far group "${name}" is decided: ${describeSystemError(error)}; retrying`)
    ).finally(() => this.#asking.delete(group));
  }

  #crash({ replica }: TrackedReplica): void {
    this.#options.node.crash(
      new CarillonError(
        "corrupt",
        `Cannot continue: the log that replica "${replica.name}" needs has been trimmed, and no checkpoint of it can be read`,
      ),
    );
  }
}

/** The last position before this one. */
function justBefore({ major, group, minor }: Position): Position {
  if (minor > 0) return { major, group, minor: minor - 1 };
  return group > 0
    ? { major, group: group - 1, minor: 255 }
    : { major: major - 1, group: 65_535, minor: 255 };
}
