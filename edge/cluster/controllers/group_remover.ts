/** A node's part in the removal of an empty group (docs/design/placement.md#removing-a-group). */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { majority } from "../../../core/quorum.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import { fenceGroup } from "../../../services/dispatch/logs/fence.ts";
import { fenceMessages } from "../../../services/multicast/fence.ts";
import type { Services } from "../../../services/services.ts";
import { closeGroup, endRemoval, unacknowledgedBy } from "../changes/removal.ts";
import type { ClusterDocument } from "../document/document.ts";
import { silentIn } from "../document/placement.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { chosenAmong } from "./move_driver.ts";

/** How many polls a node that is up gets to acknowledge. Its disk may be full or stalled. */
const patientPolls = 40;

export interface GroupRemoverOptions {
  readonly configStore: Pick<ConfigStore, "change">;
  readonly self: NodeId;
  readonly view: () => NodeView;
  readonly services: Pick<Services, "barrier" | "callsInFlight" | "context">;
  /** Checkpoints every replica that has changed since its last checkpoint. */
  readonly makeCheckpoints: () => Promise<void>;
  /** The names of the logs in a group. Throws CarillonError `unreachable` if this node cannot tell. */
  readonly logsIn: (group: string) => Promise<readonly string[]>;
}

interface Progress {
  /** Whether a call still waits that was in flight when this node learned of the removal. */
  readonly areWaiting: () => boolean;
  polls: number;
}

export class GroupRemover {
  readonly #options: GroupRemoverOptions;
  readonly #progress = new Map<GroupId, Progress>();

  constructor(options: GroupRemoverOptions) {
    this.#options = options;
  }

  /** Call with each configuration. */
  review({ groups }: ClusterDocument): void {
    for (const id of this.#progress.keys()) {
      if (groups.find((group) => group.id === id)?.closed === undefined) this.#progress.delete(id);
    }
  }

  /** Takes the next step for a closed group. Calls for one group must not overlap. */
  async poll(document: ClusterDocument, group: GroupSpec, signal: AbortSignal): Promise<void> {
    const { configStore, self, view, services, makeCheckpoints } = this.#options;
    const { id, closed = [] } = group;
    const progress = this.#progress.get(id) ?? { areWaiting: services.callsInFlight(), polls: 0 };
    this.#progress.set(id, progress);
    if (!closed.includes(self)) {
      if (progress.areWaiting()) return;
      // Transactions from before 0.1.2 can be replayed only with the state of all their groups.
      await makeCheckpoints();
      MARK: mark?.("group removal: a node has checkpointed the other groups", true, id);
      if (!signal.aborted) await configStore.change(closeGroup(id, self), { actor: "reconciler" });
    } else if (chosenAmong(document, view(), [], metaId) === self) {
      const absent = unacknowledgedBy(document, closed).map((node) => node.id);
      if (absent.length > 0 && !this.#canSpare(document, group, absent, progress.polls++)) return;
      MARK: mark?.("group removal: continues without a node", absent.length > 0, id);
      await fenceGroup(services.context, id, document);
      // An absent node may return, and win the elections of this group and another.
      const mayGetMessages = absent.length > 0 && !group.isNew && document.order.merge === "ts";
      if (mayGetMessages) await fenceMessages(services.context, id, document);
      await this.#complete(document, group);
    }
  }

  #canSpare(
    { groups }: ClusterDocument,
    group: GroupSpec,
    absent: readonly NodeId[],
    polls: number,
  ): boolean {
    const view = this.#options.view();
    if (!group.isNew && mayOrderMessages(group, absent, view)) return false;
    const silent = silentIn(view);
    // Those nodes may need a checkpoint from one that has acknowledged.
    const haveCheckpoints = groups.every(({ learners, closed, isNew }) =>
      closed !== undefined || isNew || learners.some((node) => !absent.includes(node))
    );
    return haveCheckpoints && (polls >= patientPolls || absent.every((node) => silent.includes(node)));
  }

  async #complete({ order }: ClusterDocument, { id, name, isNew }: GroupSpec): Promise<void> {
    const { configStore, self, services, logsIn } = this.#options;
    // Only this group's log records its commit votes, so the other groups must log their decisions first.
    if (order.merge === "ts" && !isNew) await services.barrier();
    const isEmpty = (await logsIn(name)).length === 0;
    MARK: mark?.("group removal: the catalog has been read", true, id);
    await configStore.change((current) => {
      // Otherwise the group has been open in between, and may have got a log.
      const isSameRemoval = current.groups.some((group) => group.id === id && group.closed?.includes(self));
      return isSameRemoval ? endRemoval(id, isEmpty)(current) : current;
    }, { actor: "reconciler" });
  }
}

/**
 * Whether nodes that take the group for open could acknowledge messages to it now: as its quorum, or as its coordinator, which
 * would otherwise miss the timestamps of multi-group commands.
 */
function mayOrderMessages(
  { id, acceptors, q2, epoch }: GroupSpec,
  absent: readonly NodeId[],
  view: NodeView,
): boolean {
  const seen = everyGroup(view).find(({ group }) => group === id);
  const among = (nodes: readonly NodeId[]): number => nodes.filter((node) => absent.includes(node)).length;
  if (seen === undefined || absent.includes(seen.coordinator) || among(acceptors) >= q2) return true;
  return seen.epoch < (epoch?.number ?? 0) && among(seen.acceptors) >= majority(seen.acceptors.length);
}
