/** Describes the committed changes that are not complete yet, other than moves. */
import type { NodeId } from "../../../core/ids.ts";
import type { PendingKind } from "../../../core/reason_kinds.ts";
import type { PendingReason, Reason } from "../../../core/reasons.ts";
import {
  allGroups,
  groupName,
  type GroupSpec,
  hasRole,
  metaId,
  newcomersOf,
} from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { pendingLosses } from "../recovery/give_up.ts";
import { silentIn } from "../document/placement.ts";
import { isGlobal, type RegionPolicy, titleOf } from "../document/policy.ts";
import { groupsOfShards, placed } from "../changes/regions/roles.ts";
import { emptyingProblem, shardStepDelayMs, stepIfUp } from "../changes/regions/shards.ts";
import { unacknowledgedBy } from "../changes/removal.ts";
import { quoted } from "../document/refusals.ts";
import { hasSettled } from "../document/voters.ts";
import type { UnmetReason } from "../document/unmet.ts";
import { type HealthView, unfitFor } from "../document/sickness.ts";
import { unfitSpares } from "../changes/regions/repair.ts";

/** What happens next, for each kind that `pending` has. */
const outlooks: Readonly<Record<PendingKind, Pick<UnmetReason, "outlook" | "needsOperator">>> = {
  "acceptors-changing": { outlook: "the former acceptors vote until then" },
  "learners-changing": { outlook: "the former replicas serve until then" },
  "acceptors-no-quorum": { outlook: "the change continues when they return", needsOperator: true },
  "group-beginning": { outlook: "it begins when a quorum of its acceptors is up" },
  "group-closing": { outlook: "its replicas are then deleted" },
  "giving-up": { outlook: "an empty group takes its place" },
  "node-leaving": { outlook: "it then stops" },
  "handing-over": { outlook: "another acceptor takes over once it has caught up" },
  "region-adapting": { outlook: "the cluster makes the change in steps" },
  "region-closing": { outlook: "it serves them until then" },
  "shard-emptying": { outlook: "it serves them until then" },
  "shard-stuck": { outlook: "it keeps its data until the change is repeated", needsOperator: true },
  "move": { outlook: "the move continues while its groups have a quorum" },
  "not-listed": { outlook: "a request without that header lists them" },
};

export function isPendingKind(kind: string): boolean {
  return Object.hasOwn(outlooks, kind);
}

/** `key`: see `UnmetReason`. */
export function withOutlook(reason: PendingReason & { readonly key?: string }): UnmetReason {
  // A subject can have several of these, and their sentences do not change while they last.
  const isRepeated = reason.kind === "handing-over" || reason.kind === "region-adapting";
  return { ...reason, ...outlooks[reason.kind], ...isRepeated && { key: reason.text } };
}

export function pendingChanges(document: ClusterDocument, view: NodeView): PendingReason[] {
  const seen = new Map(everyGroup(view).map((group) => [group.group, group]));
  const names = new Map(document.nodes.map(({ id, name }) => [id, name]));
  const groups = allGroups(document).flatMap((group): PendingReason[] => {
    if (hasSettled(group, view)) return [];
    const { id, name, acceptors } = group;
    const { missing = [] } = seen.get(id) ?? {};
    const whose = id === metaId ? `the configuration group ${name}` : `group ${name}`;
    const list = (some: readonly NodeId[]): string => some.map((node) => names.get(node) ?? node).join(", ");
    return [
      missing.length > 0
        ? {
          kind: "acceptors-no-quorum",
          subject: name,
          text: `${whose} has no quorum to change its acceptors: ${list(missing)} cannot be reached`,
        }
        : {
          kind: "acceptors-changing",
          subject: name,
          text: `${whose} waits until ${list(acceptors)} ${
            acceptors.length === 1 ? "is online" : "are all online"
          } and caught up`,
        },
    ];
  });
  // A healthy group begins within a round trip or two, and calls wait for that.
  const beginning = document.groups.flatMap(({ id, name, isNew }): PendingReason[] => {
    const missing = isNew ? seen.get(id)?.missing.map((node) => names.get(node) ?? node) ?? [] : [];
    const text = `the new group ${name} has yet to begin: ${missing.join(", ")} cannot vote`;
    return missing.length > 0 ? [{ kind: "group-beginning", subject: name, text }] : [];
  });
  const leaving = document.nodes.filter(({ isLeaving }) => isLeaving).map(({ name }): PendingReason => ({
    kind: "node-leaving",
    subject: name,
    text: `${name} leaves as soon as no group needs it`,
  }));
  const learning = document.groups.flatMap((group): PendingReason[] => {
    if (group.next === undefined) return formerHosts(document, group, view, seen.get(group.id)?.missing);
    const newcomers = newcomersOf(group).map((node) => names.get(node) ?? node);
    return [
      {
        kind: "learners-changing",
        subject: group.name,
        text: newcomers.length > 0
          ? `group ${group.name} waits until ${newcomers.join(", ")} ${
            newcomers.length === 1 ? "has" : "have"
          } caught up`
          : `group ${group.name} waits until a majority of its new learners have checkpointed it`,
      },
    ];
  });
  const closing = document.groups.flatMap(({ name, closed }): PendingReason[] => {
    if (closed === undefined) return [];
    const left = unacknowledgedBy(document, closed).map((node) => node.name);
    return [
      {
        kind: "group-closing",
        subject: name,
        text: `group ${name} is removed as soon as ${
          left.length === 0
            ? "it is no longer in use"
            : `${left.join(", ")} ${left.length === 1 ? "has" : "have"} acknowledged the change`
        }`,
      },
    ];
  });
  const down = silentIn(view);
  const regions = (document.regions ?? []).flatMap((policy): PendingReason[] => {
    if (policy.successor !== undefined) {
      return [
        {
          kind: "region-closing",
          ...subjectOf(policy),
          text: `${isGlobal(policy) ? "the group for " : ""}${
            titleOf(policy)
          } is removed as soon as its keys and logs have moved`,
        },
      ];
    }
    const isPlaced = groupsOfShards(document, policy).every((group) =>
      placed(document, policy, [...down, ...unfitFor(view, group)], false, group.id) === group
    );
    const its = policy.moreGroups === undefined ? "its group" : "its shards";
    return [
      ...isPlaced ? [] : [adapting(policy, `${its} to the nodes that have changed`)],
      ...pendingShards(document, policy, [...down, ...unfitSpares(document, policy, view)]),
    ];
  });
  return [
    ...regions,
    ...beginning,
    ...groups,
    ...learning,
    ...closing,
    ...pendingLosses(document),
    ...leaving,
    ...draining(document, view),
  ];
}

/** A node without a role stores new writes until it has left the group. Without a quorum there are none, and it must stay. */
function formerHosts(
  { nodes }: ClusterDocument,
  group: GroupSpec,
  view: HealthView,
  missing: readonly NodeId[] = [],
): PendingReason[] {
  const hosts = view.hosts?.get(group.id);
  // A full disk stores no writes. Nor does it save the change, and the node stays until it has.
  const isFull = (id: NodeId): boolean =>
    view.sick?.some(({ node, symptom }) => node === id && symptom === "disk-full") === true;
  const former = nodes.filter(({ id }) => hosts?.has(id) && !hasRole(group, id) && !isFull(id))
    .map(({ name }) => name);
  if (former.length === 0 || missing.length > 0 || !hasSettled(group, view)) return [];
  const text = `group ${group.name} waits until ${former.join(", ")} ${
    former.length === 1 ? "has" : "have"
  } left it`;
  return [{ kind: "learners-changing", subject: group.name, text }];
}

function pendingShards(
  document: ClusterDocument,
  policy: RegionPolicy,
  down: readonly NodeId[],
): PendingReason[] {
  if (policy.emptying === undefined) {
    const next = stepIfUp(document, policy, down);
    // A command that has removed a node must not wait for this, since an invitation may follow.
    if (next === document || shardStepDelayMs(policy, next) > 0) return [];
    return [adapting(policy, "the number of its shards")];
  }
  const subject = groupName(document, policy.emptying);
  const problem = emptyingProblem(document, policy);
  return [
    problem === null
      ? {
        kind: "shard-emptying",
        subject,
        text: `shard ${subject} is removed as soon as its keys and logs have moved`,
      }
      : {
        kind: "shard-stuck",
        subject,
        text: problem,
        next: `carillon regions set ${quoted(policy.name)} --shards ${policy.shards}`,
      },
  ];
}

function adapting(policy: RegionPolicy, what: string): PendingReason {
  return { kind: "region-adapting", ...subjectOf(policy), text: `${titleOf(policy)} is adapting ${what}` };
}

function subjectOf(policy: RegionPolicy): Pick<Reason, "subject"> {
  return isGlobal(policy) ? {} : { subject: policy.name };
}

/** Drained nodes that still coordinate a group which another acceptor could take over. */
function draining({ nodes, groups }: ClusterDocument, view: NodeView): PendingReason[] {
  const [seen, { peers }] = [everyGroup(view), view];
  const drained = nodes.filter(({ isDrained }) => isDrained);
  const unable = new Set([
    ...drained.map(({ id }) => id),
    ...peers.filter(({ suspected }) => suspected).map(({ node }) => node),
  ]);
  return drained.flatMap((node) => {
    const led = new Set(
      seen.filter(({ coordinator }) => coordinator === node.id).map(({ group }) => group),
    );
    return groups.filter(({ id, acceptors }) => led.has(id) && acceptors.some((one) => !unable.has(one)))
      .map(({ name }) => ({
        kind: "handing-over",
        subject: node.name,
        text: `${node.name} is handing over group ${name}`,
      }));
  });
}
