/**
 * Ends the commands that waited for a group which an operator has given up. That group counts as having missed them.
 * But its vote may have reached some nodes, so a surviving group's yes no longer says whether it will commit. Each
 * group instead reports `committed`, or `absent` once it can no longer decide to commit on its own.
 */
import type { GroupId } from "../../core/ids.ts";
import type { LostGroup } from "../../core/topology.ts";
import { type CommandId, nameOf } from "../machines/parking/parked.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import { absent, unknown, type VoteStatus } from "./votes.ts";

interface Confirmation {
  /** The number of settled groups when it was requested. */
  readonly settled: number;
  isDone: boolean;
}

export class LostGroups {
  readonly #orderer: Orderer;
  readonly #confirmations = new WeakMap<Replica, Confirmation>();
  /** By removed group: whether the replica has caught up since it first asked for that group's vote. */
  readonly #caughtUp = new WeakMap<Replica, Map<GroupId, boolean>>();

  constructor(orderer: Orderer) {
    this.#orderer = orderer;
  }

  includesAny(participants: readonly GroupId[]): boolean {
    return this.#orderer.topology.lostGroups?.some(({ id }) => participants.includes(id)) ?? false;
  }

  /** What a replica reports in place of its vote `yes` on a parked command. */
  revise(replica: Replica, command: CommandId, yes: VoteStatus): VoteStatus {
    const { lostGroups } = this.#orderer.topology;
    if (lostGroups === undefined) return yes;
    const { participants } = replica.parking.find(nameOf(command))!;
    const lost = lostGroups.filter(({ id }) => participants.includes(id));
    if (lost.length === 0) return yes;
    const isFinal = lost.every(isSettled) && this.#isCurrent(replica, lostGroups.filter(isSettled).length);
    return isFinal ? { kind: "absent", predecessors: yes.predecessors } : unknown;
  }

  /**
   * The vote of a group that no longer exists. A removal waits until the decisions are logged, but not for every replica. One
   * that lags would take a committed command for aborted, and vote on later ones accordingly.
   */
  ofRemoved(group: GroupId, asker: Replica | undefined): VoteStatus {
    if (asker === undefined || this.includesAny([group])) return absent;
    const caughtUp = this.#caughtUp.get(asker) ?? new Map<GroupId, boolean>();
    if (!caughtUp.has(group)) {
      this.#caughtUp.set(asker, caughtUp.set(group, false));
      asker.confirm(asker.groups, () => caughtUp.set(group, true));
    }
    return caughtUp.get(group) ? absent : unknown;
  }

  /** Whether the replica has applied the commits that were logged before the groups were settled. */
  #isCurrent(replica: Replica, settled: number): boolean {
    const known = this.#confirmations.get(replica);
    if (known?.settled === settled) return known.isDone;
    const confirmation: Confirmation = { settled, isDone: false };
    this.#confirmations.set(replica, confirmation);
    replica.confirm(replica.groups, () => confirmation.isDone = true);
    return false;
  }
}

function isSettled({ fenced }: LostGroup): boolean {
  return fenced === undefined;
}
