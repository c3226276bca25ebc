/** No automatic change may let the failure of one host stop a group. The hosts are the plan's, whatever the nodes have announced. */
import type { NodeId } from "../../../core/ids.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { Violation } from "../../sim/oracle/violation.ts";
import type { Sharding } from "../features/shards.ts";
import { isInvited } from "./refusals.ts";
import type { Snapshot } from "./shards.ts";

type Domains = Sharding["domains"];

/** `failed`: the nodes that had been silent or full by then. They excuse nothing, but tell one defect from another. */
export function checkHosts(
  domains: Domains,
  before: Snapshot,
  after: Snapshot,
  failed: ReadonlySet<NodeId>,
): void {
  const placed = after.regions!.flatMap(({ group, moreGroups = [] }) => [group, ...moreGroups]);
  const shards = after.regions!.flatMap(({ moreGroups = [] }) => moreGroups);
  for (const group of [...after.groups.filter(({ id }) => placed.includes(id)), after.meta]) {
    const old = [...before.groups, before.meta].find(({ id }) => id === group.id);
    const host = decisiveHost(domains, group);
    const wasSafe = old === undefined ? shards.includes(group.id) : decisiveHost(domains, old) === undefined;
    if (host === undefined || !wasSafe) continue;
    // An operator is warned, which needs the stored hosts to show the quorum.
    const isShown =
      decisiveHost(Object.fromEntries(after.nodes.map((node) => [node.id, node])), group) !== undefined;
    if (isShown && orderedPartOf(before) !== orderedPartOf(after) && excused("ordered-placement")) continue;
    const text = circumstances(domains, after, group, old, failed);
    throw new Violation(
      "hosts",
      `an automatic change lets host ${host} stop ${group.name}: version ${after.version} moves its votes from ` +
        `[${old?.acceptors ?? ""}] to [${group.acceptors}], ${text}`,
    );
  }
}

/** A host without which the group has no quorum. */
export function decisiveHost(domains: Domains, group: GroupSpec): string | undefined {
  return group.acceptors.map((node) => hostOf(domains, node)).find((host) =>
    votesOn(domains, group, host) > spareVotes(group)
  );
}

export function spareVotes({ acceptors, q1, q2 }: GroupSpec): number {
  return acceptors.length - Math.max(q1, q2);
}

function circumstances(
  domains: Domains,
  { nodes }: Snapshot,
  group: GroupSpec,
  old: GroupSpec | undefined,
  failed: ReadonlySet<NodeId>,
): string {
  const unknown = nodes.find(({ id, host }) =>
    host === undefined && group.acceptors.includes(id) && domains[id]?.host === decisiveHost(domains, group)
  );
  if (unknown !== undefined) {
    const hasNoHosts = nodes.every(({ host }) => host === undefined);
    return `before ${unknown.name} has announced its host${hasNoHosts ? ", while no host is stored" : ""}`;
  }
  const others = nodes.filter((node) =>
    node.id in domains && !group.acceptors.includes(node.id) && !failed.has(node.id) &&
    !node.isDrained && !node.isLeaving && !isInvited(node) &&
    votesOn(domains, group, hostOf(domains, node.id)) < spareVotes(group)
  );
  const hasFailed = old?.acceptors.some((node) => failed.has(node) && !group.acceptors.includes(node));
  const why = hasFailed ? "to replace a failed voter" : "although no voter has failed";
  return `${why}, with ${others.length} healthy candidates on other hosts`;
}

/** What only an operator changes. */
function orderedPartOf({ nodes, regions = [], lostGroups }: Snapshot): string {
  return JSON.stringify([
    nodes.filter(({ isLeaving }) => !isLeaving).map(({ id, isDrained }) => [id, isDrained]),
    regions.map((one) => [one.name, one.survive, one.replicas, one.localReads, one.shards]),
    lostGroups?.length,
  ]);
}

function votesOn(domains: Domains, { acceptors }: GroupSpec, host: string): number {
  return acceptors.filter((node) => hostOf(domains, node) === host).length;
}

function hostOf(domains: Domains, node: NodeId): string {
  return domains[node]?.host ?? `n${node}`;
}
