/**
 * The nodes that an operator means: names of nodes, hosts or zones, separated by commas. A node's name takes precedence,
 * so `node:NAME`, `host:NAME` and `zone:NAME` say which is meant, and `host:REGION:NAME` in which region.
 */
import type { ClusterDocument, ClusterNode } from "./document.ts";
import { located } from "./domains.ts";
import { nodeNamed, quote, refuse } from "./refusals.ts";

type Named = Pick<ClusterNode, "name" | "region" | "host" | "zone">;

/** Throws for a name that matches nothing. */
export function selectedNodes(document: ClusterDocument, names: string): readonly ClusterNode[] {
  const all = names.split(",").flatMap((name) => {
    const nodes = nodesCalled(document.nodes, name);
    return nodes.length > 0 ? nodes : nodeNamed(document, name);
  });
  return [...new Set(all)];
}

/** For a question, a name that a node shares with its host means the host. A yes for one node would be taken for the machine. */
export function preferringHosts({ nodes }: ClusterDocument, names: string): string {
  return names.split(",").map((name) => {
    const node = nodes.find((one) => one.name === name && (one.host ?? name) === name);
    return node === undefined ? name : `host:${node.region}:${name}`;
  }).join();
}

/** Ignores unknown names. The repetition of a node's removal must not remove a host that has the same name. */
export function nodesToRemove(
  { nodes, departures = [] }: ClusterDocument,
  names: string,
): readonly ClusterNode[] {
  const all = names.split(",").flatMap((name) =>
    nodesCalled(nodes, name, departures.some((one) => one.name === name) ? [] : ["host"])
  );
  return [...new Set(all)].filter(({ isLeaving }) => !isLeaving);
}

/** For one name. Throws if it matches in several regions. */
export function nodesCalled<Node extends Named>(
  nodes: readonly Node[],
  name: string,
  domains: readonly ("host" | "zone")[] = ["host", "zone"],
): readonly Node[] {
  const node = nodes.find((one) => [one.name, `node:${one.name}`].includes(name));
  if (node !== undefined) return [node];
  const places = located(nodes);
  for (const domain of domains) {
    const ownOf = (one: Node): string | undefined => domain === "host" ? one.host ?? one.name : one.zone;
    const fullName = (one: Node): string => `${domain}:${one.region}:${ownOf(one)}`;
    const matches = nodes.filter((one) =>
      ownOf(one) !== undefined && [ownOf(one), `${domain}:${ownOf(one)}`, fullName(one)].includes(name)
    );
    const regions = new Set(matches.map(fullName));
    if (regions.size > 1) {
      refuse(
        `several regions have the ${domain} ${quote(name)}; name ${[...regions].join(" or ")}`,
        "nodes ls",
      );
    }
    // A node without a zone is in that of its host.
    const found = new Set(matches.map((one) => places[nodes.indexOf(one)]![domain]));
    if (found.size > 0) return nodes.filter((_, at) => found.has(places[at]![domain]));
  }
  return [];
}
