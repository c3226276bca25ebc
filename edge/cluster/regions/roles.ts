/** Applies the regions' policies to the groups of the stored configuration. */
import type { NodeId } from "../../../core/ids.ts";
import { majority } from "../../../core/quorum.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import type { ClusterDocument } from "../document.ts";
import { learnersOf, withLearners } from "../learners.ts";
import { isInvited } from "../refusals.ts";
import { withVoters } from "../voters.ts";
import { planRoles, type Roles, type Situation } from "./plan.ts";
import { policyOf, type RegionPolicy } from "./policy.ts";

/** `down`: the unreachable nodes. */
export function situationOf(document: ClusterDocument, current: Roles, down: readonly NodeId[]): Situation {
  const { nodes, regions = [], departures = [] } = document;
  const replacing = departures.filter(({ id }) => current.acceptors.includes(id)).map(({ successor }) =>
    successor
  );
  const isSuccessor = ({ name }: { readonly name: string }): number => replacing.includes(name) ? 1 : 0;
  return {
    nodes: nodes.filter(({ isLeaving }) => !isLeaving).sort((a, b) => isSuccessor(b) - isSuccessor(a)).map((
      node,
    ) => ({
      id: node.id,
      region: node.region,
      isAbsent: isInvited(node) || down.includes(node.id),
      isDrained: node.isDrained === true,
    })),
    declared: regions.filter(({ successor }) => successor === undefined).map(({ name }) => name),
    current,
  };
}

/**
 * Returns the group with the roles that its policy asks for; the same object if it has them, or if no node could take
 * them. `isChanging`: its acceptors have not taken over yet.
 */
export function placed(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
  isChanging = false,
): GroupSpec {
  const group = document.groups.find(({ id }) => id === policy.group)!;
  const current = { acceptors: group.acceptors, learners: learnersOf(group) };
  const roles = planRoles(policy, { ...situationOf(document, current, down), isChanging });
  return roles.acceptors.length === 0 ? group : withRoles(group, roles);
}

export function withRoles(group: GroupSpec, { acceptors, learners }: Roles): GroupSpec {
  const quorum = majority(acceptors.length);
  return withVoters(withLearners(group, learners), { acceptors, q1: quorum, q2: quorum });
}

/** Applies the policies of the groups in which the node has a role, or that it could join at home. */
export function placedAround(
  document: ClusterDocument,
  node: { readonly id: NodeId; readonly region: string },
  down: readonly NodeId[] = [],
): ClusterDocument {
  const groups = document.groups.map((group) => {
    const policy = policyOf(document, group.id);
    const isAffected = policy?.name === node.region || group.acceptors.includes(node.id) ||
      learnersOf(group).includes(node.id);
    return policy !== undefined && isAffected ? placed(document, policy, down) : group;
  });
  return { ...document, groups };
}
