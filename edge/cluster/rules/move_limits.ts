/**
 * Bounds the unfinished moves and jobs. Those that wait for a group without a quorum take no room from the others.
 *
 * With one limit for all, placements into a region that is down would use it up. A share for each pair of groups would either grow
 * with the square of their number, or keep one region from using the whole rate. Refusing every move that needs such a group would
 * fail calls during a short outage. Even an empty range cannot be taken from an owner that is down: only the owner knows that it
 * is empty, and one that is cut off still accepts writes.
 */
import type { GroupId } from "../../../core/ids.ts";
import { groupName } from "../../../core/topology.ts";
import { lostIn } from "../../../core/view.ts";
import { blockedJobs } from "../changes/blocked_jobs.ts";
import { openMovesMax } from "../changes/keys.ts";
import { logMovesMax } from "../changes/log_moves.ts";
import { moveJobsMax, refuseJob } from "../changes/move_jobs.ts";
import {
  type ClusterDocument,
  groupsNeeded,
  type MoveProgress,
  movesOf,
  rivalsAmong,
} from "../document/document.ts";
import { refuse } from "../document/refusals.ts";
import type { Facts } from "./rule.ts";

/** Every change of the configuration rewrites them, for as long as the outage lasts. */
export const blockedJobsMax = 256;

export function checkMoveLimits(before: ClusterDocument, after: ClusterDocument, { view }: Facts): void {
  const check = (
    started: readonly MoveProgress[],
    all: readonly MoveProgress[],
    max: number,
    noun: string,
  ): void => {
    if (
      all.length <= max || started.every((move) => rivalsAmong(all, groupsNeeded(move), lostIn(view)) <= max)
    ) return;
    refuse(`${max} ${noun} are not finished yet, which is the limit`, "keys ls", { kind: "too-many-moves" });
  };
  const [moves, logMoves] = [movesOf(after), after.logMoves ?? []];
  check(moves.filter(({ number }) => number > (before.moves ?? 0)), moves, openMovesMax, "moves");
  check(logMoves.filter(({ id }) => id > (before.logBatches ?? 0)), logMoves, logMovesMax, "log moves");
  if ((after.moveJobs?.length ?? 0) > blockedJobsMax) checkJobs(before, after, lostIn(view));
}

function checkJobs(before: ClusterDocument, after: ClusterDocument, lost: readonly GroupId[]): void {
  const started = after.moveJobs!.filter(({ id }) => id > (before.moveJobsStarted ?? 0));
  if (started.length === 0) return;
  const blocked = blockedJobs(after, lost);
  for (const { id } of started) {
    const group = blocked.get(id);
    if (group === undefined && after.moveJobs!.length - blocked.size > moveJobsMax) {
      refuseJob(`${moveJobsMax} moves are in progress or waiting`);
    }
    if (group !== undefined && blocked.size > blockedJobsMax) {
      const name = groupName(after, group);
      refuseJob(
        `it needs group ${name}, which has no quorum, and ${blockedJobsMax} moves wait for one already`,
        name,
      );
    }
  }
}
