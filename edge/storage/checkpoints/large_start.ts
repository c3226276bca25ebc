/**
 * Keeps a starting node from building a large index twice (docs/design/store.md). The core runs while checkpoints are loaded, so
 * it may trim the log that follows them, or learn that the peers have.
 *
 * Asking the peers before loading would delay every start in which one of them is down.
 */
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import type { ReplicaRestore } from "../../../services/machines/checkpoint.ts";
import type { DataStore } from "../data/store.ts";
import type { Head } from "./blocks.ts";
import type { Checkpointing } from "./checkpointing.ts";
import type { Exchange } from "./exchange.ts";
import type { OwnHolds } from "./own_holds.ts";
import type { TrackedReplica } from "./tracked.ts";

interface LargeStartOptions {
  readonly node: Checkpointing;
  readonly holds: OwnHolds;
  readonly limits: { readonly largeItems: number };
  readonly data: DataStore;
  readonly exchange: Exchange;
  readonly tracked: readonly TrackedReplica[];
}

export class LargeStart {
  /** The groups whose next entries no peer has. */
  readonly behind: Set<GroupId> = new Set();
  readonly #options: LargeStartOptions;
  #items = 0;
  #isHolding = false;

  constructor(options: LargeStartOptions) {
    this.#options = options;
  }

  /** Call this before a checkpoint's files are loaded. The result tells whether to stop, and install a peer's instead. */
  watch(tracked: TrackedReplica, head: Head, { needed }: ReplicaRestore): () => boolean {
    this.#items += needed.reduce((sum, { count }) => sum + count, 0);
    if (this.#items < this.#options.limits.largeItems) return () => false;
    this.#hold();
    let [hasAsked, isOvertaken] = [false, false];
    return () => {
      if (!hasAsked && tracked.replica.groups.some((group) => this.behind.has(group))) {
        hasAsked = true;
        this.#isNear(tracked, head).then((isNear) => isOvertaken = isNear, () => {});
      }
      return isOvertaken && !tracked.isInvalid;
    };
  }

  #hold(): void {
    const { holds, tracked } = this.#options;
    if (this.#isHolding) return;
    this.#isHolding = true;
    for (const { replica, members } of tracked) if (members.length > 1) holds.begin(replica.home);
  }

  /** The node serves nothing before its start ends, so that must not wait for a long transfer, or for a rollback. */
  async #isNear({ replica, members }: TrackedReplica, own: Head): Promise<boolean> {
    const { exchange, data, node } = this.#options;
    const head = await exchange.peek(replica.name, members);
    if (head === null || comparePositions(head.position, own.position) <= 0) return false;
    if (node.isDiskFull() || [...own.groups, ...head.groups].some(node.contradicts)) return false;
    return head.files.filter((id) => data.sizeOf(id) === 0).length <= head.files.length / 2;
  }
}
