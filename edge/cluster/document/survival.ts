/**
 * How many further failures a group survives, by node, host, zone and region (docs/design/placement.md). The rules, the
 * planners and all reports use this one computation.
 */
import type { Quorums } from "../../../core/epoch.ts";
import type { NodeId } from "../../../core/ids.ts";
import { type Domains, located } from "./domains.ts";

export const failureKinds = ["nodes", "hosts", "zones", "regions"] as const;
export type FailureKind = typeof failureKinds[number];

/** The further failures of each kind after which a quorum and a replica are left, in the worst case. -1: there are none now. */
export interface Survival extends Readonly<Record<FailureKind, number>> {
  /** The host, and the named zone, whose votes alone can acknowledge a write. Votes that are unavailable count too. */
  readonly quorumHost?: string;
  readonly quorumZone?: string;
}

export interface Site extends Domains {
  readonly id: NodeId;
  readonly name: string;
  readonly region: string;
}

/** A document, a topology or a `ClusterConfig`. */
export interface Sites {
  readonly nodes: readonly Site[];
}

/** Without `learners`, only the votes count. */
export interface Members extends Quorums {
  readonly learners?: readonly NodeId[];
}

/** A node without a host is alone on one, and a host without a zone is alone in one. */
export function survivalOf(cluster: Sites, group: Members, unavailable: readonly NodeId[] = []): Survival {
  const { acceptors, learners = [], q1, q2 } = group;
  const survived = (kind: FailureKind): number => {
    const live = (ids: readonly NodeId[]): Site[][] =>
      failingTogether(cluster, kind, ids.filter((id) => !unavailable.includes(id)));
    const voters = live(acceptors);
    let [spare, failures] = [voters.flat().length - Math.max(q1, q2), -1];
    while (spare >= 0 && failures + 1 < voters.length) spare -= voters[++failures]!.length;
    return learners.length === 0 ? failures : Math.min(failures, live(learners).length - 1);
  };
  const [host, zone] = (["hosts", "zones"] as const).map((kind) =>
    failingTogether(cluster, kind, acceptors).find(({ length }) => length >= q2)?.[0]
  );
  return {
    nodes: survived("nodes"),
    hosts: survived("hosts"),
    zones: survived("zones"),
    regions: survived("regions"),
    ...host !== undefined && { quorumHost: host.host ?? host.name },
    ...zone?.zone !== undefined && { quorumZone: zone.zone },
  };
}

/** Divides the nodes into the sets that one failure of this kind stops, the largest first. */
export function failingTogether({ nodes }: Sites, kind: FailureKind, ids: readonly NodeId[]): Site[][] {
  const index = indexOf(nodes);
  const sets = Map.groupBy(ids.flatMap((id) => index.get(id) ?? []), (entry) => entry[kind]);
  return [...sets.values()].map((set) => set.map(({ site }) => site)).sort((a, b) => b.length - a.length);
}

type Index = ReadonlyMap<NodeId, Record<FailureKind, string> & { readonly site: Site }>;

/** A status asks for every group, and must not locate all nodes for each. */
const indexes = new WeakMap<readonly Site[], Index>();

function indexOf(nodes: readonly Site[]): Index {
  let index = indexes.get(nodes);
  if (index !== undefined) return index;
  const unique = located(nodes);
  const zones = new Map(
    nodes.flatMap(({ zone }, at) => zone === undefined ? [] : [[unique[at]!.host, zone]]),
  );
  index = new Map(unique.map(({ id, host, zone, region }, at) => {
    const site = { ...nodes[at]!, ...zones.has(host) && { zone: zones.get(host)! } };
    return [id, { site, nodes: `${id}`, hosts: host, zones: zone, regions: region }];
  }));
  indexes.set(nodes, index);
  return index;
}
