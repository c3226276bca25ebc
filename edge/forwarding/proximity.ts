/** Orders nodes by their distance from this one: its own region first, then by the round-trip time to each region. */
import type { Millis, NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";

const refreshMs: Millis = 5_000;
/** Closer times count as equal, so that noise does not change the order. */
const grainMs: Millis = 5;

export interface ProximitySources {
  readonly topology: Topology;
  readonly self: NodeId;
  readonly now: () => Millis;
  /** The round-trip times that are known. */
  readonly roundTrips: () => Iterable<readonly [node: NodeId, rttMs: number | null]>;
}

/** The order of equally distant nodes is kept. Regions that have not been measured come last. */
export function proximity(
  { topology, self, now, roundTrips }: ProximitySources,
): (nodes: readonly NodeId[]) => readonly NodeId[] {
  let distances = new Map<NodeId, number>();
  let validUntil = -Infinity;
  const measure = (): Map<NodeId, number> => {
    const regions = new Map(topology.nodes.map(({ id, region }) => [id, region]));
    const least = new Map([[regions.get(self), -1]]);
    for (const [node, rttMs] of roundTrips()) {
      const region = regions.get(node);
      if (rttMs !== null) {
        least.set(region, Math.min(least.get(region) ?? Infinity, Math.floor(rttMs / grainMs)));
      }
    }
    return new Map(Array.from(regions, ([node, region]) => [node, least.get(region) ?? Number.MAX_VALUE]));
  };
  return (nodes) => {
    if (nodes.length < 2) return nodes;
    if (now() >= validUntil || !nodes.every((node) => distances.has(node))) {
      distances = measure();
      validUntil = now() + refreshMs;
    }
    const distanceOf = (node: NodeId): number => distances.get(node) ?? Number.MAX_VALUE;
    return nodes.toSorted((a, b) => distanceOf(a) - distanceOf(b));
  };
}
