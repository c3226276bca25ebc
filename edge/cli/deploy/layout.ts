/** The nodes and regions that the flags ask for. */
import type { GlobalInput, RegionInput } from "../../cluster/regions/input.ts";
import { defaultPolicy, regionsToSurvive } from "../../cluster/regions/policy.ts";
import type { Call } from "../command.ts";
import { globalPrefix, policyIn } from "../policy.ts";
import type { Platform } from "./platform.ts";

export interface Layout {
  readonly nodes: readonly { readonly name: string; readonly region?: string }[];
  /** Empty for one group of all nodes. */
  readonly regions: readonly RegionInput[];
  readonly global?: GlobalInput;
}

/** Each gives every region a group. Without them, the flags describe one group, as they do in earlier releases. */
export const placementFlags: readonly string[] = [
  "nodes-per-region",
  "survive",
  "replicas",
  "local-reads",
  "global",
];

/** The fewest that survive the loss of one. */
export const usualPerRegion = 3;
const perRegionMax = 9;

export function newLayout(call: Call, { usual }: Platform): Layout {
  const given = listOf(call, "nodes");
  const regions = listOf(call, "regions") ?? (given === undefined ? usual.regions : undefined) ?? [];
  const flag = placementFlags.find((name) => call.text(name) !== undefined);
  if (flag !== undefined && regions.length === 0) {
    call.fail(`--${flag} needs the regions, as in --regions fra,iad,sin`);
  }
  const count = perRegion(call);
  const global = globalIn(call, regions);
  if (count !== undefined) return { ...evenLayout(call, regions, count), ...global };
  const names = given ?? (regions.length > 1 ? namesFrom(regions) : usual.nodes);
  if (regions.length > 1 && regions.length !== names.length) {
    call.fail(
      `--regions must name one region, or one for each node in turn: there are ${names.length} nodes and ${regions.length} regions`,
    );
  }
  const nodes = names.map((name, index) => {
    const region = regions[index] ?? regions[0];
    return { name, ...(region === undefined ? {} : { region }) };
  });
  return { nodes, regions: flag === undefined ? [] : withPolicy(call, [...new Set(regions)]), ...global };
}

/** The layout of `--add-region`. */
export function addedLayout(call: Call, region: string): Layout {
  if (call.text("global") !== undefined) {
    call.fail(
      "global data reaches a new region automatically; to add a prefix, run: carillon global add PREFIX",
    );
  }
  return evenLayout(call, [region], perRegion(call) ?? listOf(call, "nodes")?.length ?? usualPerRegion);
}

function globalIn(call: Call, regions: readonly string[]): Pick<Layout, "global"> {
  const prefixes = listOf(call, "global")?.map((prefix) => globalPrefix(call, prefix));
  if (prefixes === undefined) return {};
  if (new Set(regions).size < regionsToSurvive) {
    call.fail(
      `--global needs ${regionsToSurvive} regions to survive the loss of one, as in --regions fra,iad,sin`,
    );
  }
  return { global: { prefixes } };
}

function perRegion(call: Call): number | undefined {
  return call.number("nodes-per-region", { min: 1, max: perRegionMax });
}

function evenLayout(call: Call, regions: readonly string[], count: number): Layout {
  const twice = regions.find((region, index) => regions.indexOf(region) < index);
  if (twice !== undefined) {
    call.fail(`--regions names ${twice} twice; with --nodes-per-region, name each region once`);
  }
  const homes = regions.flatMap((region) => Array<string>(count).fill(region));
  const names = listOf(call, "nodes") ?? namesFrom(homes);
  if (names.length !== homes.length) {
    call.fail(
      `--nodes must list ${homes.length} names, ${count} for each region in turn, and it has ${names.length}`,
    );
  }
  return {
    nodes: names.map((name, index) => ({ name, region: homes[index]! })),
    regions: withPolicy(call, regions),
  };
}

/** The defaults are spelled out, so that the file shows them. */
function withPolicy(call: Call, regions: readonly string[]): RegionInput[] {
  const given = policyIn(call);
  const { survive = defaultPolicy.survive, localReads } = given;
  const { replicas = localReads === "all" ? "all" : defaultPolicy.replicas } = given;
  if (localReads === "all" && replicas !== "all") call.fail("--local-reads all needs --replicas all");
  return regions.map((name) => ({ name, survive, replicas, ...localReads && { localReads } }));
}

/** `fra,fra,iad` → `fra-1`, `fra-2`, `iad-1`. */
function namesFrom(regions: readonly string[]): string[] {
  return regions.map((region, index) =>
    `${region}-${regions.slice(0, index + 1).filter((other) => other === region).length}`
  );
}

export function listOf(call: Call, flag: string): readonly string[] | undefined {
  const names = call.text(flag)?.split(",").map((name) => name.trim());
  if (names?.includes("")) call.fail(`--${flag} must be names separated by commas, not "${call.text(flag)}"`);
  return names;
}
