/**
 * The settings of the node from which a cluster has grown. Its file lists only itself, and the operator adds `cluster.id`. When it
 * refuses to start on an empty disk, the operator follows the error, and lists the other nodes.
 */
import type { NodeId } from "../../core/ids.ts";
import { reasonOf } from "../../core/reasons.ts";
import type { Topology } from "../../core/topology.ts";
import type { World } from "./world.ts";

const founder: NodeId = 1;

export class Founder {
  readonly #world: World;
  #settings: { readonly clusterId?: string } = {};
  #exported: Topology | null = null;
  #listsAll = false;

  constructor(world: World) {
    this.#world = world;
  }

  async grown(): Promise<void> {
    const { operator, plan } = this.#world;
    this.#exported = await operator.until("the file", () => operator.exportedFile(founder));
    // Without a disk, every start needs the other nodes in the file.
    this.#listsAll = plan.durability === "memory";
    const { clusterId } = await operator.at(founder).status();
    if (clusterId !== undefined) this.#settings = { clusterId };
  }

  settingsOf(node: NodeId): { readonly clusterId?: string } {
    return node === founder ? this.#settings : {};
  }

  fileOf(node: NodeId): Topology | null {
    return node === founder && this.#listsAll ? this.#exported : null;
  }

  /** Whether the error is that refusal. It is expected only once, and only after the loss of the disk. */
  corrects(node: NodeId, error: Error): boolean {
    if (this.#listsAll || reasonOf(error)?.kind !== "cluster-not-found") return false;
    this.#world.coverage.add("losses: empty founders with their first file");
    return this.#listsAll = node === founder && this.#world.faults.dataLoss.wipedAt.has(node);
  }
}
