/** Hosts and zones: the nodes of a region that fail together. */
import type { ClusterNode } from "./document.ts";

export interface Domains {
  /** Without one, the node is alone on its host, and the host is alone in its zone. */
  readonly host?: string;
  readonly zone?: string;
}

/** A node's own settings take precedence over its entry in the list of nodes. */
export function domainsOf(
  own: { readonly [Domain in keyof Domains]?: string | null | undefined },
  listed: Domains | undefined,
): Domains {
  const [zone, host] = [own.zone ?? listed?.zone, own.host ?? listed?.host];
  return { ...zone !== undefined && { zone }, ...host !== undefined && { host } };
}

export function hasDomains({ host, zone }: Domains): boolean {
  return host !== undefined || zone !== undefined;
}

type Located = Pick<ClusterNode, "name" | "region" | "host" | "zone">;

/** Gives every node a host and a zone that are unique in the cluster. A host is in one zone, even if its nodes disagree. */
export function located<Node extends Located>(nodes: readonly Node[]): (Node & Required<Domains>)[] {
  const hostOf = ({ region, name, host = name }: Node): string => `${region} host ${host}`;
  const zones = new Map<string, string>();
  for (const node of nodes) {
    if (node.zone !== undefined) zones.set(hostOf(node), `${node.region} zone ${node.zone}`);
  }
  return nodes.map((node) => ({
    ...node,
    host: hostOf(node),
    zone: zones.get(hostOf(node)) ?? hostOf(node),
  }));
}

/** The number of distinct hosts or zones. */
export function countOf(domain: keyof Domains, nodes: readonly Domains[]): number {
  return new Set(nodes.map((node) => node[domain] ?? node.host ?? node)).size;
}

/** What a node costs, most important first, given how many of the chosen ones share its host and its zone. */
export type Costs<Node> = (node: Node, onHost: number, inZone: number) => readonly number[];

/**
 * Adds the cheapest node to `given` until there are `count`; of equal ones, the first. Since hosts nest in zones, no
 * other set of that size is cheaper, so choosing again changes nothing.
 */
export function chooseApart<Node extends Domains>(
  nodes: readonly Node[],
  count: number,
  costs: Costs<Node>,
  given: readonly Node[] = [],
): readonly Node[] {
  const chosen = [...given];
  const sharing = (domain: keyof Domains, node: Node): number =>
    node[domain] === undefined ? 0 : chosen.filter((other) => other[domain] === node[domain]).length;
  while (chosen.length < count) {
    const left = nodes.filter((node) => !chosen.includes(node))
      .map((node) => ({ node, costs: costs(node, sharing("host", node), sharing("zone", node)) }));
    if (left.length === 0) break;
    chosen.push(left.reduce((a, b) => compareCosts(b.costs, a.costs) < 0 ? b : a).node);
  }
  return chosen;
}

/** The first difference decides. */
export function compareCosts(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((cost, index) => cost !== b[index]);
  return at === -1 ? 0 : a[at]! - b[at]!;
}
