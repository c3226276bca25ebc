/** The quota `ranges`: how many separate parts of a prefix may be placed in one region. */
import type { GroupId } from "../../../core/ids.ts";
import { type KeyRange, normalized, withoutRange, withRange } from "../../../core/key_ranges.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupName } from "../../../core/topology.ts";
import { textBinary } from "../../../services/memory/text.ts";
import { queuedMax, refuseJob } from "../changes/move_jobs.ts";
import { type ClusterDocument, isActive, type KeyMove, type MoveJob, movesOf } from "../document/document.ts";
import { policyOf, shardsOf } from "../document/policy.ts";
import { prefixRange } from "../document/prefixes.ts";
import { allWithin, contains, overlap } from "../document/ranges.ts";
import { quote } from "../document/refusals.ts";
import type { Facts } from "./rule.ts";

export function checkRangeQuota(before: ClusterDocument, after: ClusterDocument, { quotas }: Facts): void {
  if (!quotas?.all.length) return;
  const started = placementsIn(after).filter((one) =>
    "id" in one ? one.id > (before.moveJobsStarted ?? 0) : one.number > (before.moves ?? 0)
  );
  for (const move of started) {
    for (const { prefix: binary, limits: { ranges: limit } } of quotas.matches(textBinary(move.from))) {
      const prefix = `${move.from.split("/", binary.split("/").length - 1).join("/")}/`;
      const whole = prefixRange(prefix);
      // A move of the whole prefix joins its parts.
      if (limit === undefined || contains(move, whole)) continue;
      // Parts that go back and forth leave no range, but would fill the queue that all tenants share.
      if (placementsIn(before).filter((one) => contains(whole, one)).length >= limit + queuedMax) {
        refuseJob(`${limit + queuedMax} moves of ${quote(prefix)} are in progress or waiting`);
      }
      const usage = rangesBeside(before, whole, move.target);
      if (rangesBeside(after, whole, move.target) <= Math.max(limit, usage)) continue;
      const where = policyOf(after, move.target)?.name ?? groupName(after, move.target);
      throw errorFrom("too-large", {
        kind: "quota",
        action: "start the move",
        text: `the quota of ${
          quote(prefix)
        } limits its key ranges in ${where} to ${limit}, and it has ${usage}`,
        remark: ". Nothing was changed; place the whole prefix, which joins its ranges",
      }, { facts: { prefix, quota: "ranges", limit, usage } });
    }
  }
}

/** What will give keys another owner, in that order. A job that empties a group divides no range. */
function placementsIn(document: ClusterDocument): readonly (KeyMove | MoveJob)[] {
  return [
    ...movesOf(document).filter((move) => isActive(move) && move.job === undefined),
    ...(document.moveJobs ?? []).filter(({ source }) => source === undefined),
  ];
}

/** The parts of `whole` in this group and its fellow shards, once all moves have ended. The balancer's cuts do not count. */
function rangesBeside(document: ClusterDocument, whole: KeyRange, group: GroupId): number {
  const policy = policyOf(document, group);
  const homes = policy ? shardsOf(policy) : [group];
  const owned = document.groups.filter(({ id }) => homes.includes(id)).flatMap(({ keys }) =>
    allWithin(keys, whole)
  );
  return placementsIn(document).filter((move) => overlap(move, whole)).reduce(
    (ranges, move) =>
      (homes.includes(move.target) ? withRange : withoutRange)(ranges, allWithin([move], whole)[0]!),
    normalized(owned),
  ).length;
}
