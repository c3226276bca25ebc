/**
 * Times the silence of the members of the groups that this node coordinates, and commits their repair. It counts
 * samples, which the monotonic clock spaces. So a wrong wall clock or a pause of this node never shortens the wait.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { groupName, type GroupSpec, metaId, newcomersOf } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { replicaShortage } from "../../../services/call/replica_room.ts";
import { lackText, type Shortage } from "../../../services/call/room.ts";
import { setMetaVoters } from "../changes/membership.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { type ClusterDocument, withGroupReplaced } from "../document/document.ts";
import { repairedVoters, silentIn } from "../document/placement.ts";
import { canVote, namesOf } from "../document/refusals.ts";
import { isGlobal, policyOf, replaceAfterMsOf } from "../document/policy.ts";
import { awaitsTurn, demoted, repaired } from "../changes/regions/repair.ts";
import { membersOf } from "../changes/regions/roles.ts";

export const sampleMs = 2_000;
/** A copy that never ends holds up the repair of another shard only for this long. */
const turnMsMax = 3_600_000;
/** A node that was silent for too long gets a new role once it has been up for this long. */
const probationMs = 30_000;
/** A node without room is asked again after this time. One that a copy has filled waits longer, since it may cost another. */
const askAgainMs = 60_000;
const copyAgainMs = 3_600_000;

/** A repair that has been committed: the nodes in `by` get the roles of the `silent` ones. */
export interface Repair {
  readonly group: string;
  readonly silent: readonly string[];
  readonly by: readonly string[];
  readonly silentMs: number;
}

export interface RepairerOptions {
  readonly configStore: Pick<ConfigStore, "change">;
  readonly view: () => NodeView;
  readonly services: { readonly context: Pick<Context, "peers"> };
  readonly onRepair?: (repair: Repair) => void;
  readonly log: (sentence: string) => void;
}

interface Silence {
  readonly lastSeenAt: number;
  readonly ms: number;
}

export class Repairer {
  readonly #options: RepairerOptions;
  /** By group, for as long as this node has coordinated it. */
  #silences = new Map<GroupId, ReadonlyMap<NodeId, Silence>>();
  /** The time that each node on probation has left. */
  readonly #probation = new Map<NodeId, number>();
  /** The newcomers whose disks were full at the last sample. */
  #full: readonly NodeId[] = [];
  /** The nodes whose lack of room has been logged. */
  readonly #reported = new Set<NodeId>();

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
    return [...silentIn(this.#options.view()), ...avoided, ...full];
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
    const led = silent.length === 0 ? [] : view.groups.filter(({ coordinates }) => coordinates !== 0);
    this.#silences = new Map(led.map(({ group }) => [
      group,
      new Map(silent.map(({ node, lastSeenAt }) => {
        const before = this.#silences.get(group)?.get(node);
        // A node that was heard between two samples begins again.
        return [node, { lastSeenAt, ms: before?.lastSeenAt === lastSeenAt ? before.ms + sampleMs : 0 }];
      })),
    ]));
    // After an outage, the first nodes to return must not get the roles of those that are about to.
    for (const [group, silences] of this.#silences) {
      for (const [node, { ms }] of silences) {
        const waitMs = waitMsOf(document, group, node) ?? Infinity;
        if (ms >= waitMs) this.#avoid(node, Math.min(waitMs, probationMs));
      }
    }
    await Promise.all([
      this.#findFull(document, down),
      ...led.map(({ group }) => this.#repair(document, group)),
    ]);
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
    MARK: mark?.("repair: a node has no room for a replica", !isCopying);
    MARK: mark?.("repair: a newcomer's disk is full", isCopying);
    this.#avoid(
      node,
      isCopying ? copyAgainMs : Math.min(askAgainMs, waitMsOf(document, group, node) ?? Infinity),
    );
    if (!this.#reported.has(node)) log(noRoomText(document, group, node, shortage));
    this.#reported.add(node);
    return true;
  }

  async #repair(document: ClusterDocument, id: GroupId): Promise<void> {
    const { configStore, view, onRepair } = this.#options;
    const planned = this.#plan(document, id);
    if (planned === document || !await this.hasRoom(document, planned)) return;
    const membersIn = (one: ClusterDocument): string => membersOf(groupIn(one, id)!).join();
    let before: ClusterDocument | undefined;
    const after = await configStore.change((current) => {
      let next = this.#plan(current, id);
      // The room of other nodes has not been checked.
      if (next !== current && membersIn(next) !== membersIn(planned)) next = current;
      before = next === current ? undefined : current;
      MARK: mark?.("repair: about to replace a member", next !== current && id !== metaId);
      return next;
    }, { actor: "automatic" });
    if (before === undefined) return;
    MARK: mark?.("repair: a silent member is being replaced", id !== metaId);
    MARK: mark?.("repair: a silent voter of the configuration is being replaced", id === metaId);
    const [was, is] = [groupIn(before, id)!, groupIn(after, id)!];
    this.noteChange(before, was, is, silentIn(view()));
    const silences = this.#silences.get(id);
    const silent = demoted(was, is).filter((node) => silences?.has(node));
    onRepair?.({
      group: is.name,
      silent: namesOf(before, silent),
      by: namesOf(after, demoted(is, was)),
      silentMs: Math.max(0, ...silent.map((node) => silences!.get(node)!.ms)),
    });
  }

  /** Returns the same document unless this node should repair the group now. */
  #plan(document: ClusterDocument, id: GroupId): ClusterDocument {
    const view = this.#options.view();
    const [group, seen] = [groupIn(document, id), view.groups.find((one) => one.group === id)];
    if (group === undefined || !seen?.coordinates) return document;
    const down = silentIn(view);
    const members = id === metaId ? [...group.acceptors, ...seen.acceptors] : membersOf(group);
    const overdueMs = (node: NodeId): number =>
      (this.#silences.get(id)?.get(node)?.ms ?? 0) - (waitMsOf(document, id, node) ?? Infinity);
    const failed = members.filter((node) => down.includes(node) && overdueMs(node) >= 0);
    if (failed.length === 0) return document;
    if (id === metaId) {
      const voters = repairedVoters(document, down, seen.acceptors);
      return voters === null ? document : setMetaVoters(document, voters);
    }
    const policy = policyOf(document, id)!;
    if (awaitsTurn(document, policy, group, view) && failed.every((node) => overdueMs(node) < turnMsMax)) {
      MARK: mark?.("repair: a shard waits for its turn");
      return document;
    }
    const absent = this.absentFrom(document, group);
    return withGroupReplaced(document, repaired(document, policy, group, absent, failed));
  }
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

/** Null if the member is never replaced. Global data and the configuration follow the policy of the member's region. */
function waitMsOf(document: ClusterDocument, group: GroupId, member: NodeId): number | null {
  const node = document.nodes.find(({ id }) => id === member);
  if (node === undefined || node.isDrained || !canVote(node)) return null;
  const own = policyOf(document, group);
  const policy = group === metaId || own !== undefined && isGlobal(own)
    ? document.regions?.find(({ name }) => name === node.region)
    : own;
  return policy === undefined ? null : replaceAfterMsOf(policy);
}

function groupIn({ groups, meta }: ClusterDocument, id: GroupId): GroupSpec | undefined {
  return id === metaId ? meta : groups.find((group) => group.id === id);
}
