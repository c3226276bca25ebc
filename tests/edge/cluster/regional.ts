/** Stored configurations of clusters with several regions. */
import { announce, invite } from "../../../edge/cluster/changes/membership.ts";
import { type ClusterDocument, initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { addGroup } from "../../../edge/cluster/changes/keys.ts";
import { learnersOf, markReady } from "../../../edge/cluster/changes/learners.ts";
import { namesOf } from "../../../edge/cluster/document/refusals.ts";
import { type RegionPolicy, shardsOf } from "../../../edge/cluster/document/policy.ts";
import { rolesOfNewShard } from "../../../edge/cluster/changes/regions/roles.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";

/** The number of nodes by region. */
type Counts = Readonly<Record<string, number>>;

/** `fra-1`, `fra-2`, … */
export function nodesIn(counts: Counts): { name: string; region: string }[] {
  return Object.entries(counts).flatMap(([region, count]) =>
    Array.from({ length: count }, (_, index) => ({ name: `${region}-${index + 1}`, region }))
  );
}

export function founded(counts: Counts, input: Omit<ClusterInput, "nodes"> = {}): ClusterDocument {
  return initialDocument(withMeta(parseCluster({ nodes: nodesIn(counts), ...input })), {});
}

/** `a1` is in `fra`, on host `a`. `iad-b2@x` is in `iad`, on host `b`, in zone `x`. */
export function nodeCalled(text: string) {
  const [, name, region = "fra", host, zone] = /^((?:(\w+)-)?([a-z])\d+)(?:@(\w+))?$/.exec(text)!;
  return { name: name!, region, domains: { host: host!, ...zone && { zone } } };
}

export function joined(document: ClusterDocument, text: string): ClusterDocument {
  const { name, region, domains } = nodeCalled(text);
  const invited = invite({ name, region, listing: "cj1_x" })(document);
  return announce(document.nextNode, { keys: ["ck1_x"], domains })(invited);
}

/** Changes the first region's policy, and no roles. */
export function withFields(document: ClusterDocument, fields: Partial<RegionPolicy>): ClusterDocument {
  const [first, ...others] = document.regions!;
  return { ...document, regions: [{ ...first!, ...fields }, ...others] };
}

/** Adds a shard to the first region; null if it has no nodes for one. */
export function withShard(document: ClusterDocument, down: readonly number[] = []): ClusterDocument | null {
  const policy = document.regions![0]!;
  const planned = rolesOfNewShard(document, policy, down);
  if (planned === null) return null;
  const grown = addGroup(`${policy.name}.${shardsOf(policy).length + 1}`, {
    acceptors: namesOf(document, planned.roles.acceptors),
    learners: namesOf(document, planned.roles.learners),
  }, new Map(document.nodes.map(({ id }) => [id, 1])))(planned.document);
  return withFields(grown, { moreGroups: [...policy.moreGroups ?? [], grown.groups.at(-1)!.id] });
}

/** All new replicas have caught up. */
export function copied(document: ClusterDocument): ClusterDocument {
  return document.groups.flatMap((group) => learnersOf(group).map((node) => markReady(group.id, node)))
    .reduce((next, change) => change(next), document);
}
