/** Which groups have lost history, and the announcement of that loss at the moment of a recovery. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { start } from "../../core/position.ts";
import type { GroupSpec, LostGroup, Topology } from "../../core/topology.ts";
import type { NodeView } from "../../core/view.ts";
import type { Context } from "../../services/call/context.ts";
import { announceLoss } from "../../services/losses/announce.ts";
import { isAnnounced, type LossId } from "../../services/machines/kv/losses.ts";

const pollMs = 10;
/** Long enough for read leases to run out, and for an election. */
const withinMs = 10_000;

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
 * Call immediately before this node forces the group, when it still knows how far its log is complete. The group serves
 * clients long before the recovery ends. If this fails, the repair at that end announces the loss.
 */
export async function announceForced(context: Context, id: GroupId, view: () => NodeView): Promise<void> {
  const { orderer, upgraded, requests, mono, after } = context;
  const group = orderer.topology.groups.find((one) => one.id === id);
  const seen = () => view().groups.find((one) => one.group === id);
  const before = seen();
  if (group === undefined || before === undefined || group.spans.length > 0 || !upgraded.reached(4)) return;
  // An earlier recovery whose announcement is missing has lost older history.
  const announced = context.replicas.kvs.get(id)?.machine.losses.all ?? [];
  const isOnlyLoss = recordedLosses(orderer.topology, group).every((one) => isAnnounced(announced, one));
  const wholeStamp = orderer.topology.order.merge === "ts" && { group: 0xffff, minor: 0xff };
  const since = isOnlyLoss ? { ...before.frontier, ...wholeStamp } : start;
  for (const end = mono() + withinMs; mono() < end && !requests.closed;) {
    await new Promise<void>((resolve) => after(pollMs, resolve));
    const { epoch } = seen() ?? before;
    try {
      if (epoch > before.epoch) {
        return await announceLoss(context, group, { cause: "recovery", epoch, since });
      }
    } catch (error) {
      if (!(error instanceof CarillonError)) return orderer.report(error);
    }
  }
}
