/** Changes of a group's acceptors and quorums. Each one begins a new epoch. */
import type { Epoch, Quorums } from "../../../core/epoch.ts";
import type { NodeId } from "../../../core/ids.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";

/** Returns the requested quorums. The default is the group's current sizes if they still fit, otherwise majorities. */
export function quorumsOf(
  group: GroupSpec,
  acceptors: readonly NodeId[],
  { q1, q2 }: { readonly q1?: number | undefined; readonly q2?: number | undefined },
): Quorums {
  const count = acceptors.length;
  const keeps = q1 === undefined && q2 === undefined && count === group.acceptors.length;
  const majority = Math.floor(count / 2) + 1;
  const second = keeps ? group.q2 : q2 ?? (q1 === undefined ? majority : Math.max(1, count - q1 + 1));
  const first = keeps ? group.q1 : q1 ?? (q2 === undefined ? majority : Math.max(1, count - second + 1));
  return { acceptors, q1: first, q2: second };
}

/** Returns the same object if nothing changes. */
export function withVoters(group: GroupSpec, quorums: Quorums): GroupSpec {
  const { acceptors, q1, q2, epoch, founders = { acceptors, q1, q2 } } = group;
  if (JSON.stringify({ acceptors, q1, q2 }) === JSON.stringify(quorums)) return group;
  const next: Epoch = { number: (epoch?.number ?? 0) + 1, ...quorums };
  const members = [...new Set([...group.members, ...quorums.acceptors])];
  return { ...group, ...quorums, founders, epoch: next, members };
}

/** Whether the configured acceptors have taken over, as far as this node knows. */
export function hasBegun({ id, epoch }: GroupSpec, view: NodeView): boolean {
  return (everyGroup(view).find(({ group }) => group === id)?.epoch ?? 0) >= (epoch?.number ?? 0);
}

/** Whether they have also decided an entry. Until then, only their predecessors may know that they have taken over. */
export function hasSettled(group: GroupSpec, view: NodeView): boolean {
  return hasBegun(group, view) &&
    !everyGroup(view).some((seen) => seen.group === group.id && seen.isUnsettled);
}
