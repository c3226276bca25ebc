/**
 * Votes move only where no unknown host could concentrate them (docs/design/placement.md#hosts-and-zones). The document does
 * not tell a node without a host from one that has yet to announce it, so the store asks the nodes that this rule doubts.
 */
import type { NodeId } from "../../../core/ids.ts";
import { reasonOf } from "../../../core/reasons.ts";
import { allGroups, type GroupSpec } from "../../../core/topology.ts";
import type { ClusterDocument, ClusterNode } from "../document/document.ts";
import { type Domains, hasDomains } from "../document/domains.ts";
import { policyOf } from "../document/policy.ts";
import { survivalOf } from "../document/survival.ts";
import { type Facts, postpone } from "./rule.ts";

type Replies = Facts["hosts"];

export function checkHostsKnown(before: ClusterDocument, after: ClusterDocument, facts: Facts): void {
  const { hosts, actor, down } = facts;
  // A recovery continues with whatever has survived.
  const node = doubtedVoters(before, after, hosts).find(({ id }) => actor !== "recovery" || !hosts.has(id));
  if (node === undefined) return;
  // The removal of only one could be refused because of another.
  const voters = movedVotes(before, after).flatMap(({ group, old }) => [...group.acceptors, ...old]);
  const silent = after.nodes.filter((one) =>
    voters.includes(one.id) && isUnknown(after, one, hosts) && (hosts.has(one.id) || down.includes(one.id))
  );
  postpone({
    kind: "absent-acceptor",
    subject: node.name,
    text:
      `${node.name} does not respond and has announced no host, so one host or zone could get a quorum. ` +
      "Start it, or remove it if it is lost",
    next: `carillon nodes remove ${silent.map(({ name }) => name).join()}`,
  });
}

/** Lets a controller continue with its other groups after this rule's refusal. */
export function nullIfHostUnknown(error: unknown): null {
  if (reasonOf(error)?.kind !== "absent-acceptor") throw error;
  return null;
}

/** The voters on whose unknown hosts it depends whether a group survives a host or zone after the change. */
export function doubtedVoters(
  before: ClusterDocument,
  after: ClusterDocument,
  replies: Replies,
): ClusterNode[] {
  return movedVotes(before, after).flatMap(({ group: { acceptors, q1, q2 } }) => {
    const safetyWith = (nodes: readonly ClusterNode[]): string => {
      const { hosts, zones, quorumHost } = survivalOf({ nodes }, { acceptors, q1, q2 });
      return [hosts > 0, zones > 0, quorumHost === undefined].join();
    };
    const voters = after.nodes.filter(({ id }) => acceptors.includes(id));
    const unknown = voters.filter((node) => isUnknown(after, node, replies));
    // At worst, those of a region are all on the host of one voter.
    return voters.flatMap(({ region, name, host = name }) => {
      const near = unknown.filter((node) => node.region === region);
      if (near.length === 0) return [];
      const crowded = after.nodes.map((node) => near.includes(node) ? { ...node, host } : node);
      return safetyWith(crowded) === safetyWith(after.nodes) ? [] : near;
    });
  });
}

/** Adds the hosts and zones that nodes have yet to announce. Returns the same document if there are none. */
export function withReplies(document: ClusterDocument, replies: Replies): ClusterDocument {
  const replyOf = ({ id }: ClusterNode): Domains => replies.get(id) ?? {};
  const isNew = (node: ClusterNode): boolean => !hasDomains(node) && hasDomains(replyOf(node));
  if (!document.nodes.some(isNew)) return document;
  return {
    ...document,
    nodes: document.nodes.map((node) => isNew(node) ? { ...node, ...replyOf(node) } : node),
  };
}

/** The groups that the cluster places, if they get other voters. A group that is founded again keeps its name. */
function movedVotes(
  before: ClusterDocument,
  after: ClusterDocument,
): { readonly group: GroupSpec; readonly old: readonly NodeId[] }[] {
  const olds = new Map(allGroups(before).map(({ name, acceptors }) => [name, acceptors]));
  return allGroups(after).flatMap((group) => {
    const old = olds.get(group.name) ?? [];
    if (old.length === group.acceptors.length && old.every((id) => group.acceptors.includes(id))) return [];
    return group === after.meta || policyOf(after, group.id) !== undefined ? { group, old } : [];
  });
}

function isUnknown({ nodes }: ClusterDocument, node: ClusterNode, replies: Replies): boolean {
  if (hasDomains(node) || replies.get(node.id)) return false;
  if (!replies.has(node.id)) return true;
  // A cluster or region that names no hosts must not wait for a node that is down.
  const near = nodes.filter(({ region }) => region === node.region);
  return (near.some(({ id }) => replies.get(id)) ? near : nodes).some(hasDomains);
}
