/** The lists of a configuration: nodes, groups, regions and, for experiments, simulated distances. */
import type { TopologyInput } from "../../core/topology.ts";
import type { ClusterInput, GlobalInput, RegionInput } from "../cluster/regions/input.ts";
import { expected, isValid, type ShardingInput } from "../cluster/regions/sharding.ts";
import {
  either,
  maybe,
  one,
  oneOrMore,
  problemOf,
  refined,
  reject,
  rule,
  type Schema,
  text,
  unchecked,
  wellFormed,
} from "../util/schema.ts";
import {
  address,
  anyNumber,
  asTable,
  choice,
  insteadOfValue,
  millis,
  name,
  names,
  read,
  refuse,
  type Table,
  table,
} from "./read.ts";
import { domain } from "./settings.ts";

export type NodeInput = ClusterInput["nodes"][number];
export type GroupInput = NonNullable<TopologyInput["groups"]>[number];

const linkAddress = refined(name, (text) => {
  const problem = problemOf(address, text);
  return problem === null ? text : reject(problem);
});

const httpUrl = refined(
  name,
  (url) =>
    URL.canParse(url) && /^https?:$/.test(new URL(url).protocol)
      ? url.replace(/\/+$/, "")
      : reject(`it must be a URL such as "http://fra-1:4100", not "${url}"`),
);

const keyRanges = oneOrMore(
  refined(table({ from: maybe(text), to: maybe(text) }), ({ to, ...range }) => to ? { ...range, to } : range),
);

/** `readKeys` validates them. */
const nodeKeys = maybe(unchecked("unknown"));

// An absent key stays absent: `parseTopology` sets the defaults.
const node: Schema<NodeInput> = refined(
  table({
    name,
    id: maybe(anyNumber),
    region: maybe(name),
    zone: maybe(domain),
    host: maybe(domain),
    link: maybe(linkAddress),
    http: maybe(httpUrl),
    key: nodeKeys,
    keys: nodeKeys,
    join: nodeKeys,
  }),
  ({ key: _key, keys: _keys, join: _join, ...rest }) => rest,
);

const group = table({
  name,
  id: maybe(anyNumber),
  acceptors: maybe(names),
  learners: maybe(names),
  proposers: maybe(names),
  ring: maybe(names),
  q1: maybe(anyNumber),
  q2: maybe(anyNumber),
  shape: maybe(choice("star", "ring")),
  leadMs: maybe(millis),
  spans: maybe(names),
  keys: maybe(keyRanges),
});

const owned = {
  // The empty prefix matches every key.
  prefixes: maybe(oneOrMore(rule(insteadOfValue('a string such as "eu/"'), wellFormed))),
  keys: maybe(keyRanges),
  group: maybe(name),
  id: maybe(anyNumber),
};

function sharding<Field extends keyof ShardingInput>(field: Field): Schema<NonNullable<RegionInput[Field]>> {
  return rule(insteadOfValue(expected[field]), unchecked(field), isValid[field]);
}

const region = table({
  name,
  survive: maybe(choice("node", "region")),
  replicas: maybe(
    rule(
      insteadOfValue('"home", "all" or a list of regions such as ["iad"]'),
      either(one("home", "all"), names),
    ),
  ),
  localReads: maybe(choice("none", "home", "all")),
  shards: maybe(sharding("shards")),
  spares: maybe(sharding("spares")),
  together: maybe(sharding("together")),
  replaceAfter: maybe(sharding("replaceAfter")),
  balance: maybe(sharding("balance")),
  ...owned,
});

/** `[[nodes]]` with names inside, or `[nodes.NAME]`. */
export function readNodes(value: unknown): NodeInput[] {
  const nodes = named(value, "nodes").map(({ name, table, place }) => read(node, { ...table, name }, place));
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
  return named(value, "groups").map(({ name, table, place }) => read(group, { ...table, name }, place));
}

/** `[regions.NAME]`, or `[[regions]]` with names inside. */
export function readRegions(value: unknown): RegionInput[] {
  return named(value, "regions").map(({ name, table, place }): RegionInput => {
    const role = Object.keys(group.entries).find((key) =>
      !(key in region.entries) && table[key] !== undefined
    );
    if (role !== undefined) {
      refuse(
        `${place}: "${role}" is for [groups]; the roles of a region's group follow from survive and replicas`,
      );
    }
    return read(region, { ...table, name }, place);
  });
}

export function readGlobal(value: unknown): GlobalInput {
  return read(table(owned), asTable(value, "[global]"), "[global]");
}

/**
 * `{ "fra-iad" = 44 }`: one-way milliseconds by pair of regions, in either order; `x-x` is within a region.
 */
export function readDelays(value: unknown): ReadonlyMap<string, number> {
  const delays = new Map<string, number>();
  for (const [pair, ms] of Object.entries(asTable(value, "[dev] delays"))) {
    const place = `[dev] delays "${pair}"`;
    const delayMs = read(millis, ms, place);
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
      const own = read(name, table.name, `[[${section}]] ${index + 1}, name`);
      return { name: own, table, place: `[[${section}]] "${own}"` };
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
