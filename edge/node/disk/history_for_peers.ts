/**
 * A node that a full disk has left behind recovers by installing a smaller checkpoint (full_disk_recovery.ts). Deleting data
 * does not shrink the checkpoints of its peers while they retain it as history. So the node reports how much data it holds,
 * and a peer with less drops the history that would not fit. If nothing has been deleted, no history is dropped.
 */
import type { Advisory, AdvisoryOn } from "../../../core/advisory.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { groupById, groupName, hasGroup, metaId, type Topology } from "../../../core/topology.ts";
import type { Services } from "../../../services/services.ts";

/** A smaller difference is no deletion that could help, but ordinary writes. */
const smallerBelow = 0.95;

export interface HistoryForPeersOptions {
  readonly self: NodeId;
  readonly topology: Topology;
  readonly stats: Services["stats"];
  readonly leftBehind: () => ReadonlySet<GroupId>;
  readonly send: (to: readonly NodeId[], message: Advisory) => void;
  /** Drops the group's history down to this size. */
  readonly limit: (group: GroupId, bytes: number) => void;
}

export class HistoryForPeers {
  readonly #options: HistoryForPeersOptions;

  constructor(options: HistoryForPeersOptions) {
    this.#options = options;
  }

  poll(): void {
    const { self, topology, leftBehind, send } = this.#options;
    for (const group of leftBehind()) {
      if (group === metaId || !hasGroup(topology, group)) continue;
      const others = groupById(topology, group).learners.filter((node) => node !== self);
      send(others, { kind: "advisory", topic: "data", group, bytes: this.#dataBytes(group) });
    }
  }

  onAdvisory({ group, bytes: theirs }: AdvisoryOn<"data">): void {
    const ours = hasGroup(this.#options.topology, group) ? this.#dataBytes(group) : Infinity;
    // The other half is the space that the node regains.
    if (ours < smallerBelow * theirs) this.#options.limit(group, (theirs - ours) / 2);
  }

  /** The entries and records that share the files of the group's history. */
  #dataBytes(group: GroupId): number {
    const name = groupName(this.#options.topology, group);
    const own = this.#options.stats().replicas.find((one) => one.group === name && one.kv !== null);
    return (own?.kv?.bytes ?? 0) + (own?.log?.bytes ?? 0);
  }
}
