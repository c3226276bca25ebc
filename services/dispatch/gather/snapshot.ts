/** Finds a position at which several key ranges can be read as one linearizable read (docs/design/transactions.md). */
import { CarillonError } from "../../../core/errors.ts";
import { groupName } from "../../../core/topology.ts";
import type { CallOptions, Version } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { gateOf } from "../../call/gate.ts";
import { parseAfter } from "../../call/arguments/parse.ts";
import { checkStrict, passedByAll } from "../../call/ordering/strict.ts";
import { rangesIn } from "../../kv/shares.ts";
import type { KeyRange } from "../../machines/keys.ts";
import { needsTimestamps } from "../../txn/errors.ts";
import { partsOf } from "./linearizable.ts";
import { linearizablePosition } from "./reads.ts";

export interface SnapshotRequest {
  readonly ranges: readonly KeyRange[];
  /** Included only as far as they are in the groups of `ranges`, so that they add no dependency on another group. */
  readonly optional: readonly KeyRange[];
}

export interface TakenSnapshot {
  readonly position: Version;
  /** The parts of the optional ranges that it includes. */
  readonly included: readonly KeyRange[];
}

export type TakeSnapshot = (request: SnapshotRequest, options?: CallOptions) => Promise<TakenSnapshot>;

const what = (): string => "take a snapshot";

export async function takeSnapshot(
  context: Context,
  { ranges, optional }: SnapshotRequest,
  options: CallOptions = {},
): Promise<TakenSnapshot> {
  const { topology } = context.orderer;
  const gate = gateOf(context);
  if (!gate.isOpen) {
    return await gate.pass(what, options, (rest) => takeSnapshot(context, { ranges, optional }, rest));
  }
  const groups = new Set(partsOf(context, ranges).map(({ group }) => group));
  if (groups.size > 1 && topology.order.merge !== "ts") {
    throw needsTimestamps([...groups].map((id) => groupName(topology, id)));
  }
  checkStrict(context, options);
  const included = partsOf(context, optional).filter(({ group }) => groups.has(group))
    // The bounds of a share enclose the keys of other groups.
    .flatMap((share) => share.digest === undefined ? share : rangesIn(context, share.group, share).ranges)
    .map(({ from, to }) => ({ from, to }));
  const position = await linearizablePosition(context, [...ranges, ...included], options);
  if (position === null) {
    throw new CarillonError("bad-request", `Cannot ${what()}: specify a range that has keys of some group`);
  }
  await passedByAll(context, parseAfter(position), "none", what, options);
  return { position, included };
}
