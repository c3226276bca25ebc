/** Round trips between regions: measured where they are known, otherwise estimated from the regions' places. */
import { placeOf } from "../../util/places.ts";
import type { RegionPolicy, RoundTrip } from "../document/policy.ts";

const earthRadiusKm = 6_371;
/** Light in fibre makes the round trip over 100 km in a millisecond, but cables are longer than great circles. */
const kmPerMs = 70;
/** A region at an unknown distance ranks behind those that are known to be on the same continent. */
const unknownMs = 150;
/** A policy needs two other regions. Two more leave a choice when those are gone. */
const nearestKept = 4;

type Measured = Pick<RegionPolicy, "name" | "roundTrips">;

/** Null if there is no measurement, and the place of either region is unknown. */
export function roundTripMs({ name, roundTrips }: Measured, region: string): number | null {
  if (region === name) return 0;
  return roundTrips?.find((trip) => trip.region === region)?.ms ?? estimateMs(name, region);
}

/** Like `roundTripMs`, for sorting. */
export function distanceMs(home: Measured, region: string): number {
  return roundTripMs(home, region) ?? unknownMs;
}

/** Only what is below this counts as nearer than `ms`, so that noise moves no data. */
export function clearlyBelow(ms: number): number {
  return 0.75 * ms - 10;
}

/**
 * Returns the round trips that the policy should store instead of its own, or null if those are close enough. Far
 * regions are left out, unless their estimate would make them look near.
 */
export function betterRoundTrips(
  policy: Measured,
  measured: readonly RoundTrip[],
): readonly RoundTrip[] | null {
  const stored = policy.roundTrips ?? [];
  const unmeasured = stored.filter(({ region }) => measured.every((trip) => trip.region !== region));
  const all = [...measured, ...unmeasured].toSorted((a, b) => a.ms - b.ms);
  const limitMs = all[nearestKept - 1]?.ms ?? Infinity;
  const kept = all.filter(({ region }, index) =>
    index < nearestKept || distanceMs({ name: policy.name }, region) <= limitMs
  );
  const isOff = ({ region, ms }: RoundTrip): boolean => {
    const assumedMs = distanceMs(policy, region);
    return Math.min(ms, assumedMs) < clearlyBelow(Math.max(ms, assumedMs));
  };
  return stored.length === 0 && kept.length > 0 || kept.some(isOff) ? kept : null;
}

/**
 * The acceptors that follow from a configuration file depend on this function and on the places. If either changes for
 * a known region, a node refuses to start on its directory.
 */
function estimateMs(from: string, to: string): number | null {
  const [a, b] = [placeOf(from), placeOf(to)];
  if (a === null || b === null) return null;
  const [lonA, latA, lonB, latB] = [...a.at, ...b.at].map((degrees) => degrees * Math.PI / 180) as [
    number,
    number,
    number,
    number,
  ];
  const cosine = Math.sin(latA) * Math.sin(latB) + Math.cos(latA) * Math.cos(latB) * Math.cos(lonA - lonB);
  return 1 + Math.round(earthRadiusKm * Math.acos(Math.min(1, cosine)) / kmPerMs);
}
