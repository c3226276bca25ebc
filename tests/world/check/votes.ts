/** When a check may begin an outage of its own, after the healing. */
import type { NodeId } from "../../../core/ids.ts";
import { remembers } from "../superblock.ts";
import type { World } from "../world.ts";

/** Whether every member votes, and still does after a restart. A removed node may never have voted, and never will. */
export function allMembersVote({ machines, members, faults }: World): boolean {
  const staying = [...machines.keys()].filter((node) => !members.departs(node));
  if (staying.length === machines.size) return faults.dataLoss.allRecovered;
  const votes = (node: NodeId): boolean => {
    const { incarnation, disk } = machines.get(node)!;
    return incarnation?.up === true && !incarnation.leaving && remembers(disk) &&
      incarnation.node!.wholeView().groups.every(({ acceptors, voting }) =>
        voting || !acceptors.includes(node)
      );
  };
  return faults.dataLoss.allRecovered || staying.every(votes);
}
