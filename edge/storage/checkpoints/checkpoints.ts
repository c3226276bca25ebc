/**
 * Periodically writes checkpoints of a node's replicas while they keep serving, and tells the core how far the log
 * can be trimmed.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import type { Topology } from "../../../core/topology.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Happening } from "../../health/event.ts";
import type { DataHealth, ErasureHealth, StateHealth } from "../../health/health.ts";
import { Integrity } from "../integrity/integrity.ts";
import { Quarantine } from "../integrity/quarantine.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError, isDiskFull } from "../../runtime/system_errors.ts";
import { DataStore } from "../data/store.ts";
import type { Crc32, Hash } from "../data/table.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Head } from "./blocks.ts";
import { isDue, isDueAgain } from "./due.ts";
import { Erasure } from "./erasure/erasure.ts";
import type { LedgerOptions } from "./erasure/ledger.ts";
import { Exchange } from "./exchange.ts";
import { FailedRemovals } from "./failed_removals.ts";
import { type CheckpointLimits, defaultCheckpointLimits } from "./limits.ts";
import { JournalWatch } from "./journal_watch.ts";
import {
  dropDamaged,
  holdsBack,
  type ReplicaCheckpoint,
  safeEnds,
  sameEnds,
  track,
  type TrackedReplica,
} from "./tracked.ts";
import { memoryFiles } from "./memory_files.ts";
import { Reclaim } from "./reclaim.ts";
import { reservedFiles } from "./reserved_files.ts";
import { Restorer } from "./restorer.ts";
import { staggeredFiles, turnOf } from "./staggered_files.ts";
import { FullDiskRecovery } from "./full_disk_recovery.ts";
import { CheckpointStore, type Stored } from "./store.ts";
import { Maintenance } from "./maintenance.ts";
import { repairFile } from "./file_repair.ts";

const pollGraceMs: Millis = 250;

export interface CheckpointStats {
  /** Since the process started. */
  readonly made: number;
  readonly installed: number;
  readonly served: number;
  /** Number of files discarded as damaged. */
  readonly damaged: number;
  /** Size of all files kept. */
  readonly bytes: number;
  readonly data: DataHealth;
  readonly replicas: readonly ReplicaCheckpoint[];
}

export interface CheckpointOptions extends Partial<Pick<LedgerOptions, "machines" | "advise">> {
  readonly node: Checkpointing;
  readonly replicas: readonly Replica[];
  readonly topology: Topology;
  readonly self: NodeId;
  readonly clock: Clock;
  readonly hash: Hash;
  /** Must be the function that the replicas' services use. */
  readonly crc32: Crc32;
  readonly limits?: Partial<CheckpointLimits>;
  /** Triggers a garbage collection, in runtimes that support it. */
  readonly collectGarbage?: (() => void) | undefined;
  /** Whether history has been dropped for disk space. Compaction then proceeds as on a full disk. */
  readonly isReclaiming?: () => boolean;
  /** A release that cannot read today's checkpoints may still return to the directory, so none becomes due. */
  readonly isUnmarked?: () => boolean;
  /** False while a peer might pass a checkpoint on to such a release. */
  readonly mayOffer?: () => boolean;
  /** Receives the events of state checks and erasures. */
  readonly tell?: (event: Happening) => void;
  /** Receives log messages for the operator. */
  readonly log: (message: string) => void;
}

export class Checkpoints {
  readonly #options: CheckpointOptions;
  readonly #limits: CheckpointLimits;
  readonly #store: CheckpointStore;
  readonly #data: DataStore;
  readonly #maintenance: Maintenance;
  readonly #reclaim: Reclaim;
  readonly #erasure: Erasure;
  readonly #exchange: Exchange;
  readonly #restorer: Restorer;
  readonly #quarantine: Quarantine;
  readonly #integrity: Integrity;
  readonly #fullDiskRecovery: FullDiskRecovery;
  readonly #journal: JournalWatch;
  readonly #tracked: TrackedReplica[] = [];
  #scrubAt: Millis;
  #sweepAt: Millis = Infinity;
  /** The count of peers' checkpoint reads at the last poll, and whether it had grown since the poll before. */
  #served = { reads: 0, isServing: false };
  #cancel: () => void = () => {};
  /** Whether the next poll is scheduled. `#cancel` cancels it. */
  #isWaiting = false;
  #closed = false;
  #round: Promise<void> = Promise.resolve();

  constructor(options: CheckpointOptions) {
    const { node, topology, clock, hash, replicas, self } = options;
    this.#options = options;
    this.#limits = { ...defaultCheckpointLimits, ...options.limits };
    this.#scrubAt = clock.now().mono + this.#limits.scrubEveryMs;
    const removals = new FailedRemovals(node.disk ?? memoryFiles(), options.log);
    const files = node.disk === null ? removals.files : reservedFiles(removals.files, node);
    // Files fetched from peers have a rate limit of their own.
    const ownFiles = node.disk === null ? files : staggeredFiles(files, {
      clock,
      turn: () => turnOf(topology, self),
      journalBytes: () => node.journalBytesWritten(),
      isUrgent: () => this.#closed || node.isDiskFull() || !this.#data.keepsUp || this.#journal.isPressing,
    });
    this.#store = new CheckpointStore(ownFiles, topology.cluster, hash, options.log);
    this.#data = new DataStore({
      ...options,
      files: ownFiles,
      cacheBytes: this.#limits.cacheBytes / 2,
      pause: () => new Promise((resolve) => clock.soon(resolve)),
      retry: () => new Promise((resolve) => clock.wakeAt(clock.now().mono + this.#limits.retryMs, resolve)),
      repair: (id) => this.#repairFile(id),
      // The poll in progress may wait for these very files, and the reserve must keep up with them.
      onProgress: () => clock.soon(() => this.#isWaiting ? this.#pollNow() : this.#reserve()),
    });
    this.#quarantine = new Quarantine({ ...options, disk: node.disk });
    this.#integrity = new Integrity({
      ...options,
      tell: options.tell ?? (() => {}),
      everyMs: this.#limits.stateCheckMs,
      quarantine: this.#quarantine,
      tracked: this.#tracked,
    });
    for (const replica of replicas) this.add(replica);
    this.#maintenance = new Maintenance({
      ...options,
      limits: this.#limits,
      checkpoints: this.#store,
      data: this.#data,
    });
    this.#reclaim = new Reclaim(this.#store, this.#data, this.#limits);
    this.#erasure = new Erasure({
      ...options,
      machines: options.machines ?? { kvs: new Map(), logs: new Map(), logMoves: new Map() },
      tell: options.tell ?? (() => {}),
      limits: this.#limits,
      data: this.#data,
      removals,
      tracked: this.#tracked,
    });
    this.#journal = new JournalWatch({
      node,
      clock,
      limits: this.#limits,
      fileBytes: () => Math.max(0, ...this.#tracked.map((tracked) => tracked.fileBytes)),
      unwrittenBytes: () => this.#data.unwrittenBytes,
      askPeers: () =>
        this.#tracked.forEach((one) => this.#exchange.askForNewer(one.replica.name, one.members)),
      log: options.log,
    });
    this.#exchange = new Exchange({
      self,
      store: this.#store,
      data: this.#data,
      files,
      node,
      clock,
      log: options.log,
      limits: this.#limits,
      isWithheld: (name) => this.#quarantine.has(name) || options.mayOffer?.() === false,
      findItem: (sum, size) => this.#maintenance.findItem(sum, size),
      onNewerNeeded: (name, isToResume) => {
        for (const tracked of this.#tracked.filter(({ replica }) => replica.name === name)) {
          tracked.wanted = true;
          tracked.isStale ||= isToResume || holdsBack(tracked);
        }
      },
    });
    this.#restorer = new Restorer({
      ...options,
      limits: this.#limits,
      store: this.#store,
      data: this.#data,
      exchange: this.#exchange,
      quarantine: this.#quarantine,
      onDiverged: (group) => this.#integrity.onDiverged(group),
      makeRoomFor: (...args) => this.#fullDiskRecovery.makeRoomFor(...args),
      tracked: this.#tracked,
    });
    this.#fullDiskRecovery = new FullDiskRecovery({
      ...options,
      limits: this.#limits,
      store: this.#store,
      data: this.#data,
      exchange: this.#exchange,
      quarantine: this.#quarantine,
      tracked: this.#tracked,
      take: (tracked) => this.#restorer.take(tracked),
    });
    node.listen({
      onMessage: (from, message) => this.#exchange.onMessage(from, message),
      onBehind: (group, isInvalid) => this.#restorer.onBehind(group, isInvalid),
      onCheck: (from, bytes) => this.#integrity.onNote(from, bytes),
      onRemoved: () => this.#integrity.onRemoved(),
      isBacklogged: () => this.#data.unwrittenBytes > this.#limits.unwrittenBytes,
      onProposed: () => {
        if (!this.#journal.hasGrown()) return;
        if (this.#isWaiting) this.#pollNow();
        // The poll in progress may itself be waiting for the disk.
        else this.#journal.isBusy();
      },
    });
  }

  /**
   * Restores every replica from its newest readable checkpoint. Call this before the replicas are started.
   */
  async restore(): Promise<void> {
    await this.#quarantine.open();
    await this.#data.open();
    await this.#store.open(this.#tracked.map(({ replica }) => replica.name));
    for (const id of this.#store.isInstalling ? [] : this.#missing()) {
      this.#data.noteDamage(id, "it is missing or empty");
    }
    await this.#restorer.start();
    await this.#erasure.open();
  }

  /** Starts writing checkpoints and restoring lost replicas. */
  start(): void {
    for (const tracked of this.#tracked) tracked.replica.onLost = () => this.#restorer.take(tracked);
    this.#sweepAt = this.#options.clock.now().mono + this.#limits.reclaimMs;
    this.#integrity.start();
    this.#poll();
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancel();
    // Close them concurrently, because they wait for each other.
    await Promise.all(
      [this.#integrity, this.#restorer, this.#exchange, this.#maintenance, this.#data].map((part) =>
        part.close()
      ),
    );
    await this.#erasure.close();
    await this.#round;
  }

  dropCaches(): void {
    this.#data.dropCaches();
  }

  stats(): CheckpointStats {
    const now = this.#options.clock.now().mono;
    return {
      made: this.#tracked.reduce((sum, { made }) => sum + made, 0),
      installed: this.#tracked.reduce((sum, { installed }) => sum + installed, 0),
      served: this.#exchange.served,
      damaged: this.#store.damaged,
      bytes: this.#store.bytes,
      data: this.#data.stats(),
      replicas: this.#tracked.map(({ replica, head, madeAt, fileBytes, made, installed }) => ({
        replica: replica.name,
        ageMs: head === null ? null : now - madeAt,
        bytes: fileBytes,
        made,
        installed,
      })),
    };
  }

  /** Returns the results of the state checks. */
  states(): readonly StateHealth[] {
    return this.#integrity.health();
  }

  erasure(): ErasureHealth | null {
    return this.#erasure.health();
  }

  erasureReport(...args: Parameters<Erasure["report"]>): ReturnType<Erasure["report"]> {
    return this.#erasure.report(...args);
  }

  onAdvisory(...args: Parameters<Erasure["onAdvisory"]>): void {
    this.#erasure.onAdvisory(...args);
  }

  /** Starts checkpointing the replica. */
  add(replica: Replica): void {
    const { topology, clock } = this.#options;
    replica.storeIn(this.#data);
    this.#store.assign(replica.name, replica.home);
    this.#tracked.push(track(replica, topology, clock.now().mono));
    this.#integrity.update();
  }

  /** Checkpoints every replica whose groups have ordered anything since its last checkpoint. */
  makeAll(): Promise<void> {
    if (this.#options.isUnmarked?.()) {
      return Promise.reject(new CarillonError("joining", "Cannot checkpoint yet: no peer is upgraded"));
    }
    return this.#round = this.#round.then(() => this.#make(() => true));
  }

  /** Removes the files of replicas that this node no longer has. */
  forgetOthers(): Promise<void> {
    const { replicas } = this.#options;
    return this.#round = this.#round.then(async () => {
      if (this.#tracked.some(({ replica }) => !replicas.includes(replica))) this.#erasure.begin();
      this.#tracked.splice(0, Infinity, ...this.#tracked.filter(({ replica }) => replicas.includes(replica)));
      this.#integrity.update();
      await this.#store.keepOnly(replicas.map(({ name }) => name));
      await this.#maintenance.sweep();
    });
  }

  /** Counts damaged store files since the process started. A damaged checkpoint is repaired by writing a new one. */
  repairs(): { readonly found: number; readonly repaired: number } {
    const { found, repaired } = this.#data.repairs;
    return { found: found + this.#store.damaged, repaired: repaired + this.#store.damaged };
  }

  /** Returns the data files that checkpoints reference but the node lacks. */
  #missing(): string[] {
    return this.#store.files.filter((id) => this.#data.sizeOf(id) === 0);
  }

  #repairFile(id: string): ReturnType<typeof repairFile> {
    const parts = { tracked: this.#tracked, exchange: this.#exchange, restorer: this.#restorer };
    return repairFile({ ...parts, topology: this.#options.topology }, id);
  }

  /** Polls immediately, unless a poll is in progress, in which case the next one follows soon. */
  #pollNow(): void {
    if (!this.#isWaiting) return;
    this.#cancel();
    this.#poll();
  }

  #reserve(): void {
    if (this.#closed) return;
    this.#options.node.reserve(this.#reclaim.reserveBytes(this.#tracked, this.#journal.isQuiet));
  }

  #poll(): void {
    if (this.#closed) return;
    this.#isWaiting = false;
    const { clock, node } = this.#options;
    this.#reserve();
    const { reads } = this.#store;
    this.#served = { reads, isServing: reads > this.#served.reads };
    this.#round = this.#round.then(() => this.#make((tracked) => this.#isDue(tracked))).then(() =>
      this.#sweep()
    )
      .then(() => this.#scrub())
      .catch(
        (error) =>
          this.#options.log(`Cannot check the checkpoints for damage: ${describeSystemError(error)}`),
      );
    // The core may have reported this while the replica was being started or checkpointed.
    for (const tracked of this.#tracked) {
      if (tracked.replica.isLost || tracked.isInvalid) this.#restorer.take(tracked);
      tracked.replica.poll(clock.now().mono, 2.5 * this.#limits.reclaimMs);
    }
    this.#erasure.poll();
    if (node.isDiskFull()) this.#fullDiskRecovery.poll();
    // On a full disk, each compaction must free its space before the next one takes more.
    const mayWrite = (): boolean =>
      !this.#isShortOfSpace || this.#tracked.every((tracked) => this.#reclaim.fileBytes(tracked) === 0);
    const keepsJobs = this.#erasure.isCompacting && !node.isDiskFull();
    this.#maintenance.compact(this.#isShortOfSpace, keepsJobs, mayWrite, () => {
      if (this.#isShortOfSpace) this.#pollNow();
    });
    void this.#round.then(() => {
      if (this.#closed) return;
      const busy = this.#journal.isBusy();
      const at = clock.now().mono + this.#limits.lookMs / (busy ? 10 : node.isDiskFull() ? 4 : 1);
      this.#cancel = clock.wakeAt(at, () => this.#poll(), busy ? 0 : pollGraceMs);
      this.#isWaiting = true;
    });
  }

  get #isShortOfSpace(): boolean {
    return this.#options.node.isDiskFull() || this.#options.isReclaiming?.() === true;
  }

  #isDue(tracked: TrackedReplica): boolean {
    const { clock, node, isUnmarked } = this.#options;
    if (isUnmarked?.()) return false;
    return this.#freesSpace(tracked) || isDue(tracked, this.#limits, {
      now: clock.now().mono,
      journalBytes: node.journalBytesWritten(),
      isThrottled: this.#journal.isThrottled,
      isLong: this.#journal.isLong,
      keepsUp: this.#data.keepsUp,
      isQuiet: this.#journal.isQuiet,
    });
  }

  /** Whether a checkpoint is due in order to reclaim space. It must not replace one that a peer is fetching. */
  #freesSpace(tracked: TrackedReplica): boolean {
    if (this.#served.isServing) return false;
    const { clock, node } = this.#options;
    if (node.isDiskFull()) return this.#reclaim.isUrgent(tracked, node.journalBytesWritten());
    if (this.#isShortOfSpace && this.#reclaim.fileBytes(tracked) > 0) return true;
    return this.#reclaim.isDue(tracked, clock.now().mono, this.#journal.isQuiet);
  }

  /** Deletes data files left by a crash or released by a reader or peer, without waiting for a checkpoint. */
  async #sweep(): Promise<void> {
    const now = this.#options.clock.now().mono;
    if (this.#closed) return;
    if (this.#store.isInstalling && !this.#tracked.some(({ busy }) => busy) && this.#missing().length === 0) {
      await this.#store.finishInstall();
    }
    if (!this.#data.needsSweep) return;
    if (now < this.#sweepAt && !this.#options.node.isDiskFull()) return;
    // A replica without a checkpoint to resume from may still need the files.
    if (this.#tracked.some(({ replica, head }) => replica.isLost && head === null)) return;
    this.#sweepAt = now + this.#limits.reclaimMs;
    await this.#maintenance.sweep();
  }

  /** Writes checkpoints sequentially, because they share a disk with the journal. */
  async #make(wants: (tracked: TrackedReplica) => boolean): Promise<void> {
    for (const tracked of this.#tracked) {
      if (
        this.#closed || tracked.busy || tracked.isInvalid ||
        this.#options.clock.now().mono < tracked.notBefore ||
        !wants(tracked)
      ) {
        continue;
      }
      tracked.busy = true;
      tracked.wanted = false;
      try {
        await this.#write(tracked);
      } catch (error) {
        this.#failed(tracked, error);
        if (isDiskFull(error)) await this.#dropOlder(tracked);
      } finally {
        tracked.busy = false;
      }
    }
  }

  /** Retries sooner on a full disk, because the checkpoint may be what frees space. */
  #failed(tracked: TrackedReplica, error: unknown): void {
    const { clock, log } = this.#options;
    const { wantedMs, retryMs } = this.#limits;
    const now = clock.now().mono;
    tracked.notBefore = now + (isDiskFull(error) ? Math.min(retryMs, wantedMs) : wantedMs);
    if (this.#closed || now < tracked.loggedAt + wantedMs) return;
    tracked.loggedAt = now;
    log(
      `Cannot write a checkpoint of replica "${tracked.replica.name}": ${
        describeSystemError(error)
      }; retrying`,
    );
  }

  /**
   * Frees space on a disk that stays full: if the newest checkpoint is readable, the previous one is deleted, and
   * the log between them can be trimmed.
   */
  async #dropOlder(tracked: TrackedReplica): Promise<void> {
    const now = this.#options.clock.now().mono;
    tracked.fullSince ??= now;
    const [newest, ...older] = this.#store.of(tracked.replica.name);
    if (newest === undefined || now - tracked.fullSince < this.#limits.fullMs) return;
    // Either nothing is left to delete, or the newest checkpoint is one that could not be installed.
    const { head, before } = tracked;
    if (head === null || before === head || comparePositions(newest.position, head.position) > 0) return;
    try {
      await this.#store.check(newest.file, () => {}, () => {});
    } catch (error) {
      return await dropDamaged(this.#store, tracked, newest, error).catch((error) =>
        this.#options.log(`Cannot remove damaged checkpoint "${newest.file}": ${describeSystemError(error)}`)
      );
    }
    for (const one of older) await this.#store.tryToForget(one);
    await this.#maintenance.sweep();
    tracked.before = tracked.head;
    this.#options.node.submit({ kind: "checkpointed", groups: safeEnds(this.#tracked) });
  }

  async #scrub(): Promise<void> {
    const { clock } = this.#options;
    if (this.#closed || clock.now().mono < this.#scrubAt) return;
    this.#scrubAt = clock.now().mono + this.#limits.scrubEveryMs;
    for (const tracked of this.#tracked) {
      for (const stored of this.#store.of(tracked.replica.name)) {
        try {
          await this.#store.check(stored.file, () => {}, () => {});
        } catch (error) {
          await dropDamaged(this.#store, tracked, stored, error).catch((error) =>
            this.#options.log(`Cannot check the checkpoints for damage: ${describeSystemError(error)}`)
          );
        }
      }
    }
    this.#maintenance.scrub((id) => this.#repairFile(id));
  }

  async #write(tracked: TrackedReplica): Promise<void> {
    const { clock, topology } = this.#options;
    const { replica, invalidations } = tracked;
    const made = replica.checkpoint();
    if (made === null) return;
    const { snapshot, cursor } = made;
    const { filled, newest: { liveBytes } } = replica.files;
    // Other nodes may need to trim the log after the older checkpoint, however short it is.
    const isOld = holdsBack(tracked) && clock.now().mono - tracked.madeAt >= this.#limits.everyMs;
    if (
      tracked.head !== null && !isOld && !tracked.isStale && sameEnds(tracked.head.groups, cursor.groups) &&
      !isDueAgain(tracked, this.#limits, this.#journal) && !this.#freesSpace(tracked)
    ) {
      snapshot.close();
      return;
    }
    const before = { madeAt: clock.now().mono, bytesBefore: this.#options.node.journalBytesWritten() };
    let stored: Stored;
    let head: Head;
    const release = this.#data.pin(snapshot.files);
    try {
      await this.#erasure.notice();
      await this.#data.written(snapshot.files);
      // Nodes compare their logs, so a write that survived only in a checkpoint would never be rolled back.
      await this.#options.node.syncDecided();
      const files = snapshot.files.map((file) => file.stored!.id);
      head = {
        cluster: topology.cluster,
        replica: replica.name,
        position: cursor.position,
        groups: cursor.groups,
        files,
        isOld: false,
      };
      this.#journal.begin();
      stored = await this.#store.write(head, {
        next: (room) => snapshot.next(room.byteLength, room)?.byteLength ?? null,
        isLate: (bytes) => this.#journal.isLate(bytes),
        pause: async () => {
          // Yield, so that requests are served between two pieces.
          await new Promise<void>((resolve) => clock.soon(resolve));
          if (this.#closed) {
            throw new CarillonError("closed", "Cannot continue a checkpoint: this node is closed");
          }
        },
      });
    } finally {
      snapshot.close();
      this.#journal.end();
      release();
    }
    if (tracked.invalidations !== invalidations) return await this.#store.tryToForget(stored);
    tracked.made++;
    const spanBytes = before.bytesBefore - tracked.bytesBefore;
    Object.assign(tracked, before, {
      head,
      before: tracked.head,
      fileBytes: stored.bytes,
      otherBytes: stored.bytes - liveBytes,
      spanBytes,
      fullSince: null,
      isStale: false,
      filled,
    });
    this.#options.node.submit({ kind: "checkpointed", groups: safeEnds(this.#tracked) });
    await this.#maintenance.sweep();
  }
}
