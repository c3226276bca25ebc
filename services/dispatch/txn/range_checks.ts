/** What the check of a range needs from the replicas before it is ordered: a count, and the sum of its deadlines. */
import { formatPosition, latest, type Position } from "../../../core/position.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import type { KeyRange } from "../../machines/keys.ts";
import type { Operation } from "../../machines/txn/command.ts";
import { what } from "../../txn/steps.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Partitions } from "../../call/partitions.ts";
import { gatherCount } from "../gather/reads.ts";
import { unrenewedDeadlines } from "../../txn/renewals.ts";

type RangeCheck = Operation & { readonly kind: "unchanged" };

/** No range has this many entries, so a check with it fails. */
const unknownCount = Number.MAX_SAFE_INTEGER;

/**
 * The number of entries that a range had at a position. If the history no longer has it, the transaction is still
 * ordered: its idempotency key may show an earlier commit.
 */
export async function countSince(
  context: Context,
  partitions: Partitions,
  range: KeyRange,
  since: Position,
  { signal, timeoutMs }: CallOptions = {},
): Promise<number> {
  const options = { at: formatPosition(since), ...signal && { signal }, ...timeoutMs && { timeoutMs } };
  try {
    return (await gatherCount(context, partitions, range, options)).count;
  } catch (error) {
    if (error instanceof CarillonError && error.code === "compacted") return unknownCount;
    throw error;
  }
}

/** A check that is certain to fail is still ordered: the idempotency key may show an earlier commit. */
export async function withDeadlines(
  context: Context,
  check: RangeCheck,
  unrenewedSince: Position | undefined,
  { signal, timeoutMs }: CallOptions = {},
): Promise<RangeCheck> {
  if (unrenewedSince === undefined) return check;
  const { group, key: from, to, since } = check;
  const asked = { group, range: { from, to }, unrenewedSince, after: latest(since, unrenewedSince) };
  const options = { ...signal && { signal }, ...timeoutMs && { timeoutMs } };
  const deadlines = await context.peers.call(deadlinesCall, [group], asked, {
    what,
    options,
    avoidsLag: true,
  });
  return { ...check, deadlines };
}

const deadlinesCall = peerCall("txn.deadlines", unrenewedDeadlines);
