/**
 * Which nodes of the simulator have which groups. Node N coordinates group N, and may fail. So may a follower. The other
 * nodes are witnesses, which never fail.
 */
import { parseTopology, type Topology, type TopologyInput } from "../../core/topology.ts";
import type { Prng } from "../sim/prng.ts";

type Group = NonNullable<TopologyInput["groups"]>[number];

export interface Layout {
  readonly topology: Topology;
  /** No node has all groups. */
  readonly isApart: boolean;
  /** A witness with a replica of the group. */
  witnessOf(group: number): number;
  /** The group's coordinator, a witness that has only that group, and last its follower, if any. */
  nodesIn(group: number): readonly number[];
}

/** One witness has all groups. */
export function layoutTogether(prng: Prng, groups: readonly number[]): Layout {
  const witness = groups.length + 1;
  const nodes = [...groups, witness];
  const sparse = prng.chance(0.4);
  const topology = parseTopology({
    nodes: nodes.map((id) => ({ name: nameOf(id) })),
    groups: groups.map((id) =>
      // Every node replicates the first group, which holds the log catalog.
      groupOf(
        id,
        groups,
        nodes.filter((node) => !sparse || id === 1 || [id, witness].includes(node) || prng.chance(0.5)),
      )
    ),
  });
  return { topology, isApart: false, witnessOf: () => witness, nodesIn: (group) => [group] };
}

/**
 * Each group has a witness of its own. The first witness has only the log catalog, which all nodes have.
 * `isPaced`: the regions have names, and each group has a follower, which may become its delegate.
 */
export function layoutApart(prng: Prng, groups: readonly number[], isPaced: boolean): Layout {
  const catalog = groups.length + 1;
  const witnessOf = (group: number): number => catalog + group;
  const followersOf = (group: number): number[] => isPaced ? [witnessOf(group) + groups.length] : [];
  const nodesIn = (group: number): number[] => [group, witnessOf(group), ...followersOf(group)];
  const nodes = [...groups, catalog, ...groups.map(witnessOf), ...groups.flatMap(followersOf)];
  const regionOf = (node: number): string => `r${groups.find((id) => nodesIn(id).includes(node)) ?? catalog}`;
  const share = prng.pick([0, 0, isPaced ? 0.2 : 0.5]);
  const learned = new Map(groups.map((node) => {
    const lacked = prng.pick(groups.filter((group) => group !== node));
    return [node, groups.filter((group) => group === node || group !== lacked && prng.chance(share))];
  }));
  const topology = parseTopology({
    nodes: nodes.map((id) => ({ name: nameOf(id), ...isPaced && { region: regionOf(id) } })),
    groups: [
      { name: "catalog", id: catalog, acceptors: [nameOf(catalog)], keys: [] },
      ...groups.map((id) => ({
        ...groupOf(
          id,
          groups,
          nodes.filter((node) => nodesIn(id).includes(node) || learned.get(node)?.includes(id)),
        ),
        acceptors: [id, ...followersOf(id)].map(nameOf),
      })),
    ],
  });
  return { topology, isApart: true, witnessOf, nodesIn };
}

function groupOf(id: number, groups: readonly number[], learners: readonly number[]): Group {
  return {
    name: `g${id}`,
    id,
    keys: [{ from: id === 1 ? "" : `${id}/`, ...id < groups.length && { to: `${id + 1}/` } }],
    acceptors: [nameOf(id)],
    learners: learners.map(nameOf),
  };
}

function nameOf(node: number): string {
  return `n${node}`;
}
