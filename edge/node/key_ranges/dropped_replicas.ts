/** Finds and removes the checkpoints of the replicas that an edit of the configuration file has taken from this node. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { hasGroup, type Topology } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import { type FormerRoles, joinedRoles } from "../../cluster/document/former_roles.ts";
import { replicaOfFile } from "../../storage/checkpoints/store.ts";
import type { Components } from "../open.ts";
import { storesKeys } from "./stored_keys.ts";

export interface DroppedReplicasOptions
  extends Pick<Components, "topology" | "node" | "services" | "checkpoints"> {
  readonly file: Topology;
  readonly self: NodeId;
}

/** What edits have left for an erasure to wait for. */
export interface Leftovers {
  /** The node has yet to remove a dropped replica, or to record the dropped replicas that it knows of in the configuration group. */
  readonly isPending: boolean;
  /** Checkpoints that it will not remove, because it cannot tell that another node has their data. */
  readonly files: readonly string[];
}

export class DroppedReplicas {
  readonly #options: DroppedReplicasOptions;
  #former: FormerRoles;
  #isShared = false;
  #orphans: readonly string[] = [];
  /** The groups of which the directory has checkpoints, although the node has no replica of them. Null until it is listed. */
  #left: readonly GroupId[] | null = null;

  constructor(options: DroppedReplicasOptions, former: FormerRoles) {
    this.#options = options;
    this.#former = former;
  }

  /** The dropped replicas that this node knows of. */
  get formerRoles(): FormerRoles {
    return this.#former;
  }

  get leftovers(): Leftovers {
    const isUnshared = !this.#isShared && Object.keys(this.#former).length > 0;
    return { isPending: isUnshared || this.#left?.length !== 0, files: this.#orphans };
  }

  /** Call when the configuration group has recorded `formerRoles`. */
  onShared(): void {
    this.#isShared = true;
  }

  /** Lists the directory, unless that has been done. */
  async find(): Promise<void> {
    this.#left ??= await this.#findLeft();
  }

  /** Removes the files that `find` has found, once a present replica is known to be complete. */
  async remove(options: CallOptions): Promise<void> {
    const { topology, services, checkpoints } = this.#options;
    const groups = this.#left ?? [];
    if (groups.length === 0) return;
    for (const group of groups) {
      if (hasGroup(topology, group)) await storesKeys(services.context, group, [], options);
    }
    await checkpoints.forgetOthers();
    this.#left = [];
  }

  /** Empty unless all such checkpoints are of known groups, since they are removed together. */
  async #findLeft(): Promise<readonly GroupId[]> {
    const { file, self, node, services } = this.#options;
    const files = (await node.checkpointing.disk?.list() ?? []).filter((name) => {
      const replica = replicaOfFile(name);
      return replica !== undefined && services.replicas.every(({ name }) => name !== replica);
    });
    const left = new Set(files.map(replicaOfFile));
    const groups = file.groups.filter(({ name }) => left.has(name)).map(({ id }) => id);
    if (groups.length > 0) this.#former = joinedRoles(this.#former, { [self]: groups });
    if (groups.length === left.size) return groups;
    this.#orphans = files;
    return [];
  }
}
