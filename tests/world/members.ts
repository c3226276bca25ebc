/** An operator who invites and removes machines: to grow one node into regions, to replace one, or to resize a region. */
import type { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import type { Change } from "../../edge/cluster/document/change.ts";
import { invite, removeNode, replaceNode } from "../../edge/cluster/changes/membership.ts";
import type { ClusterDocument, ClusterNode } from "../../edge/cluster/document/document.ts";
import { canVote, isInvited } from "../../edge/cluster/document/refusals.ts";
import { setRegion } from "../../edge/cluster/changes/regions/changes.ts";
import { excused } from "../search/excusing.ts";
import { owedChanges } from "./check/changes.ts";
import { factsOfThrown } from "./check/facts.ts";
import { shardedRegion, type Sharding } from "./features/shards.ts";
import { insist } from "./orders.ts";
import { remembers } from "./superblock.ts";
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

/** A machine fails for good, as soon after `at` as every group can spare it. */
export interface Death {
  readonly at: Millis;
  readonly node: NodeId;
  /** Without this, it stays a member, unless the plan's membership replaces it. */
  readonly removedAt?: Millis;
}

const lookMs: Millis = 100;

export class Members {
  readonly #world: World;
  /** What each invited node starts with. */
  readonly #invitations = new Map<NodeId, ClusterDocument>();
  readonly #departed = new Set<NodeId>();
  /** The machines whose invitation no node has accepted. */
  readonly #uninvited = new Set<NodeId>();
  /** The broken machines that are removed because a refusal has asked for it. */
  readonly #lost = new Set<NodeId>();
  #hasOptedIn = false;
  #tasks = 0;

  constructor(world: World) {
    this.#world = world;
  }

  begin(): void {
    const { loop, plan: { membership, sharding, death } } = this.#world;
    const run = (task: Promise<void>): void => {
      this.#tasks++;
      task.then(() => this.#tasks--, (error) => loop.fail(error));
    };
    if (sharding !== undefined) run(this.#resize(sharding));
    if (sharding?.optInAt !== undefined) run(this.#optIn(sharding));
    if (membership !== undefined) run(this.#joinAndLeave(membership));
    if (death !== undefined) run(this.#die(death));
  }

  /** Whether the operator has further orders to give. */
  get isChanging(): boolean {
    return this.#tasks > 0;
  }

  /** Whether the operator has yet to give the region its shards. */
  get owesOptIn(): boolean {
    return this.#world.plan.sharding?.optInAt !== undefined && !this.#hasOptedIn;
  }

  /** Grows the first node into the plan's regions, as in docs/start/multi-region.md. */
  async grow(): Promise<void> {
    const { operator, plan: { topology } } = this.#world;
    for (const { name, prefix } of regions) {
      await this.#join(topology.nodes.filter(({ id, region }) => region === name && this.isAbsent(id)));
      await insist(
        this.#world,
        `region ${name}`,
        async (control) => (await control.addRegion(name, { prefix }, false)).pending,
      );
    }
    for (const { name, group: _, ...policy } of topology.regions!) {
      await this.#retry(`the policy of ${name}`, setRegion(name, policy));
    }
    await operator.until("the growth to end", () => owedChanges(this.#world).length === 0);
    await this.#world.founder.grown();
  }

  /** Whether the machine has yet to be invited, or has left permanently. */
  isAbsent(node: NodeId): boolean {
    const isNew = this.#world.plan.founding?.nodes.every(({ id }) => id !== node) ?? false;
    return isNew && !this.#invitations.has(node) || this.#departed.has(node);
  }

  departs(node: NodeId): boolean {
    const { membership, sharding, death } = this.#world.plan;
    return node === membership?.peer && membership.departure !== null ||
      node === death?.node && death.removedAt !== undefined || this.#uninvited.has(node) ||
      this.#lost.has(node) ||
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

  /** Follows the advice of a refusal, unless the plan removes the node anyway. */
  async removeLost(node: NodeId): Promise<void> {
    const { death, membership } = this.#world.plan;
    const isPlanned = node === death?.node && (death.removedAt !== undefined || node === membership?.peer);
    if (isPlanned || this.#lost.has(node)) return;
    this.#lost.add(node);
    await this.#retry(`n${node} is removed`, removeNode(`n${node}`));
  }

  async #die({ at, node, removedAt }: Death): Promise<void> {
    const world = this.#world;
    const { loop, faults, coverage } = world;
    await loop.sleep(at);
    while (!world.isHealed && !faults.canSpare(node, this.#allVote)) await loop.sleep(lookMs);
    if (!world.isHealed) {
      faults.broken.add(node);
      this.switchOff(node);
      coverage.add("permanent faults: of any kind");
      coverage.add("permanent faults: early death");
    }
    if (removedAt === undefined) return;
    await loop.sleep(Math.max(0, removedAt - world.elapsedMs));
    if (await this.#retry(`n${node} is removed`, removeNode(`n${node}`))) {
      coverage.add("members: removed when dead");
    }
  }

  /** Whether every member votes where it should, and still would after a restart. */
  get #allVote(): boolean {
    return [...this.#world.machines.values()].every(({ id, disk, incarnation }) =>
      this.isAbsent(id) || incarnation?.up && remembers(disk) &&
        incarnation.node!.wholeView().groups.every(({ acceptors, voting }) =>
          voting || !acceptors.includes(id)
        )
    );
  }

  async #join(nodes: Topology["nodes"]): Promise<void> {
    const { loop, machines, coverage } = this.#world;
    const show = async () => (await this.#retry("show the cluster", (document) => document))!;
    for (const { id, ...node } of nodes) {
      if (!await this.#retry(`invite ${node.name}`, invite({ ...node, listing: "cj1_simulated" }))) {
        for (const { id } of nodes) this.#uninvited.add(id);
        return;
      }
      this.#invitations.set(id, await show());
      this.#world.start(machines.get(id)!);
      coverage.add("members: joined");
    }
    // A newcomer that fails for good before it has announced its key stays invited.
    const staysInvited = (node: ClusterNode): boolean =>
      isInvited(node) && this.#world.faults.broken.has(node.id);
    while (!(await show()).nodes.every((node) => canVote(node) || staysInvited(node))) {
      await loop.sleep(lookMs);
    }
  }

  async #joinAndLeave({ invitedAt, peer, departure }: Membership): Promise<void> {
    const { loop, plan, faults, coverage } = this.#world;
    const newcomer = plan.topology.nodes.at(-1)!;
    await loop.sleep(invitedAt);
    await this.#join([newcomer]);
    if (departure === null || this.isAbsent(newcomer.id)) return;
    const { at, how } = departure;
    await loop.sleep(Math.max(0, at - this.#world.elapsedMs));
    if (how === "lost") {
      // An initial member that cannot vote yet needs all others to gain its vote, so two votes would be missing.
      while (!faults.dataLoss.allRecovered && excused("not-voting-yet")) await loop.sleep(lookMs);
      this.switchOff(peer);
    }
    const [name, successor] = [`n${peer}`, newcomer.name];
    await this.#retry(`${name} is ${how}`, (document, down) => {
      // A shrinking region may have removed either node meanwhile.
      const isRemoved = document.departures?.some((one) =>
        one.successor === null && [name, successor].includes(one.name) &&
        plan.sharding?.removals?.some(({ node }) => `n${node}` === one.name)
      );
      const change = how === "removed" || isRemoved
        ? removeOrReplace(this.#world, name, successor)
        : replaceNode(name, successor);
      return change(document, down);
    });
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
      await this.#join(plan.topology.nodes.filter(({ id }) => this.isAbsent(id) && !this.#departed.has(id)));
    }
    for (const { at, node } of removals) {
      await loop.sleep(Math.max(0, at - this.#world.elapsedMs));
      while (this.isAbsent(node) && !this.#departed.has(node)) await loop.sleep(lookMs);
      await this.#retry(`n${node} is removed`, (document, down) => {
        // No policy refills a group that the operator has added, so its last acceptor needs a successor.
        const successor = document.nodes.find((one) =>
          one.region === shardedRegion && canVote(one) && !this.departs(one.id) &&
          !this.#world.faults.broken.has(one.id)
        );
        const change = successor
          ? removeOrReplace(this.#world, `n${node}`, successor.name)
          : removeNode(`n${node}`);
        return change(document, down);
      });
      coverage.add("members: removed from a shard");
    }
  }

  /** Returns null if the order was given up. */
  async #retry(what: string, change: Change): Promise<ClusterDocument | null> {
    let made: ClusterDocument | null = null;
    await insist(this.#world, what, async (control) => {
      let next: ClusterDocument;
      const { pending } = await control.change((document, down) => next = change(document, down), false);
      made ??= next!;
      return pending;
    });
    return made;
  }
}

/** Replaces the node if the cluster needs its replicas or its vote. */
function removeOrReplace({ operator }: World, name: string, successor: string): Change {
  return (document, down) => {
    try {
      return removeNode(name)(document, down);
    } catch (error) {
      const { kind, details } = factsOfThrown(error);
      if (kind !== "still-needed" || !("role" in details)) throw error;
      operator.orders.judge(`${name} is removed`, error as CarillonError, document);
      return replaceNode(name, successor)(document, down);
    }
  };
}
