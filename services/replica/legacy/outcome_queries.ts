/**
 * Finishes the unvoted transactions in the journals of 0.1.0 and 0.1.1.
 *
 * Queries other nodes for the outcome of transactions when this node lacks a replica of one of their groups. All
 * replicas of a group reach the same decision, so any node that has passed the transactions can respond, and one
 * response covers everything it has passed. Nodes that replicate all groups never wait for others.
 */
import type { BlockedSubscription } from "../../../core/effects.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { comparePositions } from "../../../core/position.ts";
import { groupById } from "../../../core/topology.ts";
import type { Orderer } from "../orderer.ts";
import {
  decodeNote,
  encodeQuery,
  encodeResponse,
  type OutcomeQuery,
  type OutcomeResponse,
} from "./outcome_notes.ts";
import type { Decider } from "./decider.ts";

/** After this long without a response, the query goes to all nodes that may know. */
const againMs = 1_000;

interface Open {
  readonly blocked: Pick<BlockedSubscription, "groups" | "upTo">;
  cancel: () => void;
}

export class OutcomeQueries {
  readonly #orderer: Orderer;
  readonly #decider: Decider;
  readonly #after: (ms: number, callback: () => void) => () => void;
  /** What the replicas of this node wait for, by group. */
  readonly #open = new Map<GroupId, Open>();
  /** Cancels incoming queries that wait for a local replica, by node and group. Called when a query is repeated. */
  readonly #asked = new Map<string, () => void>();
  /** The node that responded last, and so is probably near; 0 if none has. */
  #lastResponder: NodeId = 0;

  constructor(
    orderer: Orderer,
    decider: Decider,
    after: (ms: number, callback: () => void) => () => void,
  ) {
    this.#orderer = orderer;
    this.#decider = decider;
    this.#after = after;
    orderer.listen((from, bytes) => {
      const note = decodeNote(bytes);
      if (note?.kind === "query") this.#onQuery(from, note);
      else if (note !== null) this.#onResponse(from, note);
    });
  }

  close(): void {
    for (const { cancel } of this.#open.values()) cancel();
    this.#open.clear();
  }

  /** The group's replica is blocked before these transactions, and resumes when this node knows their outcomes. */
  ask(group: GroupId, blocked: Pick<BlockedSubscription, "groups" | "upTo">): void {
    this.#open.get(group)?.cancel();
    const open: Open = { blocked, cancel: () => {} };
    this.#open.set(group, open);
    this.#send(group, open);
  }

  #send(group: GroupId, open: Open): void {
    const replica = this.#decider.replica(group);
    // The node no longer learns the group.
    if (replica === undefined) return void this.#open.delete(group);
    const { groups, upTo } = open.blocked;
    const able = this.#ableTo(group, groups);
    const asked = able.includes(this.#lastResponder) ? [this.#lastResponder] : able;
    this.#orderer.tell(asked, encodeQuery({ group, after: replica.applied, upTo }));
    open.cancel = this.#after(againMs, () => {
      this.#lastResponder = 0;
      this.#send(group, open);
    });
  }

  /**
   * The nodes that decide such transactions themselves; failing that, all other members. They may have queried too, or
   * still have a replica that the configuration has removed.
   */
  #ableTo(group: GroupId, groups: readonly GroupId[]): readonly NodeId[] {
    const { topology, self } = this.#orderer;
    const others = groupById(topology, group).members.filter((node) => node !== self);
    const known = groups.flatMap((id) => topology.groups.find((one) => one.id === id) ?? []);
    const able = others.filter((node) => known.every(({ learners }) => learners.includes(node)));
    return able.length > 0 ? able : others;
  }

  #onResponse(from: NodeId, response: OutcomeResponse): void {
    const { group, upTo } = response;
    const open = this.#open.get(group);
    if (open === undefined || comparePositions(upTo, open.blocked.upTo) < 0) return;
    open.cancel();
    this.#open.delete(group);
    this.#lastResponder = from;
    this.#decider.receive(response);
  }

  #onQuery(from: NodeId, query: OutcomeQuery): void {
    const { group, upTo } = query;
    const name = `${from} ${group}`;
    this.#asked.get(name)?.();
    this.#asked.delete(name);
    const replica = this.#decider.replica(group);
    if (replica === undefined) return;
    const answer = (): void => {
      this.#asked.delete(name);
      const response = this.#decider.respond(query);
      if (response !== null) this.#orderer.tell([from], encodeResponse(response));
    };
    if (comparePositions(replica.applied, upTo) >= 0) answer();
    else this.#asked.set(name, replica.confirm([], answer, upTo));
  }
}
