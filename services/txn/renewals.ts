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
import { deadlineSum, impossibleSum } from "../machines/txn/ranges.ts";
import { what } from "./steps.ts";

interface Asked {
  readonly group: GroupId;
  readonly range: KeyRange;
  readonly unrenewedSince: Position;
  /** The replica must have the checked entries, which may be newer than `unrenewedSince`. */
  readonly after: Position;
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
