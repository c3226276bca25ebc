/** Describes a region in a few words. Shared by the CLI and the console. */
import type { KeyRange } from "../../../core/topology.ts";
import type { RegionConfig } from "../config_view.ts";
import { prefixOf } from "../prefixes.ts";

const rangesShown = 3;

export function writeText({ name, write }: RegionConfig): string | null {
  if (write === null) return null;
  if (write.region === name) return "a local round trip";
  return write.roundTripMs === null
    ? `a round trip to ${write.region}`
    : `${write.roundTripMs} ms to ${write.region}`;
}

export function survivesText({ survives }: RegionConfig): string | null {
  if (survives === null) return null;
  const nodes = `${survives.nodes} ${survives.nodes === 1 ? "node" : "nodes"}`;
  return survives.region ? `any region or ${nodes}` : survives.nodes === 0 ? "no failure" : nodes;
}

export function storedText({ storedIn }: RegionConfig, regions: number): string | null {
  return storedIn.length === regions && regions > 3 ? "all regions" : storedIn.join(" ") || null;
}

/** Prefixes first. The ranges between the prefixes of other regions would fill the line, and `keys ls` lists them. */
export function keysText(keys: readonly KeyRange[]): string | null {
  const prefixes = keys.flatMap((range) => prefixOf(range) ?? []);
  if (prefixes.includes("")) return "all keys";
  const shown = prefixes.slice(0, rangesShown).map((prefix) => `${prefix}*`).join(" ");
  const rest = keys.length - Math.min(prefixes.length, rangesShown);
  if (rest === 0) return shown || null;
  const ranges = rest === 1 ? "key range" : "key ranges";
  return shown === "" ? `${rest} ${ranges}` : `${shown} and ${rest} more ${ranges}`;
}
