/**
 * Keeps this node from trimming the log after a checkpoint that it is loading (docs/design/store.md). The core runs
 * meanwhile, and would trim as far as the checkpoints of the peers allow. It ignores a hold beyond `holdBytes`, and on a
 * full disk.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import type { Clock } from "../../runtime.ts";
import type { Head } from "./blocks.ts";
import type { Checkpointing } from "./checkpointing.ts";
import { holdMs } from "./provider.ts";

interface OwnHoldsOptions {
  readonly node: Checkpointing;
  readonly self: NodeId;
  readonly clock: Clock;
}

export class OwnHolds {
  readonly #options: OwnHoldsOptions;
  /** By the home of each replica that has a hold: cancels its release. */
  readonly #cancels = new Map<GroupId, () => void>();
  #closed = false;

  constructor(options: OwnHoldsOptions) {
    this.#options = options;
  }

  /** Replaces the hold of the replica. Without a head, it holds all that the node's own checkpoints do not cover. */
  begin(home: GroupId, head?: Head): void {
    const { node, self } = this.#options;
    const groups = head?.groups.map(({ group, snapshotMetadata: { instance } }) => ({ group, instance })) ??
      [{ group: home, instance: 0 }];
    this.#cancels.get(home)?.();
    this.#cancels.set(home, () => {});
    // The holders of peers are positive.
    node.submit({ kind: "hold", holder: -home, peer: self, groups });
  }

  /** The hold lasts a little longer, since the replica has yet to read that log, or to try again. */
  end(home: GroupId): void {
    const { node, clock } = this.#options;
    if (this.#closed || !this.#cancels.has(home)) return;
    this.#cancels.get(home)!();
    const release = (): void => {
      this.#cancels.delete(home);
      node.submit({ kind: "hold", holder: -home, groups: [] });
    };
    this.#cancels.set(home, clock.wakeAt(clock.now().mono + holdMs, release));
  }

  close(): void {
    this.#closed = true;
    for (const cancel of this.#cancels.values()) cancel();
  }
}
