/**
 * A check with `unrenewedSince` (docs/design/transactions.md). A renewal keeps the entry's version, and only a
 * replica's history knows when it happened. So one replica checks up to its own position, and the command checks from there.
 */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, formatPosition, latest, type Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import { executed } from "../call/reads/blocked.ts";
import type { Context } from "../call/context.ts";
import { ready } from "../call/ready.ts";
import type { KeyRange } from "../machines/keys.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { isOnJob } from "../machines/txn/kinds.ts";
import { deadlineSum, impossibleSum } from "../machines/txn/ranges.ts";
import { type Step, what } from "./steps.ts";

interface Asked {
  readonly group: GroupId;
  readonly range: KeyRange;
  readonly unrenewedSince: Position;
  /** The replica must have the checked entries, which may be newer than `unrenewedSince`. */
  readonly after: Position;
}

/** Throws `joining` if a node of an earlier release might ignore such a check or `keepTtl`, or misread a step on a job. */
export function requireSupport(
  { upgraded }: Context,
  steps: readonly Step[],
  options: CallOptions | undefined,
): Promise<void> | undefined {
  if (upgraded.reached(5)) return undefined;
  if (steps.some(isOnJob)) {
    return upgraded.check(() => "delay, cancel or acknowledge a job in a transaction", options, 5);
  }
  if (upgraded.reached(4)) return undefined;
  if (steps.some((step) => "keepTtl" in step)) return upgraded.check(() => "keep a TTL", options, 4);
  if (!steps.some((step) => "unrenewedSince" in step)) return undefined;
  return upgraded.check(() => "check for renewals", options, 4);
}

/** The sum of the range's deadlines at this node's replica, or one that fails the check if an entry may have been renewed. */
export async function unrenewedDeadlines(
  context: Context,
  { group, range, unrenewedSince, after }: Asked,
  options: CallOptions,
): Promise<number> {
  const { replica, machine } = context.replicas.kv(group);
  await ready(context, replica, { ...options, consistency: "session", after: formatPosition(after) }, what);
  await executed(context, replica, rangeClaim(range), after, options, what);
  const { history } = machine;
  const knownFrom = latest(history.renewals.oldest, history.movedInAt(range.from, range.to));
  let mayBeRenewed = comparePositions(knownFrom, unrenewedSince) > 0;
  history.renewals.each(unrenewedSince, range, () => mayBeRenewed = true);
  return mayBeRenewed ? impossibleSum : deadlineSum(machine, range);
}
