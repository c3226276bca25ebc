/** An operator who invites machines: to grow one node into regions, to add one, after which another may leave, or to resize a region. */
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { type Change, invite, removeNode, replaceNode } from "../../edge/cluster/changes.ts";
import type { ClusterDocument } from "../../edge/cluster/document.ts";
import { canVote } from "../../edge/cluster/refusals.ts";
import { setRegion } from "../../edge/cluster/regions/changes.ts";
import { shardedRegion, type Sharding } from "./features/shards.ts";
import { insist, owedChanges } from "./orders.ts";
import { regions } from "./work/survivals.ts";
import type { World } from "./world.ts";

/** The plan's last node joins during the faults. */
export interface Membership {
  readonly invitedAt: Millis;
  /** A node of the newcomer's region. */
  readonly peer: NodeId;
  /** That of the peer, once the newcomer has joined. `lost`: the machine dies first, and is then replaced. */
  readonly departure: { readonly at: Millis; readonly how: "removed" | "replaced" | "lost" } | null;
}

const lookMs: Millis = 100;

export class Members {
  readonly #world: World;
  /** What each invited node starts with. */
  readonly #invitations = new Map<NodeId, ClusterDocument>();
  readonly #departed = new Set<NodeId>();
  #hasOptedIn = false;

  constructor(world: World) {
    this.#world = world;
  }

  begin(): void {
    const { loop, plan: { membership, sharding } } = this.#world;
    if (sharding !== undefined) this.#resize(sharding).catch((error) => loop.fail(error));
    if (sharding?.optInAt !== undefined) this.#optIn(sharding).catch((error) => loop.fail(error));
    if (membership !== undefined) this.#joinAndLeave(membership).catch((error) => loop.fail(error));
  }

  /** Whether the operator has yet to give the region its shards. */
  get owesOptIn(): boolean {
    return this.#world.plan.sharding?.optInAt !== undefined && !this.#hasOptedIn;
  }

  /** Grows the first node into the plan's regions, as in docs/start/multi-region.md. */
  async grow(): Promise<void> {
    const { operator, plan: { topology } } = this.#world;
    const control = () => operator.at(1).components.agent.control;
    for (const { name, prefix } of regions) {
      await this.#join(topology.nodes.filter(({ id, region }) => region === name && this.isAbsent(id)));
      // It is refused until the first node has reached the new ones.
      await operator.until(`region ${name}`, () => control().addRegion(name, { prefix }, false), [
        "bad-request",
      ]);
    }
    for (const { name, group: _, ...policy } of topology.regions!) {
      await this.#retry(`the policy of ${name}`, setRegion(name, policy));
    }
    await operator.until("the growth to end", () => owedChanges(this.#world).length === 0);
  }

  /** Whether the machine has yet to be invited, or has left permanently. */
  isAbsent(node: NodeId): boolean {
    const isNew = this.#world.plan.founding?.nodes.every(({ id }) => id !== node) ?? false;
    return isNew && !this.#invitations.has(node) || this.#departed.has(node);
  }

  departs(node: NodeId): boolean {
    const { membership, sharding } = this.#world.plan;
    return node === membership?.peer && membership.departure !== null ||
      sharding?.removals?.some((removal) => removal.node === node) === true;
  }

  invitationOf(node: NodeId): ClusterDocument | null {
    return this.#invitations.get(node) ?? null;
  }

  /** Powers off the departing machine permanently. */
  switchOff(node: NodeId): void {
    this.#departed.add(node);
    this.#world.crash(this.#world.machines.get(node)!, "power");
  }

  async #join(nodes: Topology["nodes"]): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    const show = () => this.#retry("show the cluster", (document) => document);
    for (const { id, ...node } of nodes) {
      await this.#retry(`invite ${node.name}`, invite({ ...node, listing: "cj1_simulated" }));
      this.#invitations.set(id, await show());
      this.#world.start(machines.get(id)!);
      coverage.add("members: joined");
    }
    while (!(await show()).nodes.every(canVote)) await loop.sleep(lookMs);
  }

  async #joinAndLeave({ invitedAt, peer, departure }: Membership): Promise<void> {
    const { loop, plan, faults, coverage } = this.#world;
    const newcomer = plan.topology.nodes.at(-1)!;
    await loop.sleep(invitedAt);
    await this.#join([newcomer]);
    if (departure === null) return;
    const { at, how } = departure;
    await loop.sleep(Math.max(0, at - this.#world.elapsedMs));
    if (how === "lost") {
      // An initial member that cannot vote yet needs all others to gain its vote, so two votes would be missing.
      while (!faults.dataLoss.allRecovered) await loop.sleep(lookMs);
      this.switchOff(peer);
    }
    await this.#retry(
      `n${peer} is ${how}`,
      (how === "removed" ? removeOrReplace : replaceNode)(`n${peer}`, newcomer.name),
    );
    coverage.add(`members: ${how}`);
  }

  async #optIn({ optInAt, fields }: Sharding): Promise<void> {
    await this.#world.loop.sleep(optInAt!);
    await this.#retry("shards", setRegion(shardedRegion, fields));
    this.#hasOptedIn = true;
  }

  async #resize({ invitedAt, removals = [] }: Sharding): Promise<void> {
    const { loop, plan, coverage } = this.#world;
    if (invitedAt !== undefined) {
      await loop.sleep(invitedAt);
      await this.#join(plan.topology.nodes.filter(({ id }) => this.isAbsent(id)));
    }
    for (const { at, node } of removals) {
      await loop.sleep(Math.max(0, at - this.#world.elapsedMs));
      while (this.isAbsent(node)) await loop.sleep(lookMs);
      await this.#retry(`n${node} is removed`, removeNode(`n${node}`));
      coverage.add("members: removed from a shard");
    }
  }

  async #retry(what: string, change: Change): Promise<ClusterDocument> {
    let made: ClusterDocument;
    await insist(this.#world, what, async (control) => {
      let next: ClusterDocument;
      const { pending } = await control.change((document, down) => next = change(document, down), false);
      made ??= next!;
      return pending;
    });
    return made!;
  }
}

/** Replaces the node if the cluster needs its replicas or its vote. */
function removeOrReplace(name: string, successor: string): Change {
  return (document, down) => {
    try {
      return removeNode(name)(document, down);
    } catch (error) {
      if (!/try: carillon nodes replace|is the only (acceptor|learner)/.test(String(error))) throw error;
      return replaceNode(name, successor)(document, down);
    }
  };
}
