/** Finds regions whose names differ only in case or punctuation. It warns, since a cluster may already run with them. */
import type { ClusterInput } from "./input.ts";

export function plainName(region: string): string {
  return region.toLowerCase().replace(/[\s._-]/g, "");
}

export function regionWarnings({ nodes, regions = [] }: ClusterInput): string[] {
  const declared = regions.map(({ name }) => name);
  const known = [...declared, ...nodes.flatMap(({ region }) => region ?? [])];
  return nodes.flatMap(({ name, region }) => {
    if (region === undefined || declared.includes(region)) return [];
    const meant = known.find((other) => plainName(other) === plainName(region));
    if (meant === region) return [];
    const [given, other] = [JSON.stringify(region), JSON.stringify(meant)];
    return `node "${name}" has region = ${given}, so it is not in region ${other}; if it belongs there, write region = ${other}`;
  });
}
