/**
 * The part of the cluster whose nodes and streams the page reads. Reading everything from everywhere would make all nodes of
 * a large cluster contact each other, so the user chooses a few regions.
 */
import type { ClusterStatus } from "../../../services/api.ts";
import { Cell } from "./cell.ts";

export type Group = ClusterStatus["groups"][number];
export type Node = ClusterStatus["nodes"][number];

export interface Region {
  readonly name: string;
  readonly nodes: readonly Node[];
  /** Groups whose coordinator is in this region. */
  readonly coordinates: readonly string[];
}

export interface Scope {
  readonly regions: readonly Region[];
  readonly nodes: readonly Node[];
  /** The groups that have an acceptor among these nodes. */
  readonly groups: readonly Group[];
}

/** A cluster with no more regions is shown whole. */
export const regionsShownMax = 5;
const regionsShownFirst = 3;

/** The regions that the user has chosen, the latest last. */
export const chosenRegions: Cell<readonly string[]> = new Cell<readonly string[]>([]);

/** The regions in the order in which the cluster lists their nodes. */
export function regionsOf({ nodes, groups }: ClusterStatus): Region[] {
  const names = [...new Set(nodes.map(({ region }) => region))];
  return names.map((name) => {
    const own = nodes.filter(({ region }) => region === name);
    const coordinates = groups.filter((group) => own.some((node) => node.name === group.coordinator));
    return { name, nodes: own, coordinates: coordinates.map((group) => group.name) };
  });
}

/** Until the user chooses, the region of the node that served the page and the next ones. */
export function scopeOf(status: ClusterStatus, chosen: readonly string[]): Scope {
  const all = regionsOf(status);
  let regions = all.length <= regionsShownMax ? all : all.filter(({ name }) => chosen.includes(name));
  if (regions.length === 0) {
    const own = all.findIndex(({ nodes }) => nodes.some(({ name }) => name === status.node));
    regions = all.filter((_, index) => (index - own + all.length) % all.length < regionsShownFirst);
  }
  const nodes = regions.flatMap((region) => region.nodes);
  const groups = status.groups.filter(({ acceptors }) => nodes.some(({ name }) => acceptors.includes(name)));
  return { regions, nodes, groups };
}
