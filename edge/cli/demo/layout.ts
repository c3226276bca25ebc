/**
 * Plans the demo's cluster: its nodes, ports, groups and distances. Each region has a group of its own nodes, which owns
 * the keys `region/…`. With three regions or more, `global/…` survives the loss of any one, and is read locally in all.
 */
import { parseCluster } from "../../cluster/regions/input.ts";
import { defaultPrefix, globalGroup, regionsToSurvive } from "../../cluster/document/policy.ts";
import { section } from "../../config/toml_text.ts";
import { roundTripMs } from "./distances.ts";

export interface DemoNode {
  readonly name: string;
  readonly region: string;
  readonly httpPort: number;
  readonly linkPort: number;
}

export interface DemoGroup {
  readonly name: string;
  readonly acceptors: readonly string[];
  readonly keys: readonly { readonly from: string; readonly to: string | null }[];
}

export interface DemoLayout {
  readonly regions: readonly string[];
  readonly nodes: readonly DemoNode[];
  readonly groups: readonly DemoGroup[];
  readonly replicas: "home" | "all";
  /** One-way delays in milliseconds, by pair of regions: `fra-iad`. */
  readonly delays: ReadonlyMap<string, number>;
}

export interface DemoOptions {
  readonly regions: readonly string[];
  readonly nodesPerRegion: number;
  /** Default `all`. */
  readonly replicas?: DemoLayout["replicas"] | undefined;
  /** The HTTP ports of all nodes, then their link ports. */
  readonly ports: readonly number[];
  /** Round trips in milliseconds that replace the built-in ones, by `fra-iad` or, for all pairs, `all`. */
  readonly roundTrips: ReadonlyMap<string, number>;
}

/**
 * The nodes of a region have consecutive ports, and the next region starts ten ports later: 4100, 4101, …, 4110. A
 * link port is the node's HTTP port plus five.
 */
export function portsFrom(first: number, regions: number, nodesPerRegion: number): number[] {
  const each = (offset: number): number[] =>
    Array.from(
      { length: regions * nodesPerRegion },
      (_, index) => first + Math.floor(index / nodesPerRegion) * 10 + index % nodesPerRegion + offset,
    );
  return [...each(0), ...each(5)];
}

export function layOut(options: DemoOptions): DemoLayout {
  const { regions, nodesPerRegion, replicas = "all", ports, roundTrips } = options;
  const oneWay = (a: string, b: string): number =>
    (roundTrips.get(`${a}-${b}`) ?? roundTrips.get(`${b}-${a}`) ?? roundTrips.get("all") ??
      roundTripMs(a, b)) / 2;
  const nodes = regions.flatMap((region, regionIndex) =>
    Array.from({ length: nodesPerRegion }, (_, index): DemoNode => {
      const place = regionIndex * nodesPerRegion + index;
      return {
        name: `${region}-${index + 1}`,
        region,
        httpPort: ports[place]!,
        linkPort: ports[regions.length * nodesPerRegion + place]!,
      };
    })
  );
  const delays = new Map<string, number>();
  for (const [index, a] of regions.entries()) {
    for (const b of regions.slice(index + 1)) {
      if (oneWay(a, b) > 0) delays.set(`${a}-${b}`, oneWay(a, b));
    }
  }
  const { groups: placed } = parseCluster({
    nodes: nodes.map(({ name, region }) => ({ name, region })),
    ...hasGlobal({ regions }) && { global: {} },
    regions: regions.map((name, index) => ({ name, id: index + 1, replicas })),
  });
  const groups = placed.map(({ name, acceptors, keys }): DemoGroup => ({
    name,
    acceptors: acceptors.map((id) => nodes[id - 1]!.name),
    keys,
  }));
  return { regions, nodes, groups, replicas, delays };
}

export function hasGlobal({ regions }: Pick<DemoLayout, "regions">): boolean {
  return regions.length >= regionsToSurvive && !regions.includes(globalGroup);
}

/** The configuration file of one node. */
export function configText(
  layout: DemoLayout,
  node: DemoNode,
  options: { readonly data: string; readonly durability: string; readonly keys: ReadonlyMap<string, string> },
): string {
  const { nodes, regions, replicas, delays } = layout;
  const loopback = (port: number): string => `127.0.0.1:${port}`;
  return [
    "# Written by `carillon demo`.",
    ...section("[node]", { name: node.name, region: node.region, data: options.data }),
    ...section("[listen]", { http: loopback(node.httpPort), link: loopback(node.linkPort) }),
    ...section("[cluster]", { name: "demo" }),
    ...section("[durability]", { ack: options.durability }),
    ...nodes.flatMap(({ name, region, httpPort, linkPort }) =>
      section("[[nodes]]", {
        name,
        region,
        key: options.keys.get(name),
        link: loopback(linkPort),
        http: `http://${loopback(httpPort)}`,
      })
    ),
    ...regions.flatMap((region, index) => section(`[regions.${region}]`, { id: index + 1, replicas })),
    ...hasGlobal(layout) ? section("[global]", { prefixes: [defaultPrefix(globalGroup)] }) : [],
    ...section("[dev]", { delays: delays.size > 0 ? Object.fromEntries(delays) : undefined }),
    "",
  ].join("\n");
}
