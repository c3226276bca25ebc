/**
 * Keeps applications away from the groups that are closed for a restore (docs/design/recovery.md). It is asked where a replica is read
 * or a command is proposed, so it does not matter how a call got there, or what the node that received it knew.
 *
 * Refusals have an existing error code, because released clients would not know a new one.
 */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, parsePosition, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { allGroups, groupById, hasGroup, type Topology } from "../../../core/topology.ts";
import type { Replica } from "../../replica/replica.ts";
import { closedSuccessor, closedText } from "./restoring.ts";

/** It lets everything pass until it adopts a topology. */
export class RestoreGate {
  /** While this is false, callers skip the methods. */
  isActive = false;
  /** Null unless it closes something. */
  #topology: Topology | null = null;
  /** The replicas of opened groups that have yet to apply the restore, and where that ends. */
  readonly #behind = new Map<Replica, Position>();

  adopt(topology: Topology, replicas: readonly Replica[]): void {
    this.#topology = [topology, ...topology.groups].some(({ restoring }) => restoring !== undefined)
      ? topology
      : null;
    this.#behind.clear();
    const ends = new Map(allGroups(topology).map(({ id, restoredAt }) => [id, restoredAt]));
    for (const replica of replicas) {
      const end = ends.get(replica.home);
      if (end !== undefined) this.#behind.set(replica, parsePosition(end)!);
    }
    this.#update();
  }

  /** Null if the group is open. The configuration group, with its catalog of logs, closes only with the whole cluster. */
  refusal(id: GroupId, what: () => string): CarillonError | null {
    const topology = this.#topology;
    if (topology === null) return null;
    const group = hasGroup(topology, id) ? groupById(topology, id) : closedSuccessor(topology, id);
    const backup = topology.restoring ?? group?.restoring;
    if (backup === undefined) return null;
    MARK: mark?.("restore: an application is refused", true, id);
    const why = closedText({ backup, ...topology.restoring === undefined && { groups: [group!.name] } });
    return errorFrom("joining", {
      action: what(),
      text: why,
      remark: "; nothing was written, so try again later",
    }, { retryable: true, retryAfterMs: 1_000, facts: { restoring: backup } });
  }

  /** Throws the first refusal. */
  check(groups: Iterable<GroupId>, what: () => string): void {
    for (const group of groups) {
      const refusal = this.refusal(group, what);
      if (refusal !== null) throw refusal;
    }
  }

  /** Whether the news of the opening has overtaken the restored data on their way to this replica. */
  isBehind(replica: Replica): boolean {
    this.#update();
    return this.#behind.has(replica);
  }

  /** A quorum has confirmed that the replica is current. */
  onCaughtUp(replica: Replica): void {
    this.#behind.delete(replica);
  }

  #update(): void {
    for (const [replica, end] of this.#behind) {
      if (comparePositions(replica.applied, end) >= 0) this.#behind.delete(replica);
    }
    this.isActive = this.#topology !== null || this.#behind.size > 0;
  }
}
