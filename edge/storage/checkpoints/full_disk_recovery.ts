/**
 * Recovers a node with a full disk after its peers have continued without it. The node has no space for the
 * commands that it missed, so it cannot reach those that freed space. It installs a peer's checkpoint instead, once
 * that is smaller than its own state.
 */
import type { Millis } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import type { DataStore } from "../data/store.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { Head } from "./blocks.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Exchange } from "./exchange.ts";
import type { TrackedReplica } from "./tracked.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { Found } from "./puller.ts";
import type { CheckpointStore, Stored } from "./store.ts";

/** Peers are asked for the sizes of this many missing data files. The others count as full. */
const measuredFilesMax = 16;

type Candidate = Pick<Stored, "position" | "files" | "bytes">;

export interface FullDiskRecoveryOptions {
  readonly node: Checkpointing;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  readonly store: CheckpointStore;
  readonly data: DataStore;
  readonly exchange: Exchange;
  readonly tracked: readonly TrackedReplica[];
  /** Makes the replica install the newest checkpoint of its peers. */
  readonly take: (tracked: TrackedReplica) => void;
  readonly log: (message: string) => void;
}

export class FullDiskRecovery {
  readonly #options: FullDiskRecoveryOptions;
  /** The replicas for which a peer has offered a smaller checkpoint. */
  readonly #offered = new WeakSet<TrackedReplica>();
  /** The sizes of the data files that the last offer for a replica would add, as far as they are known. */
  readonly #sizes = new WeakMap<TrackedReplica, ReadonlyMap<string, number>>();
  #askAt: Millis = 0;
  #discarding: Promise<unknown> | null = null;

  constructor(options: FullDiskRecoveryOptions) {
    this.#options = options;
  }

  /**
   * Queries the peers' checkpoints, at most once per `reclaimMs`. The installation starts in a later poll, because
   * every response may arrive while the replica is busy with a checkpoint that the same poll has started.
   */
  poll(): void {
    const { clock, limits, tracked: all, take, log } = this.#options;
    for (const tracked of all) {
      if (!tracked.busy && this.#offered.delete(tracked) && this.#isLeftBehind(tracked)) take(tracked);
    }
    if (clock.now().mono < this.#askAt) return;
    const behind = all.filter((tracked) => !tracked.busy && this.#isLeftBehind(tracked));
    if (behind.length === 0) return;
    this.#askAt = Infinity;
    void Promise.all(
      behind.map((tracked) =>
        this.#ask(tracked).catch((error) =>
          log(
            `Cannot request a checkpoint of replica "${tracked.replica.name}": ${describeSystemError(error)}`,
          )
        )
      ),
    ).then(() => this.#askAt = clock.now().mono + limits.reclaimMs);
  }

  /**
   * Called when even the reserve had no space for a file. If a smaller checkpoint is being installed, the state
   * that it replaces is deleted as a last resort. The peers form a quorum without this node.
   */
  onNoRoom(): void {
    const { store, data, tracked: all } = this.#options;
    const taking = all.filter((tracked) => tracked.busy && this.#isLeftBehind(tracked));
    if (taking.length === 0) return;
    this.#discarding ??= Promise.all(taking.map(async (tracked) => {
      const [coming, ...own] = store.of(tracked.replica.name);
      const lacksFiles = coming?.files.some((id) => data.sizeOf(id) === 0);
      if (lacksFiles && this.#isSmaller(tracked, coming!)) await this.#discard(tracked, own);
    })).finally(() => this.#discarding = null);
  }

  /**
   * Like `onNoRoom`, if not even the checkpoint's own file fits. Returns null if it has deleted nothing. Otherwise the
   * data files that the checkpoint needs are kept until the returned function is called.
   */
  async makeRoomFor(
    tracked: TrackedReplica,
    found: Found,
    isInstallable: (head: Head) => boolean,
  ): Promise<(() => void) | null> {
    const { store, data, exchange } = this.#options;
    const head = this.#isLeftBehind(tracked) ? await exchange.headOf(found) : null;
    if (head === null || !await this.#measure(tracked, head.files)) return null;
    await this.#discarding;
    const isSmaller = this.#isSmaller(tracked, { ...head, bytes: found.bytes });
    if (!isSmaller || !this.#isLeftBehind(tracked) || !isInstallable(head)) return null;
    const release = data.hold(head.files);
    await this.#discard(tracked, store.of(tracked.replica.name));
    return release;
  }

  async close(): Promise<void> {
    await this.#discarding;
  }

  /** Deletes the replica's state and these checkpoints. */
  async #discard(tracked: TrackedReplica, own: readonly Stored[]): Promise<void> {
    const { store, data, tracked: all, log } = this.#options;
    const { replica } = tracked;
    log(
      `Replica "${replica.name}" is deleting its old state to make space for a smaller checkpoint of another node`,
    );
    Object.assign(tracked, { head: null, before: null });
    replica.lose();
    replica.files.abandon();
    for (const stored of own) await store.tryToForget(stored);
    const others = (): string[] =>
      all.flatMap((one) =>
        one === tracked ? [] : one.replica.files.full.flatMap(({ stored }) => stored?.id ?? [])
      );
    await data.sweep(() => new Set([...store.files, ...others()]))
      .catch((error) => log(`Cannot remove the old state of a replica: ${describeSystemError(error)}`));
  }

  async #ask(tracked: TrackedReplica): Promise<void> {
    const { data, exchange } = this.#options;
    const offer = await exchange.peek(tracked.replica.name, tracked.members);
    if (offer === null || comparePositions(offer.position, tracked.replica.reached) <= 0) return;
    await this.#measure(tracked, offer.files);
    const addsNoFile = offer.files.every((id) => data.sizeOf(id) > 0);
    if (addsNoFile || this.#isSmaller(tracked, offer)) this.#offered.add(tracked);
  }

  /** Asks for the sizes of missing files, which compaction may have left short. Returns false if no peer offers one of them. */
  async #measure(tracked: TrackedReplica, files: readonly string[]): Promise<boolean> {
    const { data, exchange } = this.#options;
    const missing = [...new Set(files)].filter((id) => data.sizeOf(id) === 0).slice(0, measuredFilesMax);
    const sizes = await exchange.sizesOf(missing, tracked.members);
    this.#sizes.set(tracked, sizes);
    return sizes.size === missing.length;
  }

  #isLeftBehind({ replica, members }: TrackedReplica): boolean {
    return members.length > 1 && replica.groups.some((group) => this.#options.node.isLeftBehind(group));
  }

  /** Whether the checkpoint is ahead of the replica, and frees more space than it adds. */
  #isSmaller(tracked: TrackedReplica, candidate: Candidate): boolean {
    const { position, files, bytes } = candidate;
    const { replica } = tracked;
    if (comparePositions(position, replica.reached) <= 0) return false;
    const { data, store } = this.#options;
    const added = files.filter((id) => data.sizeOf(id) === 0)
      .reduce((sum, id) => sum + (this.#sizes.get(tracked)?.get(id) ?? replica.files.fileBytes), bytes);
    const own = store.of(replica.name).filter((stored) => stored !== candidate);
    // The files of an installation that has failed take space too.
    const held = new Set([
      ...replica.files.full.flatMap(({ stored }) => stored?.id ?? []),
      ...own.flatMap((stored) => stored.files),
    ]);
    for (const id of files) held.delete(id);
    const checkpointBytes = Math.max(0, ...own.map((stored) => stored.bytes));
    return added < [...held].reduce((sum, id) => sum + data.sizeOf(id), checkpointBytes);
  }
}
