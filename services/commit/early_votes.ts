/**
 * Lets a group vote yes on a command that has no condition, before the earlier conflicting commands are decided. Otherwise
 * each command of a queue would wait for one message between the groups (decision 0088).
 *
 * A yes also promises that all commands that precede it, through any chain of conflicts, are in the logs of all their
 * groups. Without that, a request that begins after the response could be ordered before one of them. So the groups of
 * undecided commands are asked for their frontiers, and then the groups that those name.
 */
import type { GroupId, NodeId } from "../../core/ids.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import { logService, multicastService } from "../machines/command.ts";
import { isReadLock, type Parked } from "../machines/parking/parked.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import { encodeNote, type GroupFrontier, type Note } from "./votes.ts";

export interface EarlyVotesOptions {
  readonly orderer: Orderer;
  readonly healthy: (group: GroupId, service: number) => Replica | undefined;
  readonly passed: (replica: Replica) => Position;
  /** Makes `passed` reach the position, even if the group orders nothing. */
  readonly pass: (replica: Replica, position: Position) => void;
  readonly voted: (replica: Replica, parked: Parked) => void;
}

export class EarlyVotes {
  readonly #options: EarlyVotesOptions;
  /** The furthest frontier that other nodes have reported of each group. An old one is still true. */
  readonly #reported = new Map<GroupId, GroupFrontier>();
  /** Commands whose vote is yes, however the earlier ones are decided. */
  readonly #certain = new WeakSet<Parked>();

  constructor(options: EarlyVotesOptions) {
    this.#options = options;
  }

  /** Casts the votes that the known frontiers allow. With `asks`, queries the groups that hold back the others. */
  advance(replica: Replica, asks: boolean): void {
    const open = this.#candidates(replica);
    if (open.length === 0) return;
    const last = open.at(-1)!.position;
    let upTo = last;
    // The set grows during iteration.
    const groups = new Set([replica.home]);
    for (const group of groups) {
      const local = this.#local(group, last);
      const { passed, undecided } = local ?? this.#reported.get(group) ?? { passed: start, undecided: [] };
      for (const other of undecided) groups.add(other);
      if (comparePositions(passed, upTo) < 0) upTo = passed;
      if (asks && local === undefined) this.#ask(replica.home, group, last);
    }
    for (const parked of open) {
      if (comparePositions(parked.position, upTo) > 0) break;
      parked.isEarlyYes = true;
      this.#options.voted(replica, parked);
    }
  }

  onQuery(from: NodeId, { asker, group, position }: Note & { readonly kind: "frontier-query" }): void {
    const frontier = this.#local(group, position);
    if (frontier === undefined) return;
    this.#options.orderer.tell([from], encodeNote({ kind: "frontier", asker, group, frontier }));
  }

  onFrontier({ group, frontier }: Note & { readonly kind: "frontier" }): void {
    const known = this.#reported.get(group)?.passed ?? start;
    if (comparePositions(frontier.passed, known) >= 0) this.#reported.set(group, frontier);
  }

  /** The commands that could get an early yes. None if this node has all their groups, and so needs no messages. */
  #candidates({ parking }: Replica): readonly Parked[] {
    const isOpen = ({ participants, vote, isEarlyYes, outcome, blockedBy }: Parked): boolean =>
      participants.length > 0 && vote === null && !isEarlyYes && outcome === null && blockedBy === null;
    const isApart = ({ participants, service }: Parked): boolean =>
      participants.some((group) => this.#options.healthy(group, service) === undefined);
    const isHarmless = (earlier: Parked): boolean => earlier.isSpeculated || this.#certain.has(earlier);
    const all = [...parking.all];
    // Read locks alternate with the writes that they hold back, which cannot be evaluated on a draft.
    if (!all.some((parked) => isOpen(parked) && (isApart(parked) || isReadLock(parked)))) return [];
    for (const parked of all) {
      if (isReadLock(parked)) this.#certain.add(parked);
      if (isHarmless(parked) || ![...parked.waitsFor].every(isHarmless)) continue;
      if (parking.hasNoCondition(parked)) this.#certain.add(parked);
    }
    return all.filter((parked) => isOpen(parked) && this.#certain.has(parked));
  }

  /** A spanned group has its logs in a second replica, and a chain of conflicts may lead to either. */
  #local(group: GroupId, wanted: Position): GroupFrontier | undefined {
    const { healthy, passed, pass } = this.#options;
    const [messages, logs] = [healthy(group, multicastService), healthy(group, logService)];
    if (messages === undefined || logs === undefined) return undefined;
    const undecided = new Set<GroupId>();
    for (const replica of new Set([messages, logs])) {
      pass(replica, wanted);
      for (const { participants, decision, outcome } of replica.parking.all) {
        if (decision === null && outcome === null) { for (const voter of participants) undecided.add(voter); }
      }
    }
    return { passed: [passed(messages), passed(logs)].sort(comparePositions)[0]!, undecided: [...undecided] };
  }

  #ask(asker: GroupId, group: GroupId, position: Position): void {
    const { orderer, orderer: { topology, self } } = this.#options;
    if (!hasGroup(topology, group)) return;
    const others = groupById(topology, group).learners.filter((node) => node !== self);
    orderer.tell(others, encodeNote({ kind: "frontier-query", asker, group, position }));
  }
}
