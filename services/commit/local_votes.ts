/** The vote statuses that this node's own replicas can give. */
import { assert } from "../../core/assert.ts";
import type { GroupId, Millis, NodeId } from "../../core/ids.ts";
import { comparePositions, latest, type Position, start } from "../../core/position.ts";
import { groupById, hasGroup, nextGroupOf } from "../../core/topology.ts";
import { multicastService } from "../machines/command.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Replicas } from "../replica/replicas.ts";
import { represents } from "./contacts.ts";
import { LostGroups } from "./lost_groups.ts";
import { type Asked, unknown, type VoteStatus, voteStatusOf } from "./votes.ts";

/** A position that a replica has passed although it has no command there. */
interface Frontier {
  passed: Position;
  cancel: (() => void) | null;
}

export class LocalVotes {
  readonly lost: LostGroups;
  readonly #orderer: Orderer;
  readonly #replicas: Pick<Replicas, "ofUsers" | "replicaOf">;
  readonly #frontiers = new Map<Replica, Frontier>();

  constructor(orderer: Orderer, replicas: Pick<Replicas, "ofUsers" | "replicaOf">) {
    this.#orderer = orderer;
    this.#replicas = replicas;
    this.lost = new LostGroups(orderer);
  }

  /** `asker`: see `voteStatusOf`. */
  statusOf(group: GroupId, command: Asked, asker: GroupId): VoteStatus {
    const replica = this.healthy(group, command.service);
    if (replica === undefined) return unknown;
    const status = voteStatusOf(replica.parking, this.passed(replica), command, asker);
    return status.kind === "yes" && !command.prepares ? this.lost.revise(replica, command, status) : status;
  }

  healthy(group: GroupId, service: number): Replica | undefined {
    const replica = this.#replicas.replicaOf(group, service);
    return replica?.isHealthy ? replica : undefined;
  }

  isRemoved(group: GroupId): boolean {
    const { topology } = this.#orderer;
    return !hasGroup(topology, group) && group < nextGroupOf(topology);
  }

  /** Also for a group in which this node has no role. */
  isLeaderless(group: GroupId): boolean {
    return hasGroup(this.#orderer.topology, group) && this.#orderer.coordinatorOf(group) === 0;
  }

  represents(node: NodeId, group: GroupId): boolean {
    return represents(this.#orderer.topology, node, group);
  }

  /** By this node itself. */
  isRepresented(group: GroupId): boolean {
    return this.healthy(group, multicastService) !== undefined && this.represents(this.#orderer.self, group);
  }

  /** By the steady time. */
  isOlder({ major }: Position, ms: Millis): boolean {
    return this.#orderer.timekeeping.now() - major >= ms * 1_000;
  }

  /** Whether this node announces the group's votes and logs its decisions: the coordinator, if that has a replica. */
  speaksFor(group: GroupId): boolean {
    const { topology, self, multiGroup } = this.#orderer;
    const coordinator = hasGroup(topology, group) ? multiGroup.timing(group)?.coordinator : undefined;
    if (coordinator === undefined) return false;
    const { learners, proposers } = groupById(topology, group);
    const isAble = (node: number): boolean => learners.includes(node) && proposers.includes(node);
    return self === (isAble(coordinator) ? coordinator : learners.find(isAble));
  }

  /** The replica has received everything up to here. */
  passed(replica: Replica): Position {
    return latest(replica.applied, this.#frontiers.get(replica)?.passed ?? start);
  }

  /** A group that has missed a command may order nothing for long. Its clocks show that it has passed the position. */
  pass(replica: Replica, position: Position, passed: () => void = () => {}): void {
    if (comparePositions(this.passed(replica), position) >= 0 || this.isLeaderless(replica.home)) return;
    let frontier = this.#frontiers.get(replica);
    if (frontier === undefined) this.#frontiers.set(replica, frontier = { passed: start, cancel: null });
    if (frontier.cancel !== null) return;
    frontier.cancel = replica.confirm([], () => {
      frontier.cancel = null;
      assert(comparePositions(frontier.passed, position) < 0, "Cannot move a frontier back");
      frontier.passed = position;
      passed();
    }, position);
  }

  /** A pending confirmation in a group without a quorum would keep all nodes' heartbeats frequent throughout the outage. */
  tick(): void {
    for (const [replica, { cancel }] of this.#frontiers) {
      if (this.#replicas.ofUsers.includes(replica) && !this.isLeaderless(replica.home)) continue;
      cancel?.();
      this.#frontiers.delete(replica);
    }
  }

  close(): void {
    for (const { cancel } of this.#frontiers.values()) cancel?.();
  }
}
