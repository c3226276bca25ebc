/**
 * Orders nodes by their distance from this one: its own region first, then by the round-trip time to each region. Within
 * the nearest region, different callers begin with different nodes, so that they spread over a group's replicas.
 *
 * A caller chooses by its rank among the nodes without a replica. A random choice would spread three callers evenly over
 * three replicas in only two cases of nine.
 */
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";

const refreshMs: Millis = 5_000;
/** Closer times count as equal, so that noise does not change the order. */
const grainMs: Millis = 5;

export interface ProximitySources {
  readonly topology: Topology;
  readonly self: NodeId;
  readonly now: () => Millis;
  /** The round-trip times that are known. */
  readonly roundTrips: () => Iterable<readonly [node: NodeId, rttMs: number | null]>;
  /** Starts to measure the round-trip times to these nodes. */
  readonly survey: (nodes: readonly NodeId[]) => void;
}

/** The order of equally distant regions is kept. Those that have not been measured yet come last. */
export function proximity(
  { topology, self, now, roundTrips, survey }: ProximitySources,
): (nodes: readonly NodeId[]) => readonly NodeId[] {
  let regions = new Map<NodeId, string>();
  /** By region. A distance is kept after its links have closed. */
  const distances = new Map<string | undefined, number>();
  /** The regions whose measurement has been requested since the last refresh. */
  const surveyed = new Set<string | undefined>();
  /** By list of nodes. It is kept when members change, because calls to different replicas could overtake each other. */
  const ranks = new Map<string, number>();
  /** The results since the last refresh, by list of nodes. */
  const orders = new Map<string, readonly NodeId[]>();
  let validUntil = -Infinity;
  const refresh = (): void => {
    regions = new Map(topology.nodes.map(({ id, region }) => [id, region]));
    const least = new Map([[regions.get(self), -1]]);
    for (const [node, rttMs] of roundTrips()) {
      const region = regions.get(node);
      if (rttMs !== null) {
        least.set(region, Math.min(least.get(region) ?? Infinity, Math.floor(rttMs / grainMs)));
      }
    }
    for (const [region, distance] of least) distances.set(region, distance);
    surveyed.clear();
    orders.clear();
    validUntil = now() + refreshMs;
  };
  const distanceOf = (node: NodeId): number => distances.get(regions.get(node)) ?? Number.MAX_VALUE;
  const byDistance = (nodes: readonly NodeId[]): readonly NodeId[] => {
    if (nodes.every((node) => regions.get(node) === regions.get(nodes[0]!))) return nodes;
    const sorted = nodes.toSorted((a, b) => distanceOf(a) - distanceOf(b));
    if (distanceOf(sorted[0]!) < 0) return sorted;
    const unknown = sorted.filter((node) =>
      !distances.has(regions.get(node)) && !surveyed.has(regions.get(node))
    );
    for (const node of unknown) surveyed.add(regions.get(node));
    if (unknown.length > 0) survey(unknown);
    return sorted;
  };
  return (nodes) => {
    if (nodes.length < 2) return nodes;
    if (now() >= validUntil || !nodes.every((node) => regions.has(node))) refresh();
    const key = nodes.join();
    if (!ranks.has(key)) ranks.set(key, rankAmongCallers(topology, self, nodes));
    if (!orders.has(key)) orders.set(key, rotated(byDistance(nodes), regions, ranks.get(key)!));
    return orders.get(key)!;
  };
}

/** The callers of one region get consecutive ranks, so they spread evenly. */
function rankAmongCallers({ nodes }: Topology, self: NodeId, replicas: readonly NodeId[]): number {
  const own = nodes.find(({ id }) => id === self)?.region ?? "";
  return nodes.filter(({ id, region }) =>
    !replicas.includes(id) && (region === own ? id < self : region < own)
  ).length;
}

/** Rotates the nodes of the first one's region by `rank`. */
function rotated(
  nodes: readonly NodeId[],
  regions: ReadonlyMap<NodeId, string>,
  rank: number,
): readonly NodeId[] {
  const nearest = nodes.filter((node) => regions.get(node) === regions.get(nodes[0]!));
  const first = rank % nearest.length;
  return [
    ...nearest.slice(first),
    ...nearest.slice(0, first),
    ...nodes.filter((node) => !nearest.includes(node)),
  ];
}
