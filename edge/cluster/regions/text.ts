/** Describes a region, or global data, in a few words. Shared by the CLI and the console. */
import type { KeyRange } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";
import type { GlobalConfig, RegionConfig, SurvivalReport } from "../document/config_view.ts";
import { prefixOf, prefixRange } from "../document/prefixes.ts";
import { isAbridged, type Owner } from "../document/range_lists.ts";
import { count } from "../../util/units.ts";

const rangesShown = 3;

type Placed = RegionConfig | GlobalConfig;

export function writeText(placed: Placed): string | null {
  const { write } = placed;
  if (write === null) return null;
  if (write.region === ("home" in placed ? placed.home : placed.name)) return "a local round trip";
  const trip = write.roundTripMs === null ? "a round trip" : `${write.roundTripMs} ms`;
  return `${trip} ${"home" in placed ? `from ${placed.home} ` : ""}to ${write.region}`;
}

/** The cost of a linearizable read. Without a lease, it asks a quorum as a write does. */
export function readText(placed: Placed, regions: number): string | null {
  const { localIn } = placed;
  if (localIn === undefined) return writeText(placed);
  return `no round trip in ${localIn.length === regions && regions > 1 ? "any region" : localIn.join(" ")}`;
}

/** With all nodes up. Scripts read this text, so it names a host only where it would otherwise mislead. */
export function survivesText({ survives, survival }: Placed): string | null {
  if (survives === null) return null;
  const { nodes, region } = survives;
  return survivalText({ nodes, regions: region ? 1 : 0, ...survival?.quorumHost && { hosts: 0 } });
}

/** The result of a dry run has only what is survived with all nodes up. */
export function survivesNowText(placed: Placed): string | null {
  return placed.survival === undefined ? survivesText(placed) : survivalText(placed.survival);
}

/** Such as "1 zone, 1 host or 2 nodes", or "1 node, but no host". */
export function survivalText({ nodes, hosts, zones, regions }: SurvivalReport): string {
  if (nodes < 1) return nodes < 0 ? "no quorum" : "no failure";
  const wider = [
    ...regions > 0 ? [regions === 1 ? "any region" : count(regions, "region")] : [],
    ...zones ? [count(zones, "zone")] : [],
    ...hosts ? [count(hosts, "host")] : [],
  ].join(", ");
  const limit = hosts === 0 ? ", but no host" : zones === 0 ? ", but no zone" : "";
  return `${wider && `${wider} or `}${count(nodes, "node")}${limit}`;
}

export function storedText({ storedIn }: Placed, regions: number): string | null {
  return storedIn.length === regions && regions > 3 ? "all regions" : storedIn.join(" ") || null;
}

/** Prefixes first. The ranges between the prefixes of other regions would fill the line, and `keys ls` lists them. */
export function keysText(keys: readonly KeyRange[], count: number = keys.length): string | null {
  const prefixes = keys.flatMap((range) => prefixOf(range) ?? []);
  if (prefixes.includes("")) return "all keys";
  const shown = prefixes.slice(0, rangesShown).map((prefix) => `${prefix}*`).join(" ");
  const rest = count - Math.min(prefixes.length, rangesShown);
  if (rest === 0) return shown || null;
  const ranges = rest === 1 ? "key range" : "key ranges";
  return shown === "" ? `${rest} ${ranges}` : `${shown} and ${rest} more ${ranges}`;
}

/**
 * The first region owns all keys that were given to no other, so its own prefix is no range of its own. `region`: the one
 * that `keys` belong to, if any.
 */
export function ownedText(
  { groups }: { readonly groups: readonly Owner[] },
  { keys, rangeCount }: Owner,
  region?: string,
): string | null {
  if (isAbridged({ groups })) return keysText(keys, rangeCount);
  const all = groups.flatMap((group) => group.keys);
  const starts = new Set(all.map(({ from }) => from));
  const isAllOwned = all.every(({ to }) => to === null || starts.has(to));
  const hasBothEnds = keys.some(({ from }) => from === "") && keys.some(({ to }) => to === null);
  if (!isAllOwned || !hasBothEnds || keys.length === 1) return keysText(keys);
  const { from, to } = prefixRange(`${region}/`);
  const hasPrefix = region !== undefined &&
    keys.some((range) =>
      textBinary(range.from) <= textBinary(from) &&
      (range.to === null || textBinary(to!) <= textBinary(range.to))
    );
  return hasPrefix ? `${from}* and everything else` : "everything else";
}
