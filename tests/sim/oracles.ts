/**
 * All oracles together. The simulator reports every event to them in order, and they throw a `Violation` at the step
 * that breaks a guarantee of the protocol.
 */
import type {
  Confirmation,
  Delivery,
  Effects,
  Envelope,
  JournalRecord,
  Refusal,
} from "../../core/effects.ts";
import { batchOverheadBytes } from "../../core/entry.ts";
import type { Ballot, GroupId, Instance, NodeId } from "../../core/ids.ts";
import type { Limits } from "../../core/limits.ts";
import { comparePositions, type Order, type Position, slotPosition } from "../../core/position.ts";
import type { Topology } from "../../core/topology.ts";
import type { GroupView, NodeView } from "../../core/view.ts";
import type { GroupState, JournalState } from "./journal_state.ts";
import { isRemoval } from "./oracle/leases.ts";
import { type Chosen, GroupOracle } from "./oracle/logs.ts";
import { Effective, type MultiGroupOutcome, SubscriptionOracle } from "./oracle/order.ts";
import { Proposals } from "./oracle/proposals.ts";
import { Sessions } from "./oracle/sessions.ts";
import { demand } from "./oracle/violation.ts";
import { NodeClaims } from "./oracle/claims.ts";

export { Violation } from "./oracle/violation.ts";

export class Oracles {
  readonly groups = new Map<GroupId, GroupOracle>();
  readonly effective = new Map<GroupId, Effective>();
  readonly proposals = new Proposals();
  readonly sessions = new Sessions();
  /** By node and number. Subscriptions of replicas stay here when their node crashes. */
  readonly subscriptions = new Map<string, SubscriptionOracle>();
  deliveries = 0;
  confirmations = 0;
  readonly #claims = new Map<NodeId, NodeClaims>();
  readonly #topology: Topology;
  readonly #limits: Limits;
  readonly #remembers: boolean;

  constructor(
    options: { readonly topology: Topology; readonly limits: Limits; readonly remembers: boolean },
  ) {
    this.#topology = options.topology;
    this.#limits = options.limits;
    this.#remembers = options.remembers;
    const { order, groups, nodes } = options.topology;
    const outcomes = new Map<string, MultiGroupOutcome>();
    for (const spec of groups) {
      this.groups.set(spec.id, new GroupOracle(spec, order, (group, chosen) => this.#chosen(group, chosen)));
      this.effective.set(spec.id, new Effective(spec.id, order, outcomes));
    }
    for (const node of nodes) {
      this.#claims.set(node.id, new NodeClaims(node.id, this.groups, options.remembers));
    }
  }

  /** A record was written and applied to `state`, the node's journal so far, durable or not. */
  recorded(node: NodeId, record: JournalRecord, state: JournalState): void {
    if (record.kind !== "accept" && record.kind !== "install") return;
    const group = this.groups.get(record.group)!;
    const who = `n${node}`;
    if (record.kind === "accept") return group.inLog(record.ballot, record.entry, who);
    group.starts(record.ballot, record, who);
    // The whole log now belongs to this ballot, including the entries that were kept.
    for (const entry of state.group(record.group).entries) group.inLog(record.ballot, entry, who);
  }

  /** A record is durable and applied to `disk`. */
  persisted(node: NodeId, record: JournalRecord, disk: JournalState): void {
    if (
      record.kind === "ceiling" || record.kind === "life" || record.kind === "decided" ||
      record.kind === "settled" || record.kind === "rejoins" ||
      record.kind === "promise" ||
      record.kind === "base"
    ) return;
    const state = disk.group(record.group);
    // Entries that a recovering node fetches are not votes until its view reports them (see `shows`).
    if (!this.#claims.get(node)!.mayVote(record.group, state.logBallot)) return;
    this.#claims.get(node)!.durable(record.group, state.logBallot, state.last);
    this.groups.get(record.group)!.durable(node, state.logBallot, state.last);
  }

  says(node: NodeId, effects: Effects): void {
    this.#claims.get(node)!.says(effects);
    for (const { message } of effects.send) {
      if (message.kind !== "accept") continue;
      this.groups.get(message.group)!.inLog(message.ballot, message.entry, `n${node}`);
      this.groups.get(message.group)!.starts(message.ballot, message, `n${node}`);
    }
  }

  leaves(node: NodeId, envelope: Envelope, disk: JournalState): void {
    this.#claims.get(node)!.leaves(envelope, disk);
  }

  /** A new incarnation has started. `view` is what it recovered from its durable records. */
  restarted(node: NodeId, view: NodeView, disk: JournalState): void {
    this.#claims.get(node)!.restarted();
    this.sessions.restarted(node);
    if (!this.#remembers) { for (const group of this.groups.values()) group.forgets(`n${node}`); }
    for (const group of view.groups) {
      const kept = disk.groups.get(group.group);
      if (kept === undefined) continue;
      const who = `n${node} g${group.group} after a restart`;
      demand(
        group.promised >= kept.promised,
        "retreat",
        () => `${who} promised ${group.promised}; its disk says ${kept.promised}`,
      );
      // No ballot outlives its epoch, whose entry may have been trimmed.
      const trimmed = this.groups.get(group.group)!.chosen[kept.floor - 1]?.entry;
      const last = group.decided === kept.floor ? trimmed : kept.get(group.decided);
      const isOver = group.logBallot === 0 && last?.kind === "epoch";
      demand(
        (group.logBallot === kept.logBallot || isOver) && group.last === kept.last,
        "retreat",
        () => `${who} holds ${group.logBallot}/${group.last}; its disk holds ${kept.logBallot}/${kept.last}`,
      );
    }
  }

  shows(node: NodeId, view: NodeView, before: NodeView | null, disk: JournalState): void {
    for (const group of view.groups) {
      const last = before?.groups.find((one) => one.group === group.group);
      const isNew = last?.voting === false;
      if (group.voting && (isNew || !this.#remembers)) {
        this.#says(node, group, disk.group(group.group), isNew && !this.#remembers ? last.promised : 0);
      }
      this.#claims.get(node)!.shows(group);
      this.#decided(node, group, last?.decided ?? 0);
      this.groups.get(group.group)!.relies(`n${node}'s frontier`, group.frontier, group.decided);
      this.#bounded(node, group);
    }
  }

  /**
   * For a recovering node, only the votes in its view count: it may hold entries for which it must not vote.
   * `promisedBefore` is the ballot that it had promised before the step in which it votes again, and 0 in other steps.
   */
  #says(node: NodeId, view: GroupView, disk: GroupState, promisedBefore: Ballot): void {
    if (view.voted === 0) return;
    const who = `n${node} g${view.group}`;
    demand(
      disk.logBallot === view.logBallot && disk.last >= view.voted,
      "vote-before-disk",
      () => `${who} votes up to ${view.voted} in ${view.logBallot}; it holds ${disk.logBallot}/${disk.last}`,
    );
    demand(
      promisedBefore <= view.logBallot,
      "abstains",
      () => `${who} had to promise ${promisedBefore} and now votes for ${view.voted} in ${view.logBallot}`,
    );
    this.#claims.get(node)!.durable(view.group, view.logBallot, view.voted);
    // A vote ends at an `epoch` entry, although the disk also holds the ballot's `start` entry after it.
    const held = disk.get(view.voted)?.kind === "epoch" ? disk.last : view.voted;
    this.groups.get(view.group)!.durable(node, view.logBallot, held);
  }

  #decided(node: NodeId, view: GroupView, before: Instance): void {
    if (view.decided === before) return;
    const group = this.groups.get(view.group)!;
    group.believes(`n${node}`, view.decided);
    for (let i = view.suffix.length - 1; i >= 0; i--) {
      const entry = view.suffix[i]!;
      if (entry.instance <= before) break;
      if (entry.instance <= view.decided) group.decides(`n${node}`, entry);
    }
  }

  /** Pending commands and entries in flight must stay within their limits. */
  #bounded(node: NodeId, view: GroupView): void {
    const who = `n${node} g${view.group}`;
    demand(
      view.pendingCommands <= this.#limits.pendingCommands,
      "bounded",
      () => `${who} has ${view.pendingCommands} commands pending`,
    );
    // A batch's overhead is counted after its admission: that of the open batch, and of a multi-group part beside it.
    demand(
      view.pendingBytes <= this.#limits.pendingBytes + 2 * batchOverheadBytes,
      "bounded",
      () => `${who} has ${view.pendingBytes} bytes pending`,
    );
    if (view.coordinates !== 0) {
      const from = Math.max(view.decided, view.start);
      // The removal of a lease holder must not wait for the entries that wait for the holder.
      const removals = view.leaseHolders === undefined
        ? []
        : view.suffix.filter((entry) => entry.instance > from && isRemoval(entry));
      const inFlight = view.last - from - removals.length;
      demand(
        inFlight <= this.#limits.windowEntries,
        "bounded",
        () => `${who} has ${inFlight} entries in flight`,
      );
    }
  }

  subscribed(
    options: {
      readonly node: NodeId;
      readonly subscription: number;
      readonly groups: readonly GroupId[];
      readonly after: Position | null | "now";
      readonly granted: number;
      readonly view: NodeView;
    },
  ): SubscriptionOracle {
    const { node, subscription, groups, after, granted, view } = options;
    const oracle = new SubscriptionOracle({
      node,
      subscription,
      groups,
      after,
      known: knownBy(view, groups, this.#topology.order),
      granted,
      all: this.effective,
      order: this.#topology.order,
    });
    this.subscriptions.set(`${node}/${subscription}`, oracle);
    return oracle;
  }

  unsubscribed(node: NodeId, subscription: number): void {
    this.subscriptions.delete(`${node}/${subscription}`);
  }

  delivered(node: NodeId, delivery: Delivery): void {
    const subscription = this.subscriptions.get(`${node}/${delivery.subscription}`);
    demand(
      subscription !== undefined,
      "order",
      () => `n${node} delivers to subscription ${delivery.subscription}, which it does not have`,
    );
    this.groups.get(delivery.group)!.decides(subscription.who, delivery.entry);
    subscription.deliver(delivery, ({ position }) => {
      this.deliveries++;
      this.sessions.delivered(node, position);
      for (const group of subscription.groups) {
        this.groups.get(group)!.relies(subscription.who, position, null);
      }
    });
  }

  refused(node: NodeId, incarnation: number, refusal: Refusal): void {
    this.proposals.refuse(node, incarnation, refusal);
  }

  confirmed(node: NodeId, confirmation: Confirmation): void {
    for (const subscription of this.subscriptions.values()) {
      if (subscription.node !== node || !subscription.asked.has(confirmation.request)) continue;
      this.confirmations++;
      return subscription.confirmed(confirmation);
    }
    demand(false, "confirm", () => `n${node} confirms request ${confirmation.request}, which was never made`);
  }

  #chosen(group: GroupId, { entry }: Chosen): void {
    for (const command of this.effective.get(group)!.learn(entry)) {
      this.proposals.order(command);
      // With `rr`, positions are counters and unrelated to time.
      if (this.#topology.order.merge === "ts") this.sessions.ordered(command);
    }
  }
}

/**
 * The position just before the first one that the node does not know in these groups. It can be compared, but not
 * printed.
 */
export function knownBy(view: NodeView, groups: readonly GroupId[], order: Order): Position {
  let least: Position = { major: Infinity, group: 0, minor: 0 };
  for (const { group, frontier } of view.groups) {
    if (!groups.includes(group)) continue;
    const next = order.merge === "ts" ? { major: frontier.major + 1, group, minor: 0 } : slotPosition(
      order.turn,
      group,
      frontier.group === 0 ? 0 : frontier.major * order.turn + frontier.minor + 1,
    );
    if (comparePositions(next, least) < 0) least = next;
  }
  return { ...least, minor: least.minor - 1 };
}
