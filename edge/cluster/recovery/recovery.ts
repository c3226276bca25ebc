/**
 * Disaster recovery after a majority of a group's acceptors is permanently lost, with their disks. The survivor with
 * the longest log becomes the only acceptor. Writes that only the lost nodes had are lost, so an operator must name
 * them. Those that are unreachable are removed. Those that are up with an empty disk stay, and vote again in a new epoch.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { formatPosition } from "../../../core/position.ts";
import { errorFrom, type Parts } from "../../../core/reasons.ts";
import { allGroups, type GroupSpec, metaId, newcomersOf, type Topology } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import type { Change } from "../document/change.ts";
import { dismiss } from "../changes/membership.ts";
import type { ClusterConfig, Emptied, QuorumLoss } from "../document/config_view.ts";
import type { ClusterDocument } from "../document/document.ts";
import { giveUpGroups, type Survivor } from "./give_up.ts";
import { quote, quoted } from "../document/refusals.ts";
import { isGlobal, type RegionalTopology, shardsOf } from "../document/policy.ts";
import { hasBegun } from "../document/voters.ts";
import { recordedLosses } from "./losses.ts";
import { proposing } from "./proposal.ts";

const settleMs = 1_000;

interface Lost extends QuorumLoss {
  readonly id: GroupId;
}

/** What a node knows when it is asked to recover. */
export interface Situation {
  readonly topology: Topology;
  readonly view: NodeView;
  readonly invited: readonly NodeId[];
  /** The regions or groups that the operator gives up. */
  readonly giveUp?: readonly string[];
  readonly emptied?: Emptied;
}

const noneEmptied: Emptied = { nodes: [], groups: [] };

export function emptiedOf(topology: Topology, view: NodeView): Emptied {
  const groups = everyGroup(view).filter(({ emptied }) => emptied !== undefined);
  const nodes = groups.flatMap(({ emptied }) => emptied!);
  const empty = groups.filter(({ fullest }) => fullest === 0).map(({ group }) => group);
  const changing = changingGroups(topology, view);
  return {
    nodes: topology.nodes.filter(({ id }) => nodes.includes(id)).map(({ name }) => name),
    groups: topology.groups.filter(({ id }) => empty.includes(id)).map(({ name }) => name),
    ...changing.length > 0 && { changing },
  };
}

/** While learners change, the roles do not show who has a copy: a new one may be empty, and a leaving one is not. */
function changingGroups({ nodes, groups }: Topology, view: NodeView): NonNullable<Emptied["changing"]> {
  return groups.flatMap((group) => {
    const { id, name, acceptors, learners, next } = group;
    const seen = everyGroup(view).find((one) => one.group === id);
    if (next === undefined || seen === undefined) return [];
    const voters = hasBegun(group, view) ? acceptors : [];
    const empty = seen.coordinator === 0 && seen.fullest === 0 ? newcomersOf(group) : [];
    const ids = [...acceptors, ...learners, ...next.learners]
      .filter((node) => !empty.includes(node) || voters.includes(node));
    return { group: name, holders: nodes.filter((node) => ids.includes(node.id)).map((node) => node.name) };
  });
}

/** The groups that cannot reach a quorum, and of which some node still has the log. */
export function lossesOf(topology: Topology, view: NodeView): readonly Lost[] {
  const nodes = new Map(topology.nodes.map((node) => [node.id, node]));
  return everyGroup(view).flatMap(({ group: id, missing, fullest, frontier }): Lost[] => {
    if (missing.length === 0 || fullest === 0) return [];
    const spec = allGroups(topology).find((one) => one.id === id);
    const by = nodes.get(fullest)!;
    return [{
      id,
      group: id === metaId ? "" : spec?.name ?? String(id),
      missing: missing.map((node) => nodes.get(node)?.name ?? String(node)),
      by: by.name,
      http: by.http,
      position: formatPosition(frontier),
    }];
  });
}

/**
 * Returns the members that this node cannot reach, whatever their roles. Any of them may have applied a transaction
 * that the survivors of a lost group lack. Without its log, the transaction's other groups would abort it. `invited`:
 * nodes that have not joined, and so hold no data.
 */
export function silentMembers({ topology, view, invited }: Situation): readonly string[] {
  const peers = new Map(view.peers.map((peer) => [peer.node, peer]));
  return topology.nodes.filter(({ id }) => {
    const peer = peers.get(id);
    if (peer === undefined) return false;
    // Just after a start, a peer that has never responded is not suspected yet.
    return peer.lastSeenAt === -Infinity ? !invited.includes(id) : peer.suspected;
  }).map(({ name }) => name);
}

/** Throws CarillonError `bad-request` unless `lost` names all of `silent`. */
export function checkNamed(
  silent: readonly string[],
  lost: readonly string[],
  giveUp: readonly string[] = [],
): void {
  const unnamed = [...new Set(silent)].filter((name) => !lost.includes(name));
  if (unnamed.length === 0) return;
  const [them, they] = unnamed.length === 1 ? ["it", "it is"] : ["them", "they are"];
  throw proposing("bad-request", {
    kind: "unnamed-node",
    subject: unnamed[0]!,
    action: "recover",
    text: `${unnamed.join(", ")} cannot be reached either, and may hold writes that the other nodes lack`,
    condition:
      `. Nothing was changed. Start ${them} and repeat the command; only if ${they} permanently lost`,
    next: `carillon ${recoverCommand([...lost, ...unnamed], giveUp)}`,
  }, { facts: { nodes: unnamed } });
}

/**
 * Returns the groups that `self` has to force; none if every group has a quorum. Throws CarillonError `bad-request`
 * unless `lost` names every unreachable member, and no reachable one that has its data.
 */
function groupsToForce(self: NodeId, lost: readonly string[], situation: Situation): readonly GroupId[] {
  const { topology, view, giveUp = [], emptied = noneEmptied } = situation;
  const losses = lossesOf(topology, view);
  if (losses.length > 0) {
    const down = losses.flatMap(({ missing }) => missing).filter((name) => !emptied.nodes.includes(name));
    checkNamed([...down, ...silentMembers(situation)], lost);
  }
  checkSilent(lost, situation);
  const unnamed = losses.flatMap(({ missing }) => missing.some((name) => lost.includes(name)) ? [] : missing);
  if (unnamed.length > 0) {
    const names = [...new Set(unnamed)];
    throw proposing("bad-request", {
      kind: "unnamed-node",
      subject: names[0]!,
      action: "recover",
      text: `the data of ${names.join(", ")} is lost too`,
      condition: ". Nothing was changed; to continue without it",
      next: `carillon ${recoverCommand([...lost, ...names], giveUp)}`,
    }, { facts: { nodes: names, isEmptied: true } });
  }
  checkSurvivors(topology, lost, giveUp, emptied);
  const name = topology.nodes.find(({ id }) => id === self)!.name;
  return losses.filter(({ by }) => by === name).map(({ id }) => id);
}

/**
 * Evaluates `groupsToForce` twice, with time for heartbeats in both directions between. Survivors catch up with each
 * other, so two concurrent requests could otherwise each find that their node has the longest log.
 */
export async function confirmedGroupsToForce(
  self: NodeId,
  lost: readonly string[],
  situation: () => Situation,
  pause: (ms: number, groups: readonly GroupId[]) => Promise<void>,
): Promise<readonly GroupId[]> {
  const first = groupsToForce(self, lost, situation());
  if (first.length === 0) return first;
  MARK: mark?.("recovery: a survivor is about to force an epoch");
  await pause(settleMs, first);
  return groupsToForce(self, lost, situation()).filter((group) => first.includes(group));
}

/** Throws CarillonError `bad-request` if one of these nodes is reachable, and has its data. */
export function checkSilent(
  lost: readonly string[],
  { topology, view, emptied = noneEmptied }: Pick<Situation, "topology" | "view" | "emptied">,
): void {
  const silent = new Set(view.peers.filter(({ suspected }) => suspected).map(({ node }) => node));
  const answering = topology.nodes.filter(({ id, name }) =>
    lost.includes(name) && !silent.has(id) && !emptied.nodes.includes(name)
  );
  if (answering.length === 0) return;
  // A repeated request names wiped nodes that have their data again. After a restart, this node cannot tell them from others.
  const recovered = allGroups(topology).find((group) =>
    group.members.includes(answering[0]!.id) &&
    (recordedLosses(topology, group).length > 0 || forcedGroups(topology, view).includes(group))
  );
  refuseReachable(
    answering.map(({ name }) => name),
    recovered && {
      remark:
        `. An earlier request has recovered group ${recovered.name}, and this one has changed nothing more`,
      next: "carillon doctor",
    },
  );
}

/**
 * Like `checkSilent`, but listens for a moment, unless the lost nodes fell silent well before others. A live node also
 * counts as suspected while only the link to it is down, as after a restart of this one.
 */
export async function confirmSilent(
  lost: readonly string[],
  situation: () => Situation,
  pause: (ms: number) => Promise<void>,
): Promise<void> {
  let before = situation();
  checkSilent(lost, before);
  const seenAt = ({ view }: Situation, id: NodeId): number =>
    view.peers.find(({ node }) => node === id)?.lastSeenAt ?? -Infinity;
  const newest = Math.max(...before.view.peers.map(({ lastSeenAt }) => lastSeenAt));
  let alive = before.topology.nodes.filter(({ id, name }) =>
    withoutEmptied(lost, before.emptied).includes(name) &&
    (seenAt(before, id) === -Infinity || seenAt(before, id) >= newest - settleMs)
  );
  // Twice, because the report that a node is gone also advances its time.
  for (let round = 0; round < 2 && alive.length > 0; round++) {
    await pause(settleMs);
    const after = situation();
    alive = alive.filter(({ id, name }) =>
      seenAt(after, id) > seenAt(before, id) && !after.emptied?.nodes.includes(name)
    );
    before = after;
  }
  if (alive.length > 0) refuseReachable(alive.map(({ name }) => name));
}

export function refuseReachable(names: readonly string[], advice?: Pick<Parts, "remark" | "next">): never {
  const text = `${names.join(", ")} is reachable, so it is not lost; stop it first if it must be removed`;
  refuseRecovery({ kind: "reachable", subject: names[0], text, ...advice });
}

/** A group that only lost nodes had. No other node can continue its log. */
export interface Uncopied extends Pick<GroupSpec, "id" | "name" | "keys"> {
  /** The name of its region if all shards of that are lost, and otherwise its own. */
  readonly label: string;
  /** Other shards of its region still have copies. The first shard's name is the region's all the same. */
  readonly isPartOfRegion?: true;
  readonly holders: readonly string[];
}

/** Roles may be ids or names. */
export function uncopiedGroups(
  { nodes, groups, regions = [] }: RegionalTopology | ClusterConfig,
  lost: readonly string[],
  emptied: Emptied = noneEmptied,
): readonly Uncopied[] {
  const uncopied = groups.flatMap(({ id, name, keys, acceptors, learners }) => {
    const roles = new Set<NodeId | string>(
      emptied.changing?.find(({ group }) => group === name)?.holders ?? [...acceptors, ...learners],
    );
    const holders = nodes.filter((node) => roles.has(node.id) || roles.has(node.name)).map((node) =>
      node.name
    );
    if (holders.some((holder) => !lost.includes(holder))) return [];
    // A node that has lost one group may have fetched another again.
    if (holders.some((holder) => emptied.nodes.includes(holder)) && !emptied.groups.includes(name)) return [];
    return { id, name, keys, holders };
  });
  const lostNames = uncopied.map(({ name }) => name);
  const shards = regions.filter((region) => !isGlobal(region)).map((region) => ({
    region: region.name,
    names: "policy" in region
      ? region.policy === null ? [] : region.groups
      : groups.filter(({ id }) => shardsOf(region).includes(id)).map(({ name }) => name),
  }));
  return uncopied.map((group): Uncopied => {
    const { region = group.name, names = [] } = shards.find(({ names }) => names.includes(group.name)) ?? {};
    return names.every((name) => lostNames.includes(name))
      ? { ...group, label: region }
      : { ...group, label: group.name, isPartOfRegion: true };
  });
}

/** The command line, without the leading `carillon`. */
export function recoverCommand(lost: readonly string[], giveUp: readonly string[]): string {
  const list = (names: readonly string[]): string => names.map(quoted).join(",");
  return `recover --lose ${list(lost)}${
    giveUp.length === 0 ? "" : ` --give-up ${list([...new Set(giveUp)])}`
  }`;
}

/**
 * Returns the groups that only the lost nodes had. Throws unless `giveUp` names exactly these, by their own or their
 * regions' names. Once the lost nodes have been removed there is nothing to name, so that a request can be repeated.
 */
export function checkSurvivors(
  cluster: RegionalTopology | ClusterConfig,
  lost: readonly string[],
  giveUp: readonly string[] = [],
  emptied: Emptied = noneEmptied,
): readonly Uncopied[] {
  const toRemove = withoutEmptied(lost, emptied);
  if (emptied.groups.length === 0 && !cluster.nodes.some(({ name }) => toRemove.includes(name))) return [];
  const uncopied = uncopiedGroups(cluster, lost, emptied);
  const command = `carillon ${recoverCommand(lost, uncopied.map(({ label }) => label))}`;
  const kept = uncopied.find(({ name, label }) => !giveUp.includes(name) && !giveUp.includes(label));
  if (kept !== undefined) {
    throw proposing("bad-request", {
      kind: "no-copy",
      subject: kept.name,
      action: "recover",
      text: `no other node has a copy of group ${kept.name}`,
      condition: `. Nothing was changed. ${
        rescueOf(kept, emptied)
      }; only to continue without all its keys and logs`,
      next: command,
    });
  }
  const spare = giveUp.find((one) => !uncopied.some(({ name, label }) => one === name || one === label));
  if (spare === undefined) return uncopied;
  refuseRecovery({
    kind: "has-copy",
    subject: spare,
    text: `${quote(spare)} is not a region or group whose copies are all lost`,
    next: command,
  });
}

/** How to get the group back without a loss. */
export function rescueOf({ holders }: Uncopied, emptied: Emptied = noneEmptied): string {
  const down = withoutEmptied(holders, emptied);
  return down.length > 0
    ? `Start one of ${down.join(", ")}`
    : `Restore the data directory of ${holders.join(" or ")}`;
}

/** The lost nodes that a recovery removes. */
export function withoutEmptied(lost: readonly string[], { nodes }: Emptied = noneEmptied): readonly string[] {
  return lost.filter((name) => !nodes.includes(name));
}

/** The groups that still run in a forced epoch. The operator may yet abandon what they decide. */
export function groupsAtSurvivors(topology: Topology, view: NodeView): readonly GroupSpec[] {
  const groups = everyGroup(view);
  const unrecorded = unrecordedGroups(topology, view);
  return allGroups(topology).filter((spec) =>
    unrecorded.includes(spec) || spec.forcedEpoch !== undefined &&
      groups.some(({ group, epoch, acceptors }) =>
        group === spec.id && epoch === spec.forcedEpoch && acceptors.length === 1
      )
  );
}

/**
 * Those of them whose recovery needs an operator to finish it. Any change records a forced epoch, but the next one does not
 * begin while the lost nodes are among its acceptors.
 */
export function forcedGroups(topology: Topology, view: NodeView): readonly GroupSpec[] {
  return groupsAtSurvivors(topology, view).filter((group) =>
    unrecordedGroups(topology, view).includes(group) ||
    view.peers.some(({ node, suspected }) => suspected && group.acceptors.includes(node))
  );
}

/** The groups that were forced although the configuration does not reflect it. */
function unrecordedGroups(topology: Topology, view: NodeView): readonly GroupSpec[] {
  const groups = everyGroup(view);
  return allGroups(topology).filter(({ id, epoch }) =>
    groups.some(({ group, epoch: present }) => group === id && present > (epoch?.number ?? 0))
  );
}

/** The groups that an unfinished recovery has forced, and the nodes that have left, if the document still lists them all. */
export function earlierSteps(
  { topology, view }: Situation,
  document?: ClusterDocument | null,
): { readonly forced: readonly string[]; readonly removed: readonly string[] | undefined } {
  const { nodes = [], departures = [], nextNode = 1 } = document ?? {};
  const left = departures.filter(({ id }) => nodes.every((node) => node.id !== id));
  return {
    forced: forcedGroups(topology, view).map(({ name }) => name),
    removed: nodes.length + left.length < nextNode - 1 ? undefined : left.map(({ name }) => name),
  };
}

/**
 * Gives forced groups a newer epoch with their configured acceptors. Their next change would otherwise look complete.
 */
export function withAcceptorsRestored(document: ClusterDocument, view: NodeView): ClusterDocument {
  const alone = unrecordedGroups(document, view);
  if (alone.length === 0) return document;
  MARK: mark?.("recovery: forced groups get their acceptors back");
  const again = (group: GroupSpec): GroupSpec => {
    if (!alone.includes(group)) return group;
    const { acceptors, q1, q2, founders = { acceptors, q1, q2 } } = group;
    const { epoch } = everyGroup(view).find((one) => one.group === group.id)!;
    return { ...group, founders, forcedEpoch: epoch, epoch: { number: epoch + 1, acceptors, q1, q2 } };
  };
  return { ...document, groups: document.groups.map(again), meta: again(document.meta) };
}

/** Like `removeLost`, but empty groups replace those that `giveUp` names. */
export function giveUpLost(
  lost: readonly string[],
  giveUp: readonly string[],
  view: NodeView,
  survivor: Survivor,
  { nodes }: Emptied = noneEmptied,
): Change {
  return (document) => {
    // A successor has the same name but another id, so a concurrent request cannot give that up too.
    const emptied = { ...emptiedOf(document, view), nodes };
    const ids = checkSurvivors(document, lost, giveUp, emptied).map(({ id }) => id);
    const removeNodes = removeLost(withoutEmptied(lost, emptied), view);
    return ids.length === 0 ? document : giveUpGroups(ids, survivor, removeNodes)(document);
  };
}

/** Removes lost nodes from the cluster. Each group continues with its surviving acceptors. */
export function removeLost(lost: readonly string[], view: NodeView): Change {
  const begun = new Map(everyGroup(view).map(({ group, epoch, acceptors }) => [group, { epoch, acceptors }]));
  return (document) => {
    const gone = document.nodes.filter(({ name }) => lost.includes(name)).map(({ id }) => id);
    if (gone.length === 0) return document;
    checkSurvivors(document, lost, [], { ...noneEmptied, changing: changingGroups(document, view) });
    MARK: mark?.("recovery: the lost nodes are being removed");
    const survivors = (group: GroupSpec): GroupSpec => {
      const present = begun.get(group.id);
      const left = group.acceptors.filter((id) => !gone.includes(id));
      if (left.length === group.acceptors.length && present?.epoch === (group.epoch?.number ?? 0)) {
        return group;
      }
      const acceptors = left.length > 0 ? left : present?.acceptors ?? [];
      const majority = Math.floor(acceptors.length / 2) + 1;
      const quorums = { acceptors, q1: majority, q2: majority };
      const { q1, q2 } = group;
      const number = Math.max(group.epoch?.number ?? 0, present?.epoch ?? 0) + 1;
      const founders = group.founders ?? { acceptors: group.acceptors, q1, q2 };
      return { ...group, ...quorums, founders, epoch: { number, ...quorums } };
    };
    return dismiss(gone)({
      ...document,
      groups: document.groups.map(survivors),
      meta: survivors(document.meta),
    });
  };
}

export function refuseRecovery(parts: Parts): never {
  throw errorFrom("bad-request", { action: "recover", remark: ". Nothing was changed", ...parts });
}
