/**
 * Times the silence of the members of the groups that this node coordinates, and commits their repair. It counts
 * samples, which the monotonic clock spaces. So a wrong wall clock or a pause of this node never shortens the wait.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { setMetaVoters } from "../changes.ts";
import type { ConfigStore } from "../config_store.ts";
import { type ClusterDocument, withGroupReplaced } from "../document.ts";
import { repairedVoters, silentIn } from "../placement.ts";
import { forcedGroups } from "../recovery.ts";
import { canVote, namesOf } from "../refusals.ts";
import { automatically } from "./automatic.ts";
import { isGlobal, policyOf, replaceAfterMsOf } from "./policy.ts";
import { awaitsTurn, demoted, repaired } from "./repair.ts";
import { membersOf } from "./roles.ts";

export const sampleMs = 2_000;
/** A copy that never ends, as on a full disk, holds up the repair of another shard only for this long. */
const turnMsMax = 3_600_000;
/** A member that was dropped for its silence gets a role again once it has been up for this long. */
const probationMs = 30_000;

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
  readonly onRepair?: (repair: Repair) => void;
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

  constructor(options: RepairerOptions) {
    this.#options = options;
  }

  /** The nodes that should get no new role, even if they are up. One that keeps failing would cause copy after copy. */
  onProbation(document: ClusterDocument): readonly NodeId[] {
    // Without repairs there are no samples, which would end it.
    return hasRepairs(document) ? [...this.#probation.keys()] : [];
  }

  /** Call this when a group has changed its roles while these nodes were down. */
  noteChange(document: ClusterDocument, before: GroupSpec, after: GroupSpec, down: readonly NodeId[]): void {
    const dropped = membersOf(before).filter((id) => down.includes(id) && !membersOf(after).includes(id));
    for (const id of dropped) {
      const waitMs = waitMsOf(document, before.id, id);
      if (waitMs !== null) this.#probation.set(id, Math.min(waitMs, probationMs));
    }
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
    await Promise.all(
      led.filter(({ group }) => this.#plan(document, group) !== document).map(({ group }) =>
        this.#repair(group)
      ),
    );
  }

  async #repair(id: GroupId): Promise<void> {
    const { configStore, view, onRepair } = this.#options;
    let before: ClusterDocument | undefined;
    const after = await configStore.change(automatically((current) => {
      const next = this.#plan(current, id);
      before = next === current ? undefined : current;
      return next;
    }));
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
    // A recovery in progress chooses the acceptors itself.
    if (failed.length === 0 || forcedGroups(document, view).length > 0) return document;
    if (id === metaId) {
      const voters = repairedVoters(document, down, seen.acceptors);
      return voters === null ? document : setMetaVoters(document, voters);
    }
    const policy = policyOf(document, id)!;
    if (awaitsTurn(document, policy, group, view) && failed.every((node) => overdueMs(node) < turnMsMax)) {
      MARK: mark?.("repair: a shard waits for its turn");
      return document;
    }
    return withGroupReplaced(document, repaired(document, policy, group, down, failed));
  }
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
