/**
 * Replaces the silent and sick members of the groups that this node coordinates, and reports what holds that up. It counts
 * samples, which the monotonic clock spaces. So a wrong wall clock or a pause of this node never shortens the wait.
 *
 * Storing the time of a failure instead would cost a change of the configuration for every restart, and would compare the clocks
 * of two nodes.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { allGroups, groupName, type GroupSpec, metaId, newcomersOf } from "../../../core/topology.ts";
import type { Context } from "../../../services/call/context.ts";
import { replicaShortage } from "../../../services/call/memory/replica_room.ts";
import { lackText, type Shortage } from "../../../services/call/memory/move_room.ts";
import { setMetaVoters } from "../changes/membership.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { type ClusterDocument, type ClusterNode, withGroupReplaced } from "../document/document.ts";
import { repairedVoters, silentIn } from "../document/placement.ts";
import { canVote, namesOf } from "../document/refusals.ts";
import { isGlobal, policyOf, replaceAfterMsOf } from "../document/policy.ts";
import { awaitsTurn, demoted, repaired, withExtraCopy } from "../changes/regions/repair.ts";
import { groupsOfShards, membersOf } from "../changes/regions/roles.ts";
import { type HealthView, sicknessOf, type Symptom, unfitFor } from "../document/sickness.ts";
import { failingTogether } from "../document/survival.ts";
import type { ReportUnmet, UnmetReason } from "../document/unmet.ts";
import { nullIfHostUnknown } from "../rules/hosts.ts";
import { sampleMs } from "./member_health.ts";
import { type Prospect, reportOf, type Trouble } from "./repair_reports.ts";

/** A copy that never ends holds up the repair of another shard only for this long. */
const turnMsMax = 3_600_000;
/** A node that was silent for too long gets a new role once it has been up for this long. */
const probationMs = 30_000;
/** A node without room is asked again after this time. One that a copy has filled waits longer, since it may cost another. */
const askAgainMs = 60_000;
const copyAgainMs = 3_600_000;
/** Each replacement that load may have caused multiplies the group's wait for the next, until there is none for a day. */
const backoffFactor = 4;
const backoffMs = 86_400_000;

/** A repair that has been committed: the nodes in `by` get the roles of the `silent` ones. */
export interface Repair {
  readonly group: string;
  readonly silent: readonly string[];
  readonly by: readonly string[];
  readonly silentMs: number;
  /** Present if they respond, but cannot do their work. */
  readonly symptom?: Symptom;
}

export interface RepairerOptions {
  readonly configStore: Pick<ConfigStore, "change">;
  readonly view: () => HealthView;
  readonly services: { readonly context: Pick<Context, "peers"> };
  readonly onRepair?: (repair: Repair) => void;
  readonly reportRepairs?: ReportUnmet;
  readonly log: (sentence: string) => void;
}

interface Silence {
  readonly lastSeenAt: number;
  readonly ms: number;
}

export class Repairer {
  readonly #options: RepairerOptions;
  /** By group. Every voter counts, so that an election postpones no repair. */
  #silences = new Map<GroupId, ReadonlyMap<NodeId, Silence>>();
  /** The time that each node on probation has left. */
  readonly #probation = new Map<NodeId, number>();
  /** The newcomers whose disks were full at the last sample. */
  #full: readonly NodeId[] = [];
  /** The nodes whose lack of room has been logged. */
  readonly #reported = new Set<NodeId>();
  /** By group: the recent replacements that load may have caused. */
  readonly #backoffs = new Map<GroupId, { readonly count: number; leftMs: number }>();
  /** The groups as of the last sample, with their members that load may have made sick. */
  #strained: readonly { readonly group: GroupSpec; readonly node: NodeId }[] = [];
  #version = 0;
  /** The groups whose last attempt lacked the host of a voter. */
  readonly #uninformed = new Set<GroupId>();

  constructor(options: RepairerOptions) {
    this.#options = options;
  }

  /** The nodes that should get no new role, even if they are up. One that keeps failing would cause copy after copy. */
  onProbation(document: ClusterDocument): readonly NodeId[] {
    // Without repairs there are no samples, which would end it.
    return hasRepairs(document) ? [...this.#probation.keys()] : [];
  }

  /** The nodes with which the group must plan as if they were down. */
  absentFrom(document: ClusterDocument, group: GroupSpec): readonly NodeId[] {
    const full = hasRepairs(document) ? newcomersOf(group).filter((id) => this.#full.includes(id)) : [];
    const avoided = this.onProbation(document).filter((id) => !membersOf(group).includes(id));
    const view = this.#options.view();
    return [...silentIn(view), ...unfitFor(view, group), ...avoided, ...full];
  }

  /**
   * Whether the nodes that get a replica in `after` have room for it. The next plans avoid those that do not. A node that is
   * lent a role would otherwise refuse the writes of its own shard too.
   */
  async hasRoom(before: ClusterDocument, after: ClusterDocument): Promise<boolean> {
    if (!hasRepairs(before)) return true;
    const lacking = await Promise.all(before.groups.flatMap((old) => {
      const added = newcomersOf(groupIn(after, old.id)!).filter((node) => !membersOf(old).includes(node));
      return added.map((node) => this.#lacksRoom(before, old.id, node, false));
    }));
    return !lacking.includes(true);
  }

  /** Call this when a group has changed its roles while these nodes were down. */
  noteChange(document: ClusterDocument, before: GroupSpec, after: GroupSpec, down: readonly NodeId[]): void {
    const dropped = membersOf(before).filter((id) => down.includes(id) && !membersOf(after).includes(id));
    for (const id of dropped) this.#avoid(id, Math.min(waitMsOf(document, before.id, id) ?? 0, probationMs));
  }

  /** Call this every `sampleMs`. */
  async sample(document: ClusterDocument): Promise<void> {
    const view = this.#options.view();
    const down = silentIn(view);
    for (const [id, leftMs] of this.#probation) {
      if (leftMs <= 0) this.#probation.delete(id);
      else if (!down.includes(id)) this.#probation.set(id, leftMs - sampleMs);
    }
    const silent = view.peers.filter(({ node }) => down.includes(node));
    for (const [id, backoff] of this.#backoffs) {
      if ((backoff.leftMs -= sampleMs) <= 0) this.#backoffs.delete(id);
    }
    this.#backOff(document);
    const watched = silent.length === 0 && view.sick === undefined ? [] : view.groups;
    const led = watched.filter(({ coordinates }) => coordinates !== 0);
    this.#silences = new Map(watched.map(({ group, coordinator }) => [
      group,
      new Map(silent.map(({ node, lastSeenAt }) => {
        const before = this.#silences.get(group)?.get(node);
        // Without a coordinator, this node may be the one that is cut off.
        const addedMs = coordinator === 0 ? 0 : sampleMs;
        // A node that was heard between two samples begins again.
        return [node, { lastSeenAt, ms: before?.lastSeenAt === lastSeenAt ? before.ms + addedMs : 0 }];
      })),
    ]));
    // After an outage, the first nodes to return must not get the roles of those that are about to.
    for (const { group } of led) {
      for (const [node, { ms }] of this.#silences.get(group)!) {
        const waitMs = waitMsOf(document, group, node) ?? Infinity;
        if (ms >= waitMs) this.#avoid(node, Math.min(waitMs, probationMs));
      }
    }
    this.#options.reportRepairs?.(led.flatMap(({ group }) => this.#reports(document, group)));
    await Promise.all([
      this.#findFull(document, down),
      ...led.map(({ group }) => this.#repair(document, group)),
    ]);
  }

  rest(): void {
    this.#silences.clear();
    this.#strained = [];
    this.#options.reportRepairs?.([]);
  }

  /** Counts the replacements that load may have caused. Every voter does, since load also changes the coordinator. */
  #backOff(document: ClusterDocument): void {
    // This node may have committed a version that it has yet to adopt.
    if (document.version < this.#version) return;
    this.#version = document.version;
    for (const { group, node } of this.#strained) {
      if (!demoted(group, groupIn(document, group.id) ?? group).includes(node)) continue;
      if (this.#isDead(document, group.id, node, 1)) continue;
      const count = (this.#backoffs.get(group.id)?.count ?? 0) + 1;
      this.#backoffs.set(group.id, { count, leftMs: backoffMs });
      // Without its role, the node may look healthy.
      this.#avoid(node, (waitMsOf(document, group.id, node) ?? 0) * backoffFactor ** count);
    }
    const view = this.#options.view();
    this.#strained = view.sick === undefined
      ? []
      : allGroups(document).flatMap((group) =>
        membersOf(group).flatMap((node) => {
          const sickness = sicknessOf(view, group.id, node);
          return sickness !== undefined && mayBeLoad(sickness) ? { group, node } : [];
        })
      );
  }

  #avoid(node: NodeId, forMs: number): void {
    if (forMs > (this.#probation.get(node) ?? 0)) this.#probation.set(node, forMs);
  }

  /** A copy to a full disk never ends. In a region without shards every node has a replica, so no other could take it. */
  async #findFull(document: ClusterDocument, down: readonly NodeId[]): Promise<void> {
    const copies = document.groups.filter(({ id, next }) =>
      next !== undefined && policyOf(document, id)?.shards !== undefined && hasRepairs(document) &&
      this.#options.view().groups.some(({ group, coordinates }) => group === id && coordinates !== 0)
    ).flatMap((group) =>
      newcomersOf(group).filter((node) => !down.includes(node)).map((node) => ({ group: group.id, node }))
    );
    const areFull = await Promise.all(
      copies.map(({ group, node }) => this.#lacksRoom(document, group, node, true)),
    );
    this.#full = copies.filter((_, at) => areFull[at]).map(({ node }) => node);
  }

  async #lacksRoom(
    document: ClusterDocument,
    group: GroupId,
    node: NodeId,
    isCopying: boolean,
  ): Promise<boolean> {
    const { services, log } = this.#options;
    const shortage = await replicaShortage(services.context, { group, node, isCopying });
    if (shortage === null) {
      this.#reported.delete(node);
      return false;
    }
    MARK: mark?.("repair: a node has no room for a replica", !isCopying, group);
    MARK: mark?.("repair: a newcomer's disk is full", isCopying, group);
    this.#avoid(
      node,
      isCopying ? copyAgainMs : Math.min(askAgainMs, waitMsOf(document, group, node) ?? Infinity),
    );
    if (!this.#reported.has(node)) log(noRoomText(document, group, node, shortage));
    this.#reported.add(node);
    return true;
  }

  async #repair(document: ClusterDocument, id: GroupId): Promise<void> {
    const { configStore } = this.#options;
    const planned = this.#plan(document, id);
    if (planned === document || !await this.hasRoom(document, planned)) {
      return void this.#uninformed.delete(id);
    }
    const membersIn = (one: ClusterDocument): string => membersOf(groupIn(one, id)!).join();
    let before: ClusterDocument | undefined;
    let troubles: readonly Trouble[] = [];
    const after = await configStore.change((current) => {
      let next = this.#plan(current, id);
      // The room of other nodes has not been checked.
      if (next !== current && membersIn(next) !== membersIn(planned)) next = current;
      before = next === current ? undefined : current;
      troubles = this.#troubles(current, id);
      MARK: mark?.("repair: about to replace a member", next !== current && id !== metaId, id);
      return next;
    }, { actor: "automatic" }).catch(nullIfHostUnknown);
    if (after === null) return void this.#uninformed.add(id);
    this.#uninformed.delete(id);
    this.#backOff(after);
    if (before !== undefined) this.#onCommitted(before, groupIn(after, id)!, troubles);
  }

  #onCommitted(before: ClusterDocument, is: GroupSpec, troubles: readonly Trouble[]): void {
    const { view, onRepair, log } = this.#options;
    const [{ id }, was] = [is, groupIn(before, is.id)!];
    const by = namesOf(before, demoted(is, was));
    if (id !== metaId && demoted(was, is).length === 0) {
      return log(
        `Group ${is.name} gets a replica without a vote on ${by.join(" and ")}, since no vote can move`,
      );
    }
    MARK: mark?.("repair: a silent member is being replaced", id !== metaId, id);
    MARK: mark?.("repair: a silent voter of the configuration is being replaced", id === metaId, id);
    this.noteChange(before, was, is, silentIn(view()));
    const replaced = troubles.filter(({ node }) => demoted(was, is).includes(node));
    const symptom = replaced[0]?.symptom ?? "silent";
    onRepair?.({
      group: is.name,
      silent: namesOf(before, replaced.map(({ node }) => node)),
      by,
      silentMs: Math.max(0, ...replaced.map(({ ms }) => ms)),
      ...symptom !== "silent" && { symptom },
    });
  }

  /** The silent and sick members of the group, if this node coordinates it. */
  #troubles(document: ClusterDocument, id: GroupId): Trouble[] {
    const view = this.#options.view();
    const [group, seen] = [groupIn(document, id), view.groups.find((one) => one.group === id)];
    if (group === undefined || !seen?.coordinates) return [];
    const down = silentIn(view);
    const members = id === metaId ? [...new Set([...group.acceptors, ...seen.acceptors])] : membersOf(group);
    return members.flatMap((node): Trouble[] => {
      const waitMs = waitMsOf(document, id, node) ?? Infinity;
      const [sickness, silentMs] = [sicknessOf(view, id, node), this.#silences.get(id)?.get(node)?.ms ?? 0];
      if (down.includes(node) && (sickness === undefined || silentMs >= waitMs)) {
        return [{ node, symptom: "silent", ms: silentMs, leftMs: waitMs - silentMs }];
      }
      if (sickness === undefined) return [];
      const { symptom, ms } = sickness;
      const factor = mayBeLoad(sickness) ? backoffFactor ** (this.#backoffs.get(id)?.count ?? 0) : 1;
      // A node that is up may have had its last outage.
      const leastMs = symptom === "intermittent" && !down.includes(node) ? sampleMs : -Infinity;
      return [{ node, symptom, ms, leftMs: Math.max(waitMs * factor - ms, leastMs) }];
    });
  }

  /** The view without the symptoms of nodes that have been silent for long. A node that dies while sick never loses them. */
  #viewFor(document: ClusterDocument, id: GroupId): HealthView {
    const view = this.#options.view();
    const sick = view.sick?.filter(({ node }) => !this.#isDead(document, id, node, backoffFactor));
    return { ...view, sick: sick ?? [] };
  }

  /** Whether the node has been silent for this many of the group's waits, even if it is never replaced. */
  #isDead(document: ClusterDocument, group: GroupId, member: NodeId, waits: number): boolean {
    const node = document.nodes.find(({ id }) => id === member);
    const waitMs = node && policyWaitMsOf(document, group, node);
    return (this.#silences.get(group)?.get(member)?.ms ?? 0) >= waits * (waitMs ?? Infinity);
  }

  /** Returns the same document unless this node should repair the group now. */
  #plan(document: ClusterDocument, id: GroupId): ClusterDocument {
    const view = this.#viewFor(document, id);
    const due = this.#troubles(document, id).filter((one) =>
      one.leftMs <= 0 && !isOverload(document, view, one)
    );
    if (due.length === 0) return document;
    const [group, policy] = [groupIn(document, id)!, policyOf(document, id)];
    if (
      policy && awaitsTurn(document, policy, group, view) && due.every(({ leftMs }) => -leftMs < turnMsMax)
    ) {
      MARK: mark?.("repair: a shard waits for its turn", true, id);
      return document;
    }
    const next = this.#replacing(document, group, due);
    if (next !== document || policy === undefined) return next;
    // The extra copy is dropped whenever the member responds.
    const lost = due.filter(({ node }) => sicknessOf(view, id, node)?.symptom !== "intermittent")
      .filter(({ symptom }) => symptom === "silent").map(({ node }) => node);
    return withGroupReplaced(
      document,
      withExtraCopy(document, policy, group, this.absentFrom(document, group), lost),
    );
  }

  /** Replaces all these members, or else one: there may be too few spares, and a sick voter does not hold up a change. */
  #replacing(
    document: ClusterDocument,
    group: GroupSpec,
    troubles: readonly Trouble[],
    absent: readonly NodeId[] = this.absentFrom(document, group),
  ): ClusterDocument {
    const without = (some: readonly Trouble[]): ClusterDocument => {
      const failed = some.map(({ node }) => node);
      if (group.id === metaId) {
        const { acceptors } = this.#options.view().groups.find((seen) => seen.group === metaId)!;
        const voters = repairedVoters(document, [...absent, ...failed], acceptors);
        return voters === null ? document : setMetaVoters(document, voters);
      }
      const policy = policyOf(document, group.id)!;
      // A node that has a shard already would be slower still.
      const busy = some.every(({ symptom }) => symptom === "slow")
        ? groupsOfShards(document, policy).flatMap(membersOf).filter((id) => !membersOf(group).includes(id))
        : [];
      return withGroupReplaced(
        document,
        repaired(document, policy, group, [...absent, ...busy, ...failed], failed),
      );
    };
    const singles = troubles.length > 1 ? troubles : [];
    return singles.reduce((next, one) => next === document ? without([one]) : next, without(troubles));
  }

  /** The members that are never replaced follow from the view, and are not reported here. */
  #reports(document: ClusterDocument, id: GroupId): UnmetReason[] {
    const troubles = this.#troubles(document, id).filter(({ leftMs }) => leftMs < Infinity);
    const group = groupIn(document, id)!;
    // Where every node has a replica, only votes move.
    const isFixed = (node: NodeId): boolean =>
      !group.acceptors.includes(node) &&
      (id === metaId || !document.regions!.some(({ shards }) => shards !== undefined));
    return troubles.filter(({ node }) => !isFixed(node))
      .map((trouble) =>
        reportOf(document, group, trouble, this.#prospect(document, group, trouble, troubles))
      );
  }

  /** Runs the planner ahead of time, so that no repair is promised that it would not make. */
  #prospect(
    document: ClusterDocument,
    group: GroupSpec,
    trouble: Trouble,
    all: readonly Trouble[],
  ): Prospect {
    const [view, policy] = [this.#viewFor(document, group.id), policyOf(document, group.id)];
    if (view.groups.some((seen) => seen.group === metaId && seen.missing.length > 0)) {
      return "no-configuration";
    }
    if (isOverload(document, view, trouble)) return "overload";
    if (trouble.leftMs <= 0 && this.#uninformed.has(group.id)) return "unknown-host";
    const absent = this.absentFrom(document, group);
    const successors = (
      without: readonly NodeId[],
      troubles: readonly Trouble[] = all,
    ): readonly NodeId[] | null => {
      const next = groupIn(this.#replacing(document, group, troubles, without), group.id)!;
      return demoted(group, next).includes(trouble.node) ? demoted(next, group) : null;
    };
    // A node without room is asked again from time to time, which is no reason for a promise.
    const cramped = [...this.#reported].filter((id) => !membersOf(group).includes(id));
    const by = successors([...absent, ...cramped]);
    if (by !== null) {
      return { by, awaitsTurn: policy !== undefined && awaitsTurn(document, policy, group, view) };
    }
    if (policy === undefined) return "no-gain";
    if (successors(absent.filter((id) => !cramped.includes(id))) !== null) return "no-room";
    if (successors(absent.filter((id) => !group.acceptors.includes(id)), [trouble]) !== null) {
      return "other-voter";
    }
    if (trouble.symptom === "slow") return "no-spare";
    const { region } = document.nodes.find(({ id }) => id === trouble.node)!;
    const hasOthers = group.acceptors.includes(trouble.node) &&
      document.nodes.some((node) =>
        node.region === region && canVote(node) && !node.isDrained &&
        ![...absent, ...group.acceptors].includes(node.id)
      );
    return hasOthers ? "no-domain" : "no-node";
  }
}

/** Whether too much load could have this effect. */
function mayBeLoad({ symptom }: Pick<Trouble, "symptom">): boolean {
  return symptom !== "silent" && symptom !== "disk-full";
}

/** If more than a third of a region's hosts have such symptoms, the cause is load or this node, and not the member. */
function isOverload(document: ClusterDocument, { sick = [] }: HealthView, trouble: Trouble): boolean {
  if (!mayBeLoad(trouble)) return false;
  const { region } = document.nodes.find(({ id }) => id === trouble.node)!;
  const near = document.nodes.filter((node) => node.region === region).map(({ id }) => id);
  const affected = near.filter((id) => sick.some((one) => one.node === id && mayBeLoad(one)));
  const hostsOf = (ids: readonly NodeId[]): number => failingTogether(document, "hosts", ids).length;
  return hostsOf(affected) > Math.max(1, hostsOf(near) / 3);
}

function noRoomText(document: ClusterDocument, group: GroupId, node: NodeId, shortage: Shortage): string {
  const name = namesOf(document, [node])[0]!;
  const reason = shortage.neededBytes === 0 ? `its disk is full. Free space there` : lackText(name, shortage);
  return `Cannot give ${name} a replica of group ${
    groupName(document, group)
  }: ${reason}, or add a node. Other nodes are tried meanwhile`;
}

/** Whether some group replaces its silent members. */
export function hasRepairs({ regions = [] }: ClusterDocument): boolean {
  return regions.some((policy) => replaceAfterMsOf(policy) !== null);
}

/** Null if the member is never replaced. */
function waitMsOf(document: ClusterDocument, group: GroupId, member: NodeId): number | null {
  const node = document.nodes.find(({ id }) => id === member);
  if (node === undefined || node.isDrained || !canVote(node)) return null;
  return policyWaitMsOf(document, group, node);
}

/** Global data and the configuration follow the policy of the member's region. */
function policyWaitMsOf(document: ClusterDocument, group: GroupId, node: ClusterNode): number | null {
  const own = policyOf(document, group);
  const policy = group === metaId || own !== undefined && isGlobal(own)
    ? document.regions?.find(({ name }) => name === node.region)
    : own;
  return policy === undefined ? null : replaceAfterMsOf(policy);
}

function groupIn({ groups, meta }: ClusterDocument, id: GroupId): GroupSpec | undefined {
  return id === metaId ? meta : groups.find((group) => group.id === id);
}
