/** The lists of a configuration: nodes, groups, regions and, for experiments, simulated distances. */
import type { TopologyInput } from "../../core/topology.ts";
import type { RegionInput } from "../cluster/regions/input.ts";
import type { Replicas, Survive } from "../cluster/regions/policy.ts";
import {
  asAddress,
  asChoice,
  asMillis,
  asNumber,
  asTable,
  asText,
  asTexts,
  onlyKeys,
  refuse,
  type Table,
} from "./read.ts";

export type NodeInput = TopologyInput["nodes"][number];
export type GroupInput = NonNullable<TopologyInput["groups"]>[number];

const nodeKeys = ["name", "id", "region", "link", "http", "key", "keys", "join"];
const regionKeys = ["name", "survive", "replicas", "prefixes", "keys", "group", "id"];
const groupKeys = [
  "name",
  "id",
  "acceptors",
  "learners",
  "proposers",
  "ring",
  "q1",
  "q2",
  "shape",
  "leadMs",
  "spans",
  "keys",
];

/** `[[nodes]]` with names inside, or `[nodes.NAME]`. */
export function readNodes(value: unknown): NodeInput[] {
  const nodes = named(value, "nodes").map(({ name, table, place }): NodeInput => {
    onlyKeys(table, nodeKeys, place);
    return {
      name,
      ...optional(table, "id", asNumber, place),
      ...optional(table, "region", asText, place),
      ...optional(table, "link", linkAddress, place),
      ...optional(table, "http", httpUrl, place),
    };
  });
  for (const key of ["link", "http"] as const) noneTwice(nodes, key);
  return nodes;
}

/**
 * Refuses an address that two nodes have. Usually a line was copied and not changed, and the node would look
 * for one peer at the address of another.
 */
function noneTwice(nodes: readonly NodeInput[], key: "link" | "http"): void {
  const owners = new Map<string, string>();
  for (const { name, [key]: address } of nodes) {
    if (address === undefined) continue;
    const owner = owners.get(address);
    if (owner !== undefined && owner !== name) {
      refuse(`[[nodes]]: "${owner}" and "${name}" have the same ${key}, ${address}`);
    }
    owners.set(address, name);
  }
}

/** `[groups.NAME]`, or `[[groups]]` with names inside. */
export function readGroups(value: unknown): GroupInput[] {
  return named(value, "groups").map(({ name, table, place }): GroupInput => {
    onlyKeys(table, groupKeys, place);
    return {
      name,
      ...optional(table, "id", asNumber, place),
      ...optional(table, "acceptors", asTexts, place),
      ...optional(table, "learners", asTexts, place),
      ...optional(table, "proposers", asTexts, place),
      ...optional(table, "ring", asTexts, place),
      ...optional(table, "q1", asNumber, place),
      ...optional(table, "q2", asNumber, place),
      ...optional(
        table,
        "shape",
        (shape, at) => asChoice(shape, ["star", "ring"], at) as "star" | "ring",
        place,
      ),
      ...optional(table, "leadMs", asMillis, place),
      ...optional(table, "spans", asTexts, place),
      ...optional(table, "keys", keyRanges, place),
    };
  });
}

/** `[regions.NAME]`, or `[[regions]]` with names inside. */
export function readRegions(value: unknown): RegionInput[] {
  return named(value, "regions").map(({ name, table, place }): RegionInput => {
    const role = groupKeys.find((key) => !regionKeys.includes(key) && table[key] !== undefined);
    if (role !== undefined) {
      refuse(
        `${place}: "${role}" is for [groups]; the roles of a region's group follow from survive and replicas`,
      );
    }
    onlyKeys(table, regionKeys, place);
    return {
      name,
      ...optional(
        table,
        "survive",
        (survive, at) => asChoice(survive, ["node", "region"], at) as Survive,
        place,
      ),
      ...optional(table, "replicas", replicas, place),
      ...optional(table, "prefixes", prefixes, place),
      ...optional(table, "keys", keyRanges, place),
      ...optional(table, "group", asText, place),
      ...optional(table, "id", asNumber, place),
    };
  });
}

function replicas(value: unknown, place: string): Replicas {
  if (value === "home" || value === "all") return value;
  if (Array.isArray(value)) return asTexts(value, place);
  refuse(
    `${place}: it must be "home", "all" or a list of regions such as ["iad"], not ${JSON.stringify(value)}`,
  );
}

/** The empty prefix matches every key. */
function prefixes(value: unknown, place: string): readonly string[] {
  const list: readonly unknown[] = Array.isArray(value) ? value : [value];
  if (list.every((prefix) => typeof prefix === "string")) return list;
  refuse(`${place}: it must be a list of strings such as ["eu/"], not ${JSON.stringify(value)}`);
}

/**
 * `{ "fra-iad" = 44 }`: one-way milliseconds by pair of regions, in either order; `x-x` is within a region.
 */
export function readDelays(value: unknown): ReadonlyMap<string, number> {
  const delays = new Map<string, number>();
  for (const [pair, ms] of Object.entries(asTable(value, "[dev] delays"))) {
    const place = `[dev] delays "${pair}"`;
    const delayMs = asMillis(ms, place);
    if (delayMs < 0 || delayMs > 10_000) {
      refuse(`${place}: it must be from 0 to 10000 milliseconds, not ${delayMs}`);
    }
    delays.set(pair, delayMs);
  }
  return delays;
}

/** The one-way delay between two regions; 0 if none is given. */
export function delayBetween(delays: ReadonlyMap<string, number>, a: string, b: string): number {
  return delays.get(`${a}-${b}`) ?? delays.get(`${b}-${a}`) ?? 0;
}

/** Every pair must name existing regions, or a typo would silently simulate nothing. */
export function checkDelays(delays: ReadonlyMap<string, number>, regions: readonly string[]): void {
  for (const pair of delays.keys()) {
    const known = regions.some((a) => regions.some((b) => pair === `${a}-${b}`));
    if (!known) {
      refuse(
        `[dev] delays "${pair}": it must be two regions joined by "-"; the regions are ${regions.join(", ")}`,
      );
    }
  }
}

/** The tables of a list with their names, and what to call them in an error message. */
export function named(value: unknown, section: string): { name: string; table: Table; place: string }[] {
  if (Array.isArray(value)) {
    return value.map((item, index) => {
      const table = asTable(item, `[[${section}]] ${index + 1}`);
      const name = asText(table.name, `[[${section}]] ${index + 1}, name`);
      return { name, table, place: `[[${section}]] "${name}"` };
    });
  }
  return Object.entries(asTable(value, `[${section}]`)).map(([name, item]) => {
    const table = asTable(item, `[${section}.${name}]`);
    if (table.name !== undefined && table.name !== name) {
      refuse(`[${section}.${name}]: its "name" key has a different value, ${JSON.stringify(table.name)}`);
    }
    return { name, table, place: `[${section}.${name}]` };
  });
}

function keyRanges(value: unknown, place: string): { from?: string; to?: string | null }[] {
  return (Array.isArray(value) ? value : [value]).map((item) => {
    const range = asTable(item, place);
    onlyKeys(range, ["from", "to"], place);
    for (const end of ["from", "to"]) {
      if (range[end] !== undefined && typeof range[end] !== "string") {
        refuse(`${place}: "${end}" must be a string`);
      }
    }
    return {
      ...(range.from === undefined ? {} : { from: range.from as string }),
      ...(range.to === undefined || range.to === "" ? {} : { to: range.to as string }),
    };
  });
}

function linkAddress(value: unknown, place: string): string {
  asAddress(value, place);
  return asText(value, place);
}

function httpUrl(value: unknown, place: string): string {
  const text = asText(value, place);
  if (!URL.canParse(text) || !/^https?:$/.test(new URL(text).protocol)) {
    refuse(`${place}: it must be a URL such as "http://fra-1:4100", not "${text}"`);
  }
  return text.replace(/\/+$/, "");
}

/** Returns an empty object when the key is absent: `parseTopology` sets the defaults. */
function optional<K extends string, T>(
  table: Table,
  key: K,
  read: (value: unknown, place: string) => T,
  place: string,
): { [P in K]?: T } {
  if (table[key] === undefined) return {};
  return { [key]: read(table[key], `${place}, ${key}`) } as { [P in K]?: T };
}
