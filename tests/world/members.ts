/**
 * An operator who changes the membership: a machine joins, votes move, nodes are drained, a group is removed, and a
 * node leaves or is permanently lost. Every change must eventually complete.
 */
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Shape, Topology } from "../../core/topology.ts";
import {
  type Change,
  drainNode,
  invite,
  removeNode,
  replaceNode,
  setGroup,
} from "../../edge/cluster/changes.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { ClusterDocument } from "../../edge/cluster/document.ts";
import { startMove } from "../../edge/cluster/keys.ts";
import { canVote } from "../../edge/cluster/refusals.ts";
import { demand } from "../sim/oracle/violation.ts";
import { order, replicateEverywhere } from "./moves.ts";
import type { World } from "./world.ts";

export interface Membership {
  /** The topology in the configuration files: the plan's, without its last node, which joins later. */
  readonly founding: Topology;
  readonly invitedAt: Millis;
  readonly orders: readonly (Order & { readonly at: Millis })[];
  /** Begins once the newcomer has joined. `lost`: the machine dies first, and is then replaced. */
  readonly departure: {
    readonly at: Millis;
    readonly node: NodeId;
    readonly how: "removed" | "replaced" | "lost";
  } | null;
}

export type Order =
  /** The first `count` of `candidates` that are members then get the votes. */
  | {
    readonly kind: "votes";
    readonly group: string;
    readonly candidates: readonly string[];
    readonly count: number;
    readonly shape: Shape;
  }
  | { readonly kind: "drain"; readonly node: string; readonly isDrained: boolean }
  /** Removes the group, or moves some of its keys away while it has any. */
  | { readonly kind: "retire"; readonly group: string };

const lookMs: Millis = 100;

export class Members {
  readonly counts = {
    joined: 0,
    votesMoved: 0,
    drained: 0,
    groupsRemoved: 0,
    removed: 0,
    replaced: 0,
    lost: 0,
  };
  readonly #world: World;
  readonly #plan: Membership;
  readonly #newcomer: Topology["nodes"][number];
  /** What the newcomer starts with; null until it has been invited. */
  #invitation: ClusterDocument | null = null;
  #hasDeparted = false;

  constructor(world: World, plan: Membership) {
    this.#world = world;
    this.#plan = plan;
    this.#newcomer = world.plan.topology.nodes.at(-1)!;
  }

  begin(): void {
    const { loop } = this.#world;
    loop.queue.at(this.#plan.invitedAt, () => this.#joinAndLeave().catch((error) => loop.fail(error)));
    for (const { at, ...command } of this.#plan.orders) {
      loop.queue.at(
        at,
        () => void order(this.#world, JSON.stringify(command), (control) => this.#give(control, command)),
      );
    }
  }

  /** Whether the machine has yet to be invited, or has left permanently. */
  isAbsent(node: NodeId): boolean {
    return node === this.#newcomer.id && this.#invitation === null || this.#hasDeparted && this.departs(node);
  }

  departs(node: NodeId): boolean {
    return node === this.#plan.departure?.node;
  }

  invitationOf(node: NodeId): ClusterDocument | null {
    return node === this.#newcomer.id ? this.#invitation : null;
  }

  /** Powers off the departing machine permanently. */
  switchOff(): void {
    this.#hasDeparted = true;
    this.#world.crash(this.#world.machines.get(this.#plan.departure!.node)!, "power");
  }

  /** Runs the healed cluster until all changes are complete. */
  async complete(withinMs: Millis): Promise<void> {
    const { loop } = this.#world;
    const deadline = loop.queue.now + withinMs;
    while (this.#owed().length > 0) {
      demand(loop.queue.now < deadline, "changes", () => `still waiting for ${this.#owed().join("; ")}`);
      await loop.run(loop.queue.now + lookMs);
    }
    if (!this.#world.plan.isSparse) loop.queue.after(0, () => replicateEverywhere(this.#world));
  }

  /** The incomplete changes, as the remaining nodes see them. */
  #owed(): string[] {
    const staying = this.#world.reachable();
    return staying.flatMap((node) => {
      const config = this.#world.machines.get(node)!.incarnation?.member?.control.config();
      if (config === undefined) return [`n${node} to start`];
      const members = config.nodes.filter(({ state }) => state !== "invited").map(({ id }) => id);
      const others = members.join() === staying.join() ? [] : [`the members are ${members}`];
      return [...config.pending, ...others].map((sentence) => `n${node}, where ${sentence}`);
    });
  }

  async #joinAndLeave(): Promise<void> {
    const { loop, machines } = this.#world;
    const { id, name, link } = this.#newcomer;
    await this.#retry(`invite ${name}`, invite({ name, link, listing: "cj1_simulated" }));
    this.#invitation = await this.#retry("show the cluster", (document) => document);
    this.#world.start(machines.get(id)!);
    while (!(await this.#retry("show the cluster", (document) => document)).nodes.every(canVote)) {
      await loop.sleep(lookMs);
    }
    this.counts.joined++;
    if (this.#plan.departure === null) return;
    const { at, node, how } = this.#plan.departure;
    await loop.sleep(Math.max(0, at - loop.queue.now));
    if (how === "lost") {
      // An initial member that cannot vote yet needs all others to gain its vote, so two votes would be missing.
      while (!this.#world.faults.dataLoss.allRecovered) await loop.sleep(lookMs);
      this.switchOff();
    }
    await this.#retry(
      `n${node} is ${how}`,
      how === "removed" ? removeOrReplace(`n${node}`, name) : replaceNode(`n${node}`, name),
    );
    this.counts[how]++;
  }

  /** Retries the change until a node acknowledges it. A node that crashes meanwhile never responds. */
  async #retry(what: string, change: Change): Promise<ClusterDocument> {
    let made: ClusterDocument | null = null;
    while (made === null) {
      const given = order(this.#world, what, async (control) => {
        if (made !== null) return [];
        let next: ClusterDocument;
        const { pending } = await control.change((document) => next = change(document), false);
        made = next!;
        return pending;
      });
      await Promise.race([given, this.#world.loop.sleep(10 * lookMs)]);
      if (made === null) await this.#world.loop.sleep(lookMs + 1);
    }
    return made;
  }

  async #give(control: ClusterControl, command: Order): Promise<readonly string[]> {
    switch (command.kind) {
      case "votes": {
        const { pending } = await control.change((document) => {
          const able = document.nodes.filter(canVote).map(({ name }) => name);
          const acceptors = command.candidates.filter((name) => able.includes(name)).slice(0, command.count);
          return setGroup(command.group, { acceptors, shape: command.shape })(document);
        }, false);
        this.counts.votesMoved++;
        return pending;
      }
      case "drain": {
        const { pending } = await control.change(drainNode(command.node, command.isDrained), false);
        if (command.isDrained) this.counts.drained++;
        return pending;
      }
      case "retire": {
        const { groups } = control.config();
        const group = groups.find(({ name }) => name === command.group);
        if (group === undefined) return [];
        const [range] = group.keys;
        if (range !== undefined) {
          return (await control.change(startMove(range.from, range.to, groups[0]!.name), false)).pending;
        }
        const { pending } = await control.removeGroup(command.group, false);
        this.counts.groupsRemoved++;
        return pending;
      }
    }
  }
}

/** Follows the error's advice to replace the node if the cluster needs its replicas. */
function removeOrReplace(name: string, successor: string): Change {
  return (document) => {
    try {
      return removeNode(name)(document);
    } catch (error) {
      if (!String(error).includes("try: carillon nodes replace")) throw error;
      return replaceNode(name, successor)(document);
    }
  };
}
