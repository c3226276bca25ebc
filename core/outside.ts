/**
 * Proposes to groups from outside (R20): to those that this node does not host, and to the configuration group if it only
 * follows that through the tree. Reports name the coordinator, and its receipts end the resends. An unused group costs
 * nothing.
 */
import type { Contacts } from "./contacts.ts";
import type { Context } from "./context.ts";
import type { Directory } from "./directory.ts";
import type { Batch } from "./entry.ts";
import type { Group } from "./group/group.ts";
import { Proposer, type ProposerGroup } from "./group/proposer.ts";
import { type Ballot, ballotNode, type GroupId, type Millis, type NodeId } from "./ids.ts";
import type { Receipt } from "./message.ts";
import { groupById, type GroupSpec, hasGroup } from "./topology.ts";

interface Parts {
  readonly groups: ReadonlyMap<GroupId, Group>;
  readonly directory: Directory;
  readonly contacts: Contacts;
}

export class Outside {
  readonly #context: Context;
  readonly #parts: Parts;
  /** The groups for which commands are pending. */
  readonly #routes = new Map<GroupId, Route>();

  constructor(context: Context, parts: Parts) {
    this.#context = context;
    this.#parts = parts;
  }

  propose(id: GroupId, ticket: number, payload: Uint8Array, expiresAt: Millis): void {
    if (!this.#routes.has(id)) this.#routes.set(id, new Route(id, this.#context, this.#parts));
    this.#routes.get(id)!.proposer.propose(ticket, payload, expiresAt);
  }

  pendingCommands(id: GroupId): number {
    return this.#routes.get(id)?.proposer.pendingCommands ?? 0;
  }

  onReceipt({ group, origin, sequences }: Receipt): void {
    this.#routes.get(group)?.proposer.ordered(origin, sequences);
  }

  flush(): void {
    for (const [id, route] of this.#routes) {
      if (route.proposer.isIdle || !hasGroup(this.#context.topology, id)) this.#routes.delete(id);
      else route.flush();
    }
  }

  get wakeAt(): Millis {
    let at = Infinity;
    for (const { proposer } of this.#routes.values()) at = Math.min(at, proposer.wakeAt);
    return at;
  }
}

class Route implements ProposerGroup {
  readonly id: GroupId;
  readonly context: Context;
  readonly proposer: Proposer;
  readonly lease: { holder: NodeId; ballot: Ballot; vacantSince: Millis };
  readonly #parts: Parts;

  constructor(id: GroupId, context: Context, parts: Parts) {
    this.id = id;
    this.context = context;
    this.#parts = parts;
    this.lease = { holder: 0, ballot: 0, vacantSince: context.now };
    this.proposer = new Proposer(this);
  }

  get spec(): GroupSpec {
    return groupById(this.context.topology, this.id);
  }

  /** The node may join the group while commands are pending. Its coordinator may then be one that sends no reports. */
  get #joined(): Group | undefined {
    const group = this.#parts.groups.get(this.id);
    return group?.shape.isFollower ? undefined : group;
  }

  get repeats(): ProposerGroup["repeats"] {
    return this.#parts.groups.get(this.id)?.repeats ?? { has: () => false };
  }

  flush(): void {
    const { directory, contacts, groups } = this.#parts;
    const { lease, proposer, id } = this;
    // A follower hears the coordinator's heartbeat up to a round trip before its report.
    const own = groups.get(id)?.lease;
    const heard = own?.holder ? own.ballot : 0;
    const ballot = this.#joined === undefined ? Math.max(heard, directory.ballotOf(id)) : heard;
    contacts.watch(directory.epochOf(id)?.acceptors ?? this.spec.acceptors);
    if (groups.has(id)) proposer.forget();
    if (ballot !== lease.ballot) {
      Object.assign(lease, { ballot, holder: ballotNode(ballot), vacantSince: this.context.now });
      if (ballot !== 0) proposer.coordinatorChanged();
    }
    proposer.flush();
    proposer.wake();
  }

  activate(): void {
    const { context } = this;
    context.activeUntil = context.now + context.limits.activeMs;
  }

  send(batches: readonly Batch[]): void {
    const { out, delivered, topology: { order } } = this.context;
    const group = this.#joined;
    if (group !== undefined) return group.send(batches);
    const after = order.merge === "ts" ? delivered : 0;
    out.send([this.lease.holder], { kind: "submit", group: this.id, after, batches });
  }
}
