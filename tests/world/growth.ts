/** A cluster that begins as one node, which an operator grows into the plan's regions, as in docs/multi-region.md. */
import type { NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { invite } from "../../edge/cluster/changes.ts";
import type { ClusterDocument } from "../../edge/cluster/document.ts";
import type { World } from "./world.ts";

export interface GrowthPlan {
  /** The file of the first node, which lists only itself. */
  readonly founding: Topology;
  readonly regions: readonly { readonly name: string; readonly prefix: string }[];
}

const founder: NodeId = 1;

export class Growth {
  readonly #world: World;
  readonly #plan: GrowthPlan;
  readonly #invitations = new Map<NodeId, ClusterDocument>();

  constructor(world: World, plan: GrowthPlan) {
    this.#world = world;
    this.#plan = plan;
  }

  isAbsent(node: NodeId): boolean {
    return node !== founder && !this.#invitations.has(node);
  }

  invitationOf(node: NodeId): ClusterDocument | null {
    return this.#invitations.get(node) ?? null;
  }

  async run(): Promise<void> {
    const { operator, machines, plan: { topology }, coverage } = this.#world;
    const control = () => operator.at(founder).components.agent.control;
    for (const { name: region, prefix } of this.#plan.regions) {
      for (const { id, name, link, http } of topology.nodes.filter((node) => node.region === region)) {
        if (id === founder) continue;
        const change = invite({ name, region, link, http, listing: "cj1_simulated" });
        let invitation: ClusterDocument;
        await operator.until(`the invitation of ${name}`, async () => {
          await control().change(change, false);
          await control().change((document) => invitation = document, false);
        });
        this.#invitations.set(id, invitation!);
        this.#world.start(machines.get(id)!);
      }
      await operator.until(`the nodes of ${region}`, () => control().invited.length === 0);
      await operator.until(`region ${region}`, () => control().addRegion(region, { prefix }, false));
    }
    await operator.until("the growth to end", () => control().config().pending.length === 0);
    coverage.add("recoveries: grown clusters");
  }
}
