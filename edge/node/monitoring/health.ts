/** Reports a node's disk, checkpoints and repairs to the observer and the metrics. */
import { groupById, hasGroup } from "../../../core/topology.ts";
import { learns } from "../../../services/replica/replicas.ts";
import type { Services } from "../../../services/services.ts";
import type { Checkpoints } from "../../storage/checkpoints/checkpoints.ts";
import type { NodeHealth } from "../../health/health.ts";
import { nameOf } from "../../health/status.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { RunningNode } from "../start_node.ts";

export function healthOf(
  node: RunningNode,
  checkpoints: Checkpoints,
  { topology, self }: ResolvedOptions,
): NodeHealth {
  const fileRepairs = (): { readonly found: number; readonly repaired: number } => {
    const { found, repaired } = checkpoints.repairs();
    const atStart = node.recovery.repaired?.length ?? 0;
    return { found: found + atStart, repaired: repaired + atStart };
  };
  return {
    fileRepairs,
    states: () => checkpoints.states(),
    erasure: () => checkpoints.erasure(),
    asideCopies: () => node.aside.copies,
    data: () => checkpoints.stats().data,
    checkpoints: () =>
      checkpoints.stats().replicas.map(({ replica, ...rest }) => ({ group: replica, ...rest })),
    trims: () => {
      const name = nameOf(topology.groups);
      return node.view().groups.map(({ group, trimmed }) => ({ group: name(group), upTo: trimmed }));
    },
    // Damage counts as repaired once nothing depends on the lost records: they are dropped here and fetched from
    // peers.
    repairs: () => {
      const { damages } = node.journalStats();
      const length = node.recovery.damage.length + (node.recovery.truncated ? 1 : 0);
      const rejoined = node.view().groups.every(({ group, voting }) =>
        voting || !hasGroup(topology, group) || !groupById(topology, group).acceptors.includes(self)
      );
      const files = fileRepairs();
      // `damages` includes what was found at the start.
      return { found: damages + files.found, repaired: damages - (rejoined ? 0 : length) + files.repaired };
    },
    times: () => {
      // Notices a jump since the last step.
      node.orderer.timekeeping.now();
      return node.orderer.timekeeping.times();
    },
    disk: () => ({ full: node.orderer.full }),
  };
}

/**
 * Returns the names of replicas that cannot resume from the log. Groups still being acquired receive no requests,
 * and are omitted.
 */
export function lostReplicas({ orderer }: RunningNode, { replicas }: Pick<Services, "replicas">): string[] {
  return replicas.filter(({ isLost, withheld, home }) => isLost && withheld === null && learns(orderer, home))
    .map(({ name }) => name);
}

/** Returns why replicas are withheld. A removed node reports a separate reason. */
export function withheldReplicas(
  { orderer, isRemoved }: RunningNode,
  { replicas }: Pick<Services, "replicas">,
): string[] {
  return isRemoved
    ? []
    : replicas.flatMap(({ withheld, home }) => withheld !== null && learns(orderer, home) ? [withheld] : []);
}
