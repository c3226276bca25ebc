/** The nodes without which no new cluster begins (docs/design/recovery.md). */
import type { Context } from "./context.ts";
import type { Millis, NodeId } from "./ids.ts";
import type { Topology } from "./topology.ts";

/** `carillon recover` recognises an empty node by these words. */
export const unconfirmedReason = "this node is empty and cannot tell yet";

/**
 * The nodes of which one must respond before a cluster begins: those of other regions, if one region has all acceptors. It may
 * have lost its disks and its network together.
 */
export function remoteWitnesses({ nodes, meta }: Topology): NodeId[] {
  const regions = new Set(nodes.filter(({ id }) => meta?.acceptors.includes(id)).map(({ region }) => region));
  return regions.size === 1 ? nodes.filter(({ region }) => !regions.has(region)).map(({ id }) => id) : [];
}

/** Longer than the pauses between the attempts of a peer. */
const dialledMs: Millis = 10_000;

/** Whether unlisted nodes dial this one. They may have joined by invitation, and hold the last copies. */
export function isDialled({ dialledAt, now }: Context): boolean {
  return now < dialledAt + dialledMs;
}

/** A sentence that names the silent ones; null if there are none, or this node knows that the cluster has begun. */
export function nodesToStart(context: Context): string | null {
  const { standing, isDurable, topology, peers, now } = context;
  if (standing !== "unconfirmed" || topology.meta === undefined) return null;
  const silent = (ids: readonly NodeId[]): string[] =>
    topology.nodes.filter(({ id }) => ids.includes(id) && peers.suspected(id, now)).map(({ name }) => name);
  const wanted = silent(topology.meta.acceptors);
  const remote = isDurable ? remoteWitnesses(topology) : [];
  if (remote.length > 0 && silent(remote).length === remote.length) {
    wanted.push(`a node of another region (${silent(remote).join(" or ")})`);
  }
  if (context.founded?.isFound === false) {
    const start = wanted.length === 0
      ? "start a node that has it"
      : `start or reconnect ${wanted.join(", ")}`;
    return `${unconfirmedReason} where the data of cluster ${context.founded.id} is; mount its volume, or ${start}. ` +
      "Only to begin an empty cluster, remove cluster.id from the settings of all nodes";
  }
  if (wanted.length === 0 && isDialled(context)) {
    return `${unconfirmedReason} whether the cluster is new, because nodes that its file does not list dial it; ` +
      `add them from the output of "carillon config export" on one of them, or stop them to begin an empty cluster`;
  }
  if (wanted.length === 0) return null;
  return `${unconfirmedReason} whether the cluster is new; start or reconnect ${wanted.join(", ")}`;
}

/** The reason for refusing a command. */
export function noCoordinator(context: Context, group: string): string {
  return `group ${group} has no coordinator: ${
    nodesToStart(context) ?? "too few of its acceptors can be reached"
  }`;
}
