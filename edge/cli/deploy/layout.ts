/** The nodes and regions that the flags ask for. */
import type { GlobalInput, RegionInput } from "../../cluster/regions/input.ts";
import { defaultPolicy, nodesPerShard, regionsToSurvive } from "../../cluster/document/policy.ts";
import type { Call } from "../command.ts";
import { globalPrefix, policyIn, shardsIn } from "../policy.ts";
import { type Machine, nodesOn, perMachineMax } from "./machines.ts";
import type { DeployNode, Platform } from "./platform.ts";

export interface Layout {
  readonly nodes: readonly (Machine & Partial<DeployNode>)[];
  /** Empty for one group of all nodes. */
  readonly regions: readonly RegionInput[];
  readonly global?: GlobalInput;
}

/** Each gives every region a group. Without them, the flags describe one group. */
export const placementFlags: readonly string[] = [
  "nodes-per-region",
  "nodes-per-machine",
  "shards",
  "survive",
  "replicas",
  "local-reads",
  "global",
];

/** The fewest that survive the loss of one. */
export const usualPerRegion = 3;
const perRegionMax = 48;

export function newLayout(call: Call, platform: Platform): Layout {
  return withShards(call, platform, machinesOf(call, platform), true);
}

/** The layout with one node on each machine. */
function machinesOf(call: Call, { usual }: Platform): Layout {
  const given = listOf(call, "nodes");
  const unnamed = call.text("nodes-per-machine") === undefined ? [] : ["local"];
  const regions = listOf(call, "regions") ?? (given === undefined ? usual.regions : undefined) ?? unnamed;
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
export function addedLayout(call: Call, platform: Platform, region: string, isSharded: boolean): Layout {
  if (call.text("global") !== undefined) {
    call.fail(
      "global data reaches a new region automatically; to add a prefix, run: carillon global add PREFIX",
    );
  }
  const count = perRegion(call) ?? listOf(call, "nodes")?.length ?? usualPerRegion;
  return withShards(call, platform, evenLayout(call, [region], count), isSharded);
}

/** `isSharded`: whether regions have shards if no flag decides it. */
function withShards(call: Call, platform: Platform, layout: Layout, isSharded: boolean): Layout {
  const count = call.number("nodes-per-machine", { min: 1, max: perMachineMax }) ?? 1;
  const shards = shardsIn(call) ?? (isSharded || count > 1 ? "auto" : "off");
  const regions = layout.regions.map((region) => ({ ...region, ...shards !== "off" && { shards } }));
  if (count === 1) return { ...layout, regions };
  if (platform.insteadOfPerMachine !== undefined) {
    call.fail(`--nodes-per-machine is only for systemd: ${platform.insteadOfPerMachine}`);
  }
  if (shards === "off") {
    call.fail("--nodes-per-machine needs shards, or all nodes of a machine would do the same work");
  }
  const small = regions.find(({ name }) =>
    layout.nodes.filter(({ region }) => region === name).length < nodesPerShard
  );
  if (small !== undefined) {
    call.fail(
      `--nodes-per-machine needs ${nodesPerShard} machines in ${small.name}, one for each replica of a shard; ` +
        "name them with --nodes, or count them with --nodes-per-region",
    );
  }
  return { ...layout, regions, nodes: nodesOn(layout.nodes, count) };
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
