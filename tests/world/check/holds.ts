/** Observes the holds with which a state transfer or a large start pins a node's log and data files. */
import type { NodeId } from "../../../core/ids.ts";
import { allGroups, type Topology } from "../../../core/topology.ts";
import type { Checkpointing } from "../../../edge/storage/checkpoints/checkpointing.ts";

export class Holds {
  /** The holders in the latest incarnation of each node. */
  readonly #holders = new Map<NodeId, Set<number>>();

  started(node: NodeId, checkpointing: Pick<Checkpointing, "submit">): void {
    const holders = new Set<number>();
    this.#holders.set(node, holders);
    const { submit } = checkpointing;
    checkpointing.submit = (input) => {
      if (input.kind === "hold") {
        if (input.peer === undefined) holders.delete(input.holder);
        // The receiver of a checkpoint holds only entries that it could not erase yet anyway.
        else if (input.peer !== node || input.groups.every(({ instance }) => instance === 0)) {
          holders.add(input.holder);
        }
      }
      submit(input);
    };
  }

  /** The names of the nodes whose erasures a hold delays now. An acceptor without a replica erases when a replica tells it to. */
  delayed(topology: Topology, reachable: readonly NodeId[]): string[] {
    const holds = (node: NodeId): boolean =>
      reachable.includes(node) && (this.#holders.get(node)?.size ?? 0) > 0;
    return topology.nodes.filter(({ id }) =>
      holds(id) ||
      allGroups(topology).some(({ acceptors, learners }) =>
        acceptors.includes(id) && !learners.includes(id) && learners.some(holds)
      )
    ).map(({ name }) => name);
  }
}
