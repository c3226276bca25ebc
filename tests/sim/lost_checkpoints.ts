/**
 * Keeps diskless runs within the fault model. A crash must not destroy the last checkpoint that covers a trimmed log, and
 * `Replicas.mayLose` checks that. But peers may trim after the crash, on the node's last report. That cannot be foreseen,
 * so the checkpoint is returned afterwards. A trim by a node that knows of the restart gets no such help.
 */
import type { Cursor } from "../../core/effects.ts";
import type { GroupId, Instance, NodeId } from "../../core/ids.ts";
import type { PeerView } from "../../core/view.ts";
import { behind } from "./oracle/trims.ts";

interface Loss {
  readonly cursor: Cursor;
  /** The incarnation that had reported it. */
  readonly incarnation: number;
  /** How far peers have trimmed each group on that report. */
  readonly trimmed: Map<GroupId, Instance>;
}

/** The checkpoints that one replica has lost in crashes. */
export class LostCheckpoints {
  readonly #node: NodeId;
  readonly #losses: Loss[] = [];

  constructor(node: NodeId) {
    this.#node = node;
  }

  add(cursor: Cursor, incarnation: number): void {
    this.#losses.push({ cursor, incarnation, trimmed: new Map() });
  }

  /** A node that knew these incarnations of its peers has trimmed a log. */
  onTrim(peers: readonly PeerView[], group: GroupId, upTo: Instance): void {
    for (const { cursor, incarnation, trimmed } of this.#losses) {
      const isUnaware = peers.some((peer) => peer.node === this.#node && peer.incarnation === incarnation);
      if (isUnaware && behind(cursor, group) >= upTo) {
        trimmed.set(group, Math.max(upTo, trimmed.get(group) ?? 0));
      }
    }
  }

  /** A lost checkpoint that covers trimmed entries which none of the remaining copies does. */
  irreplaceable(copies: readonly (Cursor | null)[]): Cursor | null {
    const loss = this.#losses.find(({ trimmed }) =>
      [...trimmed].some(([group, upTo]) => copies.every((copy) => behind(copy, group) < upTo))
    );
    return loss?.cursor ?? null;
  }
}
