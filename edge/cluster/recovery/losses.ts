/** Which groups have lost history, and the announcement of that loss at the moment of a recovery. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { start } from "../../../core/position.ts";
import type { GroupSpec, LostGroup, Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { Context } from "../../../services/call/context.ts";
import { ownsCounter, revisionAfterLoss } from "../../../services/losses/revisions.ts";
import { kvService, stamp } from "../../../services/machines/command.ts";
import { encodeAnnounce, isAnnounced, type LossId } from "../../../services/machines/kv/losses.ts";

/** The local read waits only if this node has lost the configuration too. */
const readMs = 200;

export const givenUp: LossId = { cause: "give-up", epoch: 0 };

/** The losses that the configuration records. A group that spans others has no state in which to announce them. */
export function recordedLosses(topology: Topology, group: GroupSpec): readonly LossId[] {
  const { forcedEpoch, spans } = group;
  const isSuccessor = topology.lostGroups?.some((lost) => successorOf(topology, lost) === group);
  return spans.length > 0 ? [] : [
    ...isSuccessor ? [givenUp] : [],
    ...forcedEpoch === undefined ? [] : [{ cause: "recovery", epoch: forcedEpoch } as const],
  ];
}

/** Undefined if that has been removed or lost too. */
export function successorOf({ groups }: Topology, { name, successor }: LostGroup): GroupSpec | undefined {
  return groups.find((group) => successor === undefined ? group.name === name : group.id === successor);
}

/**
 * The command that this node logs as it forces the group, when it still knows how far its log is complete. Without one, the
 * repair at the end of the recovery announces the loss.
 */
export async function announcementOf(
  context: Context,
  id: GroupId,
  view: () => NodeView,
): Promise<Uint8Array | undefined> {
  const { orderer: { topology }, replicas } = context;
  const group = topology.groups.find((one) => one.id === id);
  const seen = view().groups.find((one) => one.group === id);
  if (group === undefined || seen === undefined || group.spans.length > 0) return;
  // An earlier recovery whose announcement is missing has lost older history.
  const announced = replicas.kvs.get(id)?.machine.losses.all ?? [];
  const isOnlyLoss = recordedLosses(topology, group).every((one) => isAnnounced(announced, one));
  const wholeStamp = topology.order.merge === "ts" && { group: 0xffff, minor: 0xff };
  const since = isOnlyLoss ? { ...seen.frontier, ...wholeStamp } : start;
  const epoch = Math.max(seen.epoch, group.epoch?.number ?? 0) + 1;
  try {
    const revision = ownsCounter(group) ? await revisionAfterLoss(context, { timeoutMs: readMs }) : 0;
    return stamp(encodeAnnounce({ cause: "recovery", epoch, since, until: start, revision }), kvService, 0);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
  }
}
