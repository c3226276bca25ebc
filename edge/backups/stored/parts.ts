/** Divides a cluster's groups into the parts of a backup. Every node computes the same division. */
import type { NodeId } from "../../../core/ids.ts";
import type { GroupSpec, NodeSpec } from "../../../core/topology.ts";
import { awaitedBackup } from "../../../services/call/restore/restoring.ts";
import { policyOf, type RegionalTopology } from "../../cluster/document/policy.ts";
import { wholePart } from "./layout.ts";

export interface Part {
  /** A region; or `group.NAME` for a group that belongs to no single region. */
  readonly name: string;
  /** Null for the whole cluster. */
  readonly groups: readonly string[] | null;
  /** The nodes that take its snapshot. The first stores it, and the others stand by. */
  readonly writers: readonly NodeId[];
}

/** Each holds a snapshot until the part is stored. */
const writersMax = 3;

/** A group that is closed for a restore is a part without writers, so no backup is complete until it is open. */
export function partsOf(topology: RegionalTopology): Part[] {
  const all = topology.groups.filter(({ spans }) => spans.length === 0);
  const closed = all.filter((group) => awaitedBackup(topology, group) !== undefined);
  const open = all.filter((group) => !closed.includes(group));
  return withUncovered(divide(topology, open, closed.length === 0), topology);
}

/** Adds a part without writers for each group that these lack. */
export function withUncovered(parts: readonly Part[], { groups }: RegionalTopology): Part[] {
  const uncovered = groups.filter(({ name, spans }) =>
    spans.length === 0 && !parts.some((part) => part.groups?.includes(name) ?? true)
  );
  return [...parts, ...uncovered.map(({ name }) => ({ name: `group.${name}`, groups: [name], writers: [] }))];
}

/** Writers are in regions that have the data already, and they store it in their own region's destination. */
function divide(topology: RegionalTopology, groups: readonly GroupSpec[], areAll: boolean): Part[] {
  const { nodes, order } = topology;
  // Positions of the merge `rr` are not times, so separate snapshots could not agree on one.
  if (areAll && (order.merge === "rr" || nodes.every(({ region }) => region === nodes[0]!.region))) {
    const name = order.merge === "rr" ? wholePart : nodes[0]!.region;
    return [{ name, groups: null, writers: writersAmong(nodes) }];
  }
  const parts = new Map<string, Part>();
  for (const group of groups) {
    const replicas = nodes.filter(({ id }) => group.learners.includes(id));
    const regions = [...new Set(replicas.map(({ region }) => region))];
    const policy = policyOf(topology, group.id)?.name;
    const home = regions.length === 1 ? regions[0] : regions.find((region) => region === policy);
    const name = home ?? `group.${group.name}`;
    parts.set(name, {
      name,
      groups: [...parts.get(name)?.groups ?? [], group.name],
      writers: writersAmong(home === undefined ? replicas : nodes.filter(({ region }) => region === home)),
    });
  }
  return [...parts.values()];
}

/** One of each region first, so that the loss of a region leaves a writer. */
function writersAmong(nodes: readonly (NodeSpec & { readonly isLeaving?: true })[]): NodeId[] {
  const sorted = nodes.toSorted((a, b) => Number(a.isLeaving ?? 0) - Number(b.isLeaving ?? 0) || a.id - b.id);
  const turnOf = (node: NodeSpec): number =>
    sorted.filter(({ region }) => region === node.region).indexOf(node);
  return sorted.toSorted((a, b) => turnOf(a) - turnOf(b)).slice(0, writersMax).map(({ id }) => id);
}
