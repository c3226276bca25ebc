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
import type { CheckpointStore } from "./store.ts";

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
  #askAt: Millis = 0;
  #discarding: Promise<unknown> | null = null;

  constructor(options: FullDiskRecoveryOptions) {
    this.#options = options;
  }

  /** Queries the peers' checkpoints, at most once per `reclaimMs`. */
  poll(): void {
    const { clock, limits, tracked: all, log } = this.#options;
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
    const { tracked: all, log } = this.#options;
    const taking = all.filter((tracked) => tracked.busy && this.#isLeftBehind(tracked));
    if (taking.length === 0) return;
    this.#discarding ??= Promise.all(taking.map((tracked) => this.#discard(tracked)))
      .catch((error) => log(`Cannot remove the old state of a replica: ${describeSystemError(error)}`))
      .finally(() => this.#discarding = null);
  }

  async close(): Promise<void> {
    await this.#discarding;
  }

  async #discard(tracked: TrackedReplica): Promise<void> {
    const { store, data, tracked: all, log } = this.#options;
    const { replica } = tracked;
    const [coming, ...own] = store.of(replica.name);
    if (coming === undefined || coming.files.every((id) => data.sizeOf(id) > 0)) return;
    if (!this.#isSmaller(tracked, coming)) return;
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
    await data.sweep(() => new Set([...store.files, ...others()]));
  }

  async #ask(tracked: TrackedReplica): Promise<void> {
    const head = await this.#options.exchange.peek(tracked.replica.name, tracked.members);
    if (head !== null && this.#isLeftBehind(tracked) && this.#isSmaller(tracked, head)) {
      this.#options.take(tracked);
    }
  }

  #isLeftBehind({ replica, members }: TrackedReplica): boolean {
    return members.length > 1 && replica.groups.some((group) => this.#options.node.isLeftBehind(group));
  }

  /** Whether the checkpoint is ahead of the replica, and frees more space than it adds. */
  #isSmaller({ replica }: TrackedReplica, { position, files }: Pick<Head, "position" | "files">): boolean {
    if (comparePositions(position, replica.reached) <= 0) return false;
    const { data } = this.#options;
    const named = new Set(files);
    const added = files.filter((id) => data.sizeOf(id) === 0).length * replica.files.fileBytes;
    const removed = replica.files.full.reduce(
      (sum, { stored }) => stored === null || named.has(stored.id) ? sum : sum + data.sizeOf(stored.id),
      0,
    );
    return added === 0 || added < removed;
  }
}
