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
import type { CheckpointStore, Stored } from "./store.ts";

/** Compaction leaves some data files short. Up to this many missing files, that can decide which state is smaller. */
const measuredFilesMax = 16;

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
   * Queries the peers' checkpoints, at most once per `reclaimMs`. The installation starts in a later poll, because the
   * response can always arrive while the replica is busy with a checkpoint that the same poll has started.
   */
  poll(): void {
    const { clock, limits, tracked: all, take } = this.#options;
    for (const tracked of all) {
      if (!tracked.busy && this.#offered.delete(tracked) && this.#isLeftBehind(tracked)) take(tracked);
    }
    if (clock.now().mono < this.#askAt) return;
    const behind = all.filter((tracked) => !tracked.busy && this.#isLeftBehind(tracked));
    if (behind.length === 0) return;
    this.#askAt = Infinity;
    void Promise.all(
      behind.map((tracked) =>
        this.#hasSmallerOffer(tracked).then((isSmaller) => isSmaller && this.#offered.add(tracked))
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

  /** Like `onNoRoom`, after an installation has failed because not even the checkpoint's own file fitted. */
  async onDownloadTooLarge(tracked: TrackedReplica): Promise<void> {
    await this.#discarding;
    if (!this.#isLeftBehind(tracked) || !await this.#hasSmallerOffer(tracked)) return;
    await this.#discard(tracked, this.#options.store.of(tracked.replica.name));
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

  async #hasSmallerOffer(tracked: TrackedReplica): Promise<boolean> {
    const { data, exchange, log } = this.#options;
    const { name } = tracked.replica;
    try {
      const head = await exchange.peek(name, tracked.members);
      if (head === null) return false;
      const missing = head.files.filter((id) => data.sizeOf(id) === 0);
      const measured = missing.length <= measuredFilesMax ? missing : [];
      this.#sizes.set(tracked, await exchange.sizesOf(measured, tracked.members));
      return this.#isLeftBehind(tracked) && this.#isSmaller(tracked, head);
    } catch (error) {
      log(`Cannot request a checkpoint of replica "${name}": ${describeSystemError(error)}`);
      return false;
    }
  }

  #isLeftBehind({ replica, members }: TrackedReplica): boolean {
    return members.length > 1 && replica.groups.some((group) => this.#options.node.isLeftBehind(group));
  }

  /** Whether the checkpoint is ahead of the replica, and frees more space than it adds. */
  #isSmaller(tracked: TrackedReplica, { position, files }: Pick<Head, "position" | "files">): boolean {
    const { replica } = tracked;
    if (comparePositions(position, replica.reached) <= 0) return false;
    const { data, store } = this.#options;
    const added = files.filter((id) => data.sizeOf(id) === 0)
      .reduce((sum, id) => sum + (this.#sizes.get(tracked)?.get(id) ?? replica.files.fileBytes), 0);
    // The files of an installation that has failed take space too.
    const held = new Set([
      ...replica.files.full.flatMap(({ stored }) => stored?.id ?? []),
      ...store.of(replica.name).flatMap((stored) => stored.files),
    ]);
    for (const id of files) held.delete(id);
    const removed = [...held].reduce((sum, id) => sum + data.sizeOf(id), replica.files.newest.liveBytes);
    return added === 0 || added < removed;
  }
}
