/** The first half of `carillon recover --lose`: a survivor forces the groups of which it has the longest log. */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { lapsesMs } from "../../../core/roster.ts";
import { allGroups, groupById, type Topology } from "../../../core/topology.ts";
import { confirmLost, type Inquiry } from "../recovery/inquiry.ts";
import {
  confirmedGroupsToForce,
  forcedGroups,
  recoverCommand,
  type Situation,
} from "../recovery/recovery.ts";
import type { ForceSteps, Prepared } from "./force_steps.ts";

const lapsePollMs = 50;

export interface Forcing {
  readonly topology: Topology;
  readonly self: NodeId;
  /** Forces this node to become the group's only acceptor. */
  readonly force: (group: GroupId, prepared: Prepared) => void | Promise<void>;
  readonly forceSteps?: Pick<ForceSteps, "prepare" | "check">;
  readonly signal?: AbortSignal | undefined;
}

/** Returns the names of these groups, and of those that were forced earlier. */
export async function forceGroups(
  { topology, self, force, forceSteps, signal }: Forcing,
  lost: readonly string[],
  situation: () => Situation,
  inquiry: Inquiry,
): Promise<readonly string[]> {
  const { view, pause, reports } = inquiry;
  const command = `carillon ${recoverCommand(lost, situation().giveUp ?? [])}`;
  let prepared: Prepared = new Map();
  const groups = await confirmedGroupsToForce(self, lost, situation, async (ms, groups) => {
    await pause(ms).then(() => confirmLost(lost, inquiry));
    const began = reports.now();
    const { invited } = situation();
    prepared = await forceSteps?.prepare({ groups, lost, invited, command, signal }) ?? prepared;
    // The lost nodes may have returned during a long wait.
    if (reports.now() - began > ms) await confirmLost(lost, inquiry);
  });
  if (signal?.aborted) {
    throw errorFrom("cancelled", {
      action: "recover",
      text: "the caller cancelled the request",
      remark: ". Nothing was changed",
    });
  }
  const before = forcedGroups(topology, view());
  await Promise.all(groups.map((group) => force(group, prepared)));
  // A group with read leases begins its new epoch only when they have run out.
  const isLeased = (id: GroupId): boolean =>
    groupById(topology, id).leaseHolders !== undefined ||
    view().groups.some(({ group, leaseHolders }) => group === id && leaseHolders !== undefined);
  if (groups.some(isLeased)) await pause(lapsesMs + lapsePollMs);
  const incomplete = await forceSteps?.check(groups, prepared) ?? [];
  if (incomplete.length > 0) {
    throw errorFrom("timeout", {
      action: "repeat the hand-over of a move",
      text: incomplete.join("; "),
      remark: ". The group has a quorum again. Finish the recovery now, so that its repair finds such writes",
      next: command,
    }, { outcome: "applied", facts: { incomplete } });
  }
  return allGroups(topology).filter((group) => groups.includes(group.id) || before.includes(group))
    .map(({ name }) => name);
}
