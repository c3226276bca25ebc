/**
 * Recovers a node with a full disk after its peers have continued without it. The node has no space for the
 * commands that it missed, so it cannot reach those that freed space. It installs a peer's checkpoint instead, once
 * that is smaller than its own state.
 */
import type { Millis } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import type { DataStore } from "../data/store.ts";
import type { Quarantine } from "../integrity/quarantine.ts";
import type { Clock } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { Head } from "./blocks.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Exchange } from "./exchange.ts";
import type { TrackedReplica } from "./tracked.ts";
import type { CheckpointLimits } from "./limits.ts";
import type { Found } from "./puller.ts";
import { type CheckpointStore, resumeOf } from "./store.ts";

/** Peers are asked for the sizes of this many data files at a time. */
const measuredAtOnce = 16;

export interface FullDiskRecoveryOptions {
  readonly node: Checkpointing;
  readonly clock: Clock;
  readonly limits: CheckpointLimits;
  readonly store: CheckpointStore;
  readonly data: DataStore;
  readonly exchange: Exchange;
  readonly quarantine: Quarantine;
  readonly tracked: readonly TrackedReplica[];
  /** Makes the replica install the newest checkpoint of its peers. */
  readonly take: (tracked: TrackedReplica) => void;
  readonly log: (message: string) => void;
}

export class FullDiskRecovery {
  readonly #options: FullDiskRecoveryOptions;
  /** The replicas for which a peer has offered a smaller checkpoint. */
  readonly #offered = new WeakSet<TrackedReplica>();
  #askAt: Millis = 0;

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
   * The only way in which a replica's state is deleted before its replacement is durable. Call it when the installation of
   * `found` has just failed for lack of space, even with the reserve. Returns null if it has deleted nothing. Otherwise the
   * data files that the checkpoint needs are kept until the returned function is called.
   */
  async makeRoomFor(
    tracked: TrackedReplica,
    found: Found,
    isOver: () => boolean,
  ): Promise<(() => void) | null> {
    const { data, exchange } = this.#options;
    if (!this.#isLeftBehind(tracked) || exchange.isDistrusted(tracked.replica.name, found)) return null;
    // This also makes the peer pin the data files.
    const head = await exchange.headOf(found);
    if (head === null || !await this.#isSmaller(tracked, head, found.bytes)) return null;
    // Nothing is awaited between these checks and the deletion.
    if (isOver() || !this.#isLeftBehind(tracked) || !this.#isSuperseded(tracked, head, found)) return null;
    const release = data.hold(head.files);
    await this.#discard(tracked);
    return release;
  }

  /** Whether the checkpoint has all that the replica has. A diverged state may be the last copy of some writes. */
  #isSuperseded({ replica, isInvalid }: TrackedReplica, head: Head, { sources }: Found): boolean {
    const { node, quarantine } = this.#options;
    const hasDiverged = isInvalid || quarantine.of(replica) !== null || head.groups.some(node.contradicts) ||
      node.view().groups.some(({ group, isDiverged, divergent }) =>
        replica.groups.includes(group) && (isDiverged || sources.some((peer) => divergent.includes(peer)))
      );
    return !hasDiverged && resumeOf(head.groups, replica.home) !== undefined &&
      comparePositions(head.position, replica.reached) > 0;
  }

  async #discard(tracked: TrackedReplica): Promise<void> {
    const { store, data, log } = this.#options;
    const { replica } = tracked;
    log(
      `Replica "${replica.name}" is deleting its old state to make space for a smaller checkpoint of another node`,
    );
    Object.assign(tracked, { head: null, before: null });
    replica.lose();
    replica.files.abandon();
    for (const stored of store.of(replica.name)) await store.tryToForget(stored);
    await data.sweep(() => new Set([...store.files, ...this.#filesOfOthers(tracked)]))
      .catch((error) => log(`Cannot remove the old state of a replica: ${describeSystemError(error)}`));
  }

  async #ask(tracked: TrackedReplica): Promise<void> {
    const { data, exchange } = this.#options;
    const offer = await exchange.peek(tracked.replica.name, tracked.members);
    if (offer === null || comparePositions(offer.position, tracked.replica.reached) <= 0) return;
    const addsNoFile = offer.files.every((id) => data.sizeOf(id) > 0);
    if (addsNoFile || await this.#isSmaller(tracked, offer, offer.bytes)) this.#offered.add(tracked);
  }

  #isLeftBehind({ replica, members }: TrackedReplica): boolean {
    return members.length > 1 && replica.groups.some((group) => this.#options.node.isLeftBehind(group));
  }

  /** Whether the peers offer every data file that is missing here, and the checkpoint fits in the space that it frees. */
  async #isSmaller(tracked: TrackedReplica, { files }: Head, bytes: number): Promise<boolean> {
    const { data, exchange } = this.#options;
    const missing = [...new Set(files)].filter((id) => data.sizeOf(id) === 0);
    let spareBytes = this.#freedBytes(tracked, files) - bytes;
    for (let at = 0; at < missing.length && spareBytes > 0; at += measuredAtOnce) {
      const some = missing.slice(at, at + measuredAtOnce);
      const sizes = await exchange.sizesOf(some, tracked.members);
      for (const id of some) spareBytes -= sizes.get(id) ?? Infinity;
    }
    return spareBytes > 0;
  }

  /** What `#discard` frees at least, if the files `kept` stay. */
  #freedBytes(tracked: TrackedReplica, kept: readonly string[]): number {
    const { data, store } = this.#options;
    const own = store.of(tracked.replica.name);
    // The files of an installation that has failed take space too.
    const freed = new Set([...filesOf(tracked), ...own.flatMap(({ files }) => files)]);
    for (const id of [...kept, ...this.#filesOfOthers(tracked)]) freed.delete(id);
    const checkpointBytes = Math.max(0, ...own.map(({ bytes }) => bytes));
    return [...freed].reduce((sum, id) => sum + data.sizeOf(id), checkpointBytes);
  }

  #filesOfOthers(tracked: TrackedReplica): string[] {
    return this.#options.tracked.filter((one) => one !== tracked).flatMap(filesOf);
  }
}

function filesOf({ replica }: TrackedReplica): string[] {
  return replica.files.full.flatMap(({ stored }) => stored?.id ?? []);
}
