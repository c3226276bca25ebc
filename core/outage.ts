/** Whether a group lacks a quorum, as far as this node can tell. This decides when requests fail, never what is ordered. */
import type { Context } from "./context.ts";
import type { Directory } from "./directory.ts";
import type { Group } from "./group/group.ts";
import { missingIn } from "./group/view.ts";
import type { GroupId, Millis, NodeId } from "./ids.ts";

export interface Outage {
  /** The acceptors that cannot be reached, or are among `emptied`. */
  readonly missing: readonly NodeId[];
  /** Those that are up, but cannot regain the votes that they have lost. Absent if there are none. */
  readonly emptied?: readonly NodeId[];
  /**
   * The time of the last contact with any of them. In the future while the cluster is starting: see
   * `Peers.silentSince`.
   */
  readonly since: Millis;
  /** The remaining acceptors can confirm reads, as one of two can. */
  readonly confirmsReads: boolean;
}

/** Null also during an election that the reachable acceptors can win. `group`: undefined if this node is no member. */
export function outageOf(
  context: Context,
  id: GroupId,
  group: Group | undefined,
  directory: Directory,
): Outage | null {
  if (group !== undefined && group.lease.holder !== 0) return null;
  if ((group?.shape.isFollower ?? true) && directory.ballotOf(id) !== 0) return null;
  const { topology, peers, now } = context;
  const spec = group?.spec ?? topology.groups.find((one) => one.id === id);
  if (spec === undefined) return null;
  const { acceptors, q1, q2 } = spec;
  const missing = group ? missingIn(group) : acceptors.filter((node) => peers.suspected(node, now));
  const left = acceptors.length - missing.length;
  if (missing.length === 0 || group === undefined && left >= Math.max(q1, q2)) return null;
  const emptied = missing.filter((node) => !peers.suspected(node, now));
  return {
    missing,
    ...emptied.length > 0 && { emptied },
    since: Math.max(
      ...missing.map((node) =>
        emptied.includes(node) ? group!.rejoining.stalledSince : peers.silentSince(node)
      ),
    ),
    confirmsReads: left > acceptors.length - q2,
  };
}
