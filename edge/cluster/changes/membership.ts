/**
 * Changes of membership and roles, as functions from one configuration document to the next. A change that would lose
 * data or a quorum throws, and names a remedy. A change that is already in effect returns the same document, so
 * commands are idempotent.
 */
import type { Quorums } from "../../../core/epoch.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { GroupSpec, Shape } from "../../../core/topology.ts";
import {
  type ClusterDocument,
  type ClusterNode,
  type Departure,
  withGroupReplaced,
} from "../document/document.ts";
import {
  checkLearnersMutable,
  learnersNamed,
  learnersOf,
  mergedBy,
  withLearners,
  withoutLearners,
  withoutNext,
  withSuccessor,
} from "./learners.ts";
import {
  canVote,
  checkCanVote,
  checkNotPlaced,
  freeName,
  groupNamed,
  isInvited,
  namesOf,
  nodeNamed,
  quote,
  quoted,
  refuse,
} from "../document/refusals.ts";
import { plainName } from "../regions/spelling.ts";
import { votersAfterChange } from "../document/placement.ts";
import { type Domains, hasDomains } from "../document/domains.ts";
import { nodesToRemove, selectedNodes } from "../document/selection.ts";
import { policyOf } from "../document/policy.ts";
import { groupsOfShards, placedAround } from "./regions/roles.ts";
import { quorumsOf, withVoters } from "../document/voters.ts";
import type { Change } from "../document/change.ts";
import { weakening } from "../document/weakening.ts";

const nameRule = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;
const departuresMax = 64;

export interface Invited {
  readonly name: string;
  readonly region?: string | undefined;
  readonly link?: string | undefined;
  readonly http?: string | undefined;
  /** `cj1_…` */
  readonly listing: string;
}

/**
 * Adds a node that has yet to join. It replicates the groups that all other nodes replicate, except those of regions,
 * whose policies apply once it has joined. A repeated invitation keeps the earlier region and addresses unless they are given.
 */
export function invite({ name, listing, ...given }: Invited): Change {
  return (document) => {
    const { nodes } = document;
    if (!nameRule.test(name)) {
      refuse(
        `a node's name must consist of letters, digits, "_", "." and "-", not ${quote(name)}`,
        `nodes invite ${freeName(nodes)}`,
      );
    }
    const known = nodes.find((node) => node.name === name);
    if (known?.isLeaving) {
      refuse(`${name} is leaving the cluster`, `nodes invite ${freeName(nodes)}`, {
        kind: "being-removed",
        subject: name,
      });
    }
    if (known !== undefined && !isInvited(known)) {
      refuse(`node ${quote(name)} already exists`, `nodes invite ${freeName(nodes)}`, {
        kind: "already-exists",
        subject: name,
      });
    }
    const region = given.region ?? known?.region ?? "local";
    const twin = nodes.find((node) => node !== known && plainName(node.region) === plainName(region));
    if (twin !== undefined && nodes.every((node) => node.region !== region)) {
      refuse(
        `region ${quote(region)} would be another than ${quote(twin.region)}, where ${twin.name} is`,
        `nodes invite ${name} --region ${quoted(twin.region)}`,
      );
    }
    const link = given.link ?? known?.link ?? `${name}:4101`;
    const http = given.http ?? known?.http ?? `http://${name}:4100`;
    // Every node adopts these addresses, so they must be valid.
    const port = Number(/^(?:\[[0-9a-fA-F:.]+\]|[^:\s[\]]+):(\d{1,5})$/.exec(link)?.[1] ?? 0);
    if (port < 1 || port > 65_535) {
      refuse(
        `${quote(link)} is not an address of the form HOST:PORT`,
        `nodes invite ${name} --link ${name}:4101`,
      );
    }
    if (!/^https?:\/\//.test(http) || !URL.canParse(http)) {
      refuse(`${quote(http)} is not a URL`, `nodes invite ${name} --http http://${name}:4100`);
    }
    for (const other of nodes.filter((node) => node !== known)) {
      if (other.link === link) {
        refuse(`${other.name} has the link address ${link}`, `nodes invite ${name} --link ${name}:4101`);
      }
      if (other.http === http) {
        refuse(`${other.name} has the URL ${http}`, `nodes invite ${name} --http http://${name}:4100`);
      }
    }
    const id = known?.id ?? document.nextNode;
    const invited: ClusterNode = { ...known, id, name, region, link, http, keys: [listing] };
    if (known !== undefined) {
      return {
        ...document,
        nodes: document.nodes.map((one) => one === known ? invited : one),
      };
    }
    const everybody = document.nodes.map((node) => node.id);
    const joined = (group: GroupSpec): GroupSpec => {
      const grown = withMember(group, id, everybody);
      return policyOf(document, group.id) === undefined ? grown : { ...grown, learners: group.learners };
    };
    return {
      ...document,
      nextNode: id + 1,
      nodes: [...document.nodes, invited],
      groups: document.groups.map(joined),
      meta: joined(document.meta),
    };
  };
}

/** The new node has the roles that every other node has. */
function withMember(group: GroupSpec, id: NodeId, everybody: readonly NodeId[]): GroupSpec {
  const grown = (role: readonly NodeId[]): readonly NodeId[] =>
    everybody.every((node) => role.includes(node)) ? [...role, id] : role;
  const [learners, proposers] = [grown(group.learners), grown(group.proposers)];
  return { ...group, learners, proposers, members: together(group.members, learners, proposers) };
}

/** The fields for which a node itself is the authority. */
export interface NodeInfo extends Partial<Pick<ClusterNode, "keys" | "link" | "http" | "region">> {
  /** Replaces both its zone and its host. */
  readonly domains?: Domains;
}

/** Publishes a node's own keys and addresses, after it has joined or when they have changed. */
export function announce(id: NodeId, { domains, ...facts }: NodeInfo): Change {
  return (document, down) => {
    const known = document.nodes.find((node) => node.id === id);
    if (known === undefined) refuse("this node is no longer a member", "nodes ls");
    const { zone, host, ...rest } = known;
    const isMoved = domains !== undefined && (domains.zone !== zone || domains.host !== host);
    const next = isMoved ? { ...rest, ...facts, ...domains } : { ...known, ...facts };
    if (JSON.stringify(next) === JSON.stringify(known)) return document;
    const announced = { ...document, nodes: document.nodes.map((one) => one === known ? next : one) };
    const { meta, nodes } = withMetaVoters(announced, down);
    // A voter without a host may be about to announce one. The coordinator then moves the votes, after it has asked.
    const isInformed = !nodes.some(hasDomains) ||
      nodes.every((node) => hasDomains(node) || !meta.acceptors.includes(node.id));
    return isInformed && weakening(announced, document.meta, meta, down ?? []) === null
      ? { ...announced, meta }
      : announced;
  };
}

export interface GroupChange {
  /** Names, in order of preference as coordinator. */
  readonly acceptors?: readonly string[] | undefined;
  /** Names. */
  readonly learners?: readonly string[] | undefined;
  readonly q1?: number | undefined;
  readonly q2?: number | undefined;
  readonly shape?: Shape | undefined;
}

export function setGroup(name: string, { acceptors, learners, q1, q2, shape }: GroupChange): Change {
  return (document) => {
    const group = groupNamed(document, name);
    if ([acceptors, learners, q1, q2].some((given) => given !== undefined)) {
      checkNotPlaced(document, group, "set");
    }
    const voters = acceptors?.map((one) => nodeNamed(document, one));
    for (const voter of voters ?? []) checkCanVote(document, voter);
    const ids = voters?.map(({ id }) => id) ?? group.acceptors;
    if (new Set(ids).size < ids.length || ids.length === 0) {
      const once = [...new Set(acceptors!.length === 0 ? namesOf(document, group.acceptors) : acceptors)];
      refuse(
        ids.length === 0
          ? `group ${quote(name)} needs at least one acceptor`
          : `a node is named twice among the acceptors of group ${quote(name)}`,
        `groups set ${name} --acceptors ${once.join()}`,
      );
    }
    const quorums = quorumsOf(group, ids, { q1, q2 });
    checkQuorums(quorums, `groups set ${name} --acceptors ${namesOf(document, ids).join()}`);
    if (learners !== undefined) checkLearnersMutable(document, group);
    const withReplicas = learners === undefined
      ? withVotersAmongLearners(document, group, ids)
      : withLearners(group, learnersNamed(document, learners, { name, acceptors: ids }));
    const changed = withVoters(withReplicas, quorums);
    const next = shape === undefined || shape === changed.shape ? changed : { ...changed, shape };
    return withGroupReplaced(document, next);
  };
}

/** Removes nodes or hosts permanently; see selection.ts. They leave once their groups have switched to the remaining acceptors. */
export function removeNode(names: string): Change {
  return (document, down) => {
    const nodes = nodesToRemove(document, names);
    if (nodes.length === 0) return document;
    const ids = nodes.map(({ id }) => id);
    const only = (role: string): string =>
      `${nodes.map(({ name }) => name).join(", ")} ${
        nodes.length === 1 ? `is the only ${role}` : `are the only ${role}s`
      }`;
    const about = { kind: "still-needed", subject: nodes[0]!.name } as const;
    const invitation = `nodes invite ${freeName(document.nodes)}`;
    if (document.nodes.length === nodes.length) {
      refuse(`${only("node")}, and ${nodes.length === 1 ? "has" : "have"} all data`, invitation, about);
    }
    // All are marked first, so that none gets the roles of another.
    const leaving: ClusterDocument = {
      ...document,
      nodes: document.nodes.map((one) => nodes.includes(one) ? { ...one, isLeaving: true } : one),
      departures: withDepartures(document, nodes, null),
    };
    for (const node of nodes) checkNotLastAtHome(leaving, node);
    const others = leaving.nodes.filter(canVote).map(({ name }) => name);
    const refuseLast = ({ name }: GroupSpec, role: string, kept: readonly NodeId[]): never =>
      refuse(
        `${only(role)} of group ${quote(name)}, which needs another one first`,
        others.length === 0
          ? invitation
          : `groups set ${name} --${role}s ${[...others, ...namesOf(document, kept)]}`,
        { ...about, facts: { group: name, role } },
      );
    const without = (given: GroupSpec): GroupSpec => {
      if (learnersOf(given).every((id) => ids.includes(id))) refuseLast(given, "learner", learnersOf(given));
      const group = nodes.reduce((group, node) => withoutNext(document, group, node), given);
      const left = group.acceptors.filter((id) => !ids.includes(id));
      if (left.length === group.acceptors.length) return group;
      if (left.length === 0) refuseLast(group, "acceptor", []);
      return withVoters(group, quorumsOf(group, left, {}));
    };
    const placed = nodes.reduce((next, node) => placedAround(next, node, down), leaving);
    return withMetaVoters({ ...leaving, groups: placed.groups.map(without) }, down);
  };
}

/** Throws if the node's region has a policy, and would have no other node that can vote. */
function checkNotLastAtHome(document: ClusterDocument, node: ClusterNode): void {
  const { nodes, regions = [] } = document;
  const policy = regions.find(({ name }) => name === node.region);
  const shards = policy === undefined ? [] : groupsOfShards(document, policy);
  if (!shards.some(({ acceptors }) => acceptors.includes(node.id))) return;
  if (nodes.some((other) => other !== node && other.region === node.region && canVote(other))) return;
  refuse(
    `${node.name} is the last node of region ${quote(node.region)}, which has a group`,
    `regions remove ${quoted(node.region)}`,
    { kind: "still-needed", subject: node.name, facts: { region: node.region } },
  );
}

/** Transfers all votes and replicas of a node to its successor, and removes the node. */
export function replaceNode(name: string, by: string): Change {
  return (document, down) => {
    const old = document.nodes.find((one) => one.name === name);
    if (old === undefined || old.isLeaving) {
      checkSuccessor(document, name, by);
      return document;
    }
    const successor = nodeNamed(document, by);
    if (successor === old) {
      refuse("a node cannot replace itself", `nodes invite ${freeName(document.nodes)}`);
    }
    checkCanVote(document, successor);
    if (successor.region !== old.region) checkNotLastAtHome(document, old);
    const leaving = placedAround(
      {
        ...document,
        nodes: document.nodes.map((one) => one === old ? { ...one, isLeaving: true } : one),
        departures: withDepartures(document, [old], by),
      },
      old,
      down,
    );
    const taken = (group: GroupSpec): GroupSpec => {
      // A policy chooses the successor only if it is in the right region. It has no choice if no other node can vote.
      if (policyOf(document, group.id) !== undefined && !group.acceptors.includes(old.id)) return group;
      const acceptors = group.acceptors.includes(successor.id)
        ? group.acceptors.filter((id) => id !== old.id)
        : group.acceptors.map((id) => id === old.id ? successor.id : id);
      const withReplicas = withSuccessor(
        document,
        withVotersAmongLearners(document, group, acceptors),
        old,
        successor,
      );
      return withVoters(withReplicas, quorumsOf(group, acceptors, {}));
    };
    return withMetaVoters({ ...leaving, groups: leaving.groups.map(taken) }, down);
  };
}

/** Throws unless the leaving or removed node was replaced by `by`. */
function checkSuccessor(document: ClusterDocument, name: string, by: string): void {
  const { nodes, departures = [] } = document;
  const leaving = nodes.find((node) => node.name === name);
  const departure = departures.findLast((one) =>
    leaving === undefined ? one.name === name : one.id === leaving.id
  );
  if (departure?.successor === by) return;
  // After a false success, the operator would take away a machine that still votes.
  if (departure === undefined) nodeNamed(document, name);
  const successor = departure?.successor ?? null;
  refuse(
    successor === null
      ? `${name} was already removed, and has no votes to transfer to ${by}`
      : `${name} was already replaced by ${successor}`,
    "groups ls",
  );
}

/** Records these nodes as departing, unless they are recorded already. */
function withDepartures(
  { departures = [] }: ClusterDocument,
  nodes: readonly ClusterNode[],
  successor: string | null,
): readonly Departure[] {
  const added = nodes.filter(({ id }) => departures.every((one) => one.id !== id));
  return [...departures, ...added.map(({ id, name }) => ({ id, name, successor }))].slice(-departuresMax);
}

/** Deletes nodes that no group needs any more. */
export function dismiss(gone: readonly NodeId[]): Change {
  return (document) => {
    const stays = (id: NodeId): boolean => !gone.includes(id);
    if (document.nodes.every(({ id }) => stays(id))) return document;
    const without = (group: GroupSpec): GroupSpec => ({
      ...withoutLearners(group, gone),
      proposers: group.proposers.filter(stays),
      members: group.members.filter(stays),
    });
    return {
      ...document,
      nodes: document.nodes.filter(({ id }) => stays(id)),
      departures: withDepartures(document, document.nodes.filter(({ id }) => !stays(id)), null),
      groups: document.groups.map(without),
      meta: without(document.meta),
    };
  };
}

/**
 * A drained node coordinates no group and reports itself as not ready. It also becomes the least preferred
 * coordinator of its groups, and stays so after the drain until `groups set` reorders the acceptors. In the
 * group of a region, the policy decides instead.
 */
export function drainNode(names: string, isDrained: boolean): Change {
  return (document, down) => {
    const chosen = selectedNodes(document, names).filter((node) => (node.isDrained ?? false) !== isDrained);
    if (chosen.length === 0) return document;
    const marked = ({ isDrained: _, ...rest }: ClusterNode): ClusterNode =>
      isDrained ? { ...rest, isDrained } : rest;
    const nodes = document.nodes.map((one) => chosen.includes(one) ? marked(one) : one);
    const placed = chosen.reduce<ClusterDocument>((next, node) => placedAround(next, node, down), {
      ...document,
      nodes,
    });
    if (!isDrained) return placed;
    const isChosen = (node: NodeId): boolean => chosen.some(({ id }) => id === node);
    const last = (group: GroupSpec): GroupSpec => {
      if (policyOf(document, group.id) !== undefined || !isChosen(group.acceptors[0]!)) return group;
      const acceptors = group.acceptors.toSorted((a, b) => Number(isChosen(a)) - Number(isChosen(b)));
      return withVoters(group, quorumsOf(group, acceptors, {}));
    };
    return { ...placed, groups: placed.groups.map(last), meta: last(document.meta) };
  };
}

/** `command`: the change without quorum sizes. Majorities are always valid, so the remedy adds them. */
function checkQuorums({ acceptors: { length: count }, q1, q2 }: Quorums, command: string): void {
  const majority = Math.floor(count / 2) + 1;
  const better = `${command} --q1 ${majority} --q2 ${majority}`;
  for (const [which, quorum] of [["q1", q1], ["q2", q2]] as const) {
    if (!Number.isInteger(quorum) || quorum < 1 || quorum > count) {
      refuse(`${which} must be a whole number from 1 to ${count}, the number of acceptors`, better);
    }
  }
  if (q1 + q2 > count) return;
  refuse(
    `q1 = ${q1} and q2 = ${q2} are too small: two quorums of ${count} acceptors might not intersect`,
    better,
  );
}

/** A new acceptor also becomes a learner. */
function withVotersAmongLearners(
  document: ClusterDocument,
  group: GroupSpec,
  voters: readonly NodeId[],
): GroupSpec {
  const learners = learnersOf(group);
  const lacking = voters.filter((id) => !group.acceptors.includes(id) && !learners.includes(id));
  // Merged groups keep the learners from the configuration file.
  if (lacking.length === 0 || mergedBy(document, group) !== null) return group;
  return withLearners(group, [...learners, ...lacking]);
}

function withMetaVoters(document: ClusterDocument, down: readonly NodeId[] = []): ClusterDocument {
  return setMetaVoters(document, votersAfterChange(document, down));
}

/** placement.ts chooses the acceptors. */
export function setMetaVoters(document: ClusterDocument, acceptors: readonly NodeId[]): ClusterDocument {
  const meta = withVoters(document.meta, quorumsOf(document.meta, acceptors, {}));
  return meta === document.meta ? document : { ...document, meta };
}

function together(...roles: readonly (readonly NodeId[])[]): readonly NodeId[] {
  return [...new Set(roles.flat())];
}
