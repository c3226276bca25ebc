/** Reports what the groups survive, now and after an operator's change, and what lowers it. */
import type { Reason } from "../../../core/reasons.ts";
import { allGroups, type GroupSpec, metaId, type Topology } from "../../../core/topology.ts";
import { everyGroup } from "../../../core/view.ts";
import { learnersOf } from "../changes/learners.ts";
import type { ClusterConfig, GroupConfig, SurvivalReport } from "../document/config_view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { canVote } from "../document/refusals.ts";
import { type HealthView, sicknessOf, symptoms, unavailableIn } from "../document/sickness.ts";
import { failingTogether, failureKinds, type Members, type Sites, survivalOf } from "../document/survival.ts";
import type { UnmetReason } from "../document/unmet.ts";
import { quorumsOf } from "../document/voters.ts";
import { nodesPerShard, policyOf } from "../document/policy.ts";
import { survivalText } from "../regions/text.ts";
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { silentIn } from "../document/placement.ts";
import type { WarningKind } from "../../../core/reason_kinds.ts";

/** By group, with the acceptors that are in office and the replicas that are complete. */
export function survivalsNow(topology: Topology, view: HealthView): ReadonlyMap<GroupId, SurvivalReport> {
  const inOffice = new Map(everyGroup(view).map(({ group, acceptors }) => [group, acceptors]));
  return new Map(
    allGroups(topology).map((group) => {
      const seen = inOffice.get(group.id);
      const members = {
        ...quorumsOf(group, seen?.length ? seen : group.acceptors, {}),
        learners: group.learners,
      };
      return [group.id, reportOf(topology, members, unavailableIn(view, group.id))];
    }),
  );
}

/** By group, once its changes are complete. */
export function survivalsPlanned(
  document: ClusterDocument,
  view: HealthView,
): ReadonlyMap<GroupId, SurvivalReport> {
  return new Map(
    allGroups(document).map((group) => [
      group.id,
      reportOf(document, plannedOf(document, group), unavailableIn(view, group.id)),
    ]),
  );
}

export function withSurvivals(
  config: ClusterConfig,
  survivals: ReadonlyMap<GroupId, SurvivalReport>,
): ClusterConfig {
  const { groups, configurationGroup, regions, global } = config;
  const shown = (group: GroupConfig): GroupConfig => ({ ...group, survival: survivals.get(group.id)! });
  const byName = new Map(groups.map(({ id, name }) => [name, survivals.get(id)!]));
  return {
    ...config,
    groups: groups.map(shown),
    ...configurationGroup && { configurationGroup: shown(configurationGroup) },
    ...regions && {
      regions: regions.map((region) =>
        region.groups.length === 0
          ? region
          : { ...region, survival: region.groups.map((name) => byName.get(name)!).reduce(worseOf) }
      ),
    },
    ...global && { global: { ...global, survival: byName.get(global.group)! } },
  };
}

/** One for each group that survives less after the change, with the nodes that are available now or with all. */
export function survivalWarnings(
  before: ClusterDocument,
  after: ClusterDocument,
  view: HealthView,
): Reason[] {
  const olds = new Map(allGroups(before).map((group) => [group.id, group]));
  return allGroups(after).flatMap((group): Reason[] => {
    const old = olds.get(group.id);
    if (old === undefined || group.closed !== undefined) return [];
    if (old === group && before.nodes === after.nodes) return [];
    const [from, to] = [plannedOf(before, old), plannedOf(after, group)];
    for (const unavailable of [[], unavailableIn(view, group.id)]) {
      const [was, is] = [survivalOf(before, from, unavailable), survivalOf(after, to, unavailable)];
      const lowered = failureKinds.filter((kind) => is[kind] < was[kind]);
      const alone = is.quorumHost !== undefined && is.quorumHost !== was.quorumHost && to.acceptors.length > 1
        ? `host ${is.quorumHost}`
        : is.quorumZone !== undefined && was.quorumZone === undefined
        ? `zone ${is.quorumZone}`
        : null;
      if (lowered.length === 0 && alone === null) continue;
      const [earlier, later] = [reportOf(before, from, unavailable), reportOf(after, to, unavailable)].map(
        survivalText,
      );
      const text = `after this change, group ${group.name} ${is.nodes < 0 ? "has" : "survives"} ${later}` +
        (unavailable.length > 0 ? " until its members are back" : "") +
        (earlier === later ? "" : ` (before: ${earlier})`) +
        (alone === null ? "" : `, and ${alone} alone can acknowledge its writes`);
      return [{ kind: "survival-lowered" satisfies WarningKind, subject: group.name, text }];
    }
    return [];
  });
}

/** These promise no repair. Only the group's coordinator knows of one, and its report replaces the entry. */
export function sickMembers(topology: Topology, view: HealthView): UnmetReason[] {
  const sick = topology.nodes.filter(({ id }) =>
    view.sick?.some(({ node }) => node === id) && !silentIn(view).includes(id)
  );
  return sick.flatMap(({ id, name }) =>
    allGroups(topology).flatMap((group): UnmetReason[] => {
      const sickness = sicknessOf(view, group.id, id);
      const isMember = group.acceptors.includes(id) || group.id !== metaId && learnersOf(group).includes(id);
      return sickness === undefined || !isMember ? [] : [{
        kind: "replica-sick",
        subject: group.name,
        node: name,
        text: `${name}, a member of group ${group.name}, ${symptoms[sickness.symptom]}`,
        outlook: "no replacement is planned",
        needsOperator: true,
        ageMs: sickness.ms,
      }];
    })
  );
}

/** The groups that depend on one host or zone, although their region has enough of them. */
export function concentratedVotes(document: ClusterDocument): UnmetReason[] {
  return allGroups(document).flatMap((group): UnmetReason[] => {
    const { id, name, acceptors, q1, q2 } = group;
    const survival = survivalOf(document, { acceptors, q1, q2 });
    const kind = (["hosts", "zones"] as const).find((kind) => survival[kind] < 1);
    if (survival.nodes < 1 || kind === undefined || group.closed !== undefined) return [];
    const crowd = failingTogether(document, kind, acceptors)[0]!;
    const { region, host, zone } = crowd[0]!;
    const near = document.nodes.filter((node) => node.region === region && canVote(node)).map(({ id }) => id);
    if (failingTogether(document, kind, near).length < nodesPerShard) return [];
    const isPlaced = id === metaId || policyOf(document, id) !== undefined;
    const [where, other] = kind === "hosts"
      ? [`on host ${host}`, "a node on another host"]
      : [`in zone ${zone}`, "a free node in another zone"];
    return [{
      kind: "votes-concentrated",
      subject: name,
      text:
        `group ${name} has ${crowd.length} of its ${acceptors.length} votes ${where}, and stops if that fails`,
      ...isPlaced ? { outlook: `a vote moves once its voters and ${other} are up, and not drained` } : {
        outlook: "its acceptors were chosen by hand, and stay",
        needsOperator: true,
        next: "carillon groups set --help",
      },
    }];
  });
}

function plannedOf({ nodes }: ClusterDocument, group: GroupSpec): Members {
  const staying = new Set(nodes.filter(canVote).map(({ id }) => id));
  return { ...group, learners: learnersOf(group).filter((id) => staying.has(id)) };
}

/** Says nothing of hosts or zones unless a voter has announced one, since all nodes may be on one machine. */
function reportOf(cluster: Sites, group: Members, unavailable: readonly NodeId[]): SurvivalReport {
  const { nodes, hosts, zones, regions, quorumHost, quorumZone } = survivalOf(cluster, group, unavailable);
  const voters = failingTogether(cluster, "nodes", group.acceptors).flat();
  return {
    nodes,
    ...voters.some(({ host }) => host !== undefined) && { hosts, ...quorumHost && { quorumHost } },
    ...voters.some(({ zone }) => zone !== undefined) && { zones, ...quorumZone && { quorumZone } },
    regions,
  };
}

function worseOf(a: SurvivalReport, b: SurvivalReport): SurvivalReport {
  const worse = { ...b, ...a };
  for (const kind of failureKinds) {
    if (kind in worse) worse[kind] = Math.min(a[kind] ?? a.nodes, b[kind] ?? b.nodes);
  }
  return worse;
}
