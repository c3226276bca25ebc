/** One step of `kv.deleteRange`, in a group of this node. */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import type { Partitions } from "../call/partitions.ts";
import { kvService } from "../machines/command.ts";
import { encodeErase } from "../machines/kv/command.ts";
import type { KeyRange } from "../machines/keys.ts";
import type { KvResult } from "../machines/kv/outcome.ts";
import { rangeClaim } from "../machines/parking/claims.ts";
import { readable } from "../call/reads/blocked.ts";
import { ready } from "../call/ready.ts";
import { withoutConsistency } from "../log/find.ts";
import { arrived } from "./arrived.ts";
import { checkOwner } from "./owner.ts";
import { remapped } from "./remapped.ts";
import type { Share } from "./shares.ts";

export const deletingRange = (): string => "delete a range of keys";

/** Bound one command. */
export const erasedRangesMax = 1_000;
const rangesBytesMax = 256 << 10;

export interface Erasing {
  readonly group: GroupId;
  /** Sorted. */
  readonly ranges: readonly Share[];
  /** The ranges before this key are done. */
  readonly rest?: string | undefined;
}

export interface ErasedStep extends Pick<Erasing, "rest"> {
  readonly count: number;
  readonly more: boolean;
  readonly position: Position;
}

/** Orders one command. Returns null, once the topology shows it, if some of the keys have left the group. */
export async function erase(
  context: Context,
  partitions: Partitions,
  { group, ranges: shares, rest }: Erasing,
  options: CallOptions | undefined,
): Promise<ErasedStep | null> {
  const what = deletingRange;
  const { machine, replica } = context.replicas.kv(group);
  const owned = shares.map((share) => checkOwner(context, group, share, what()));
  const moved = async (key: string): Promise<null> => {
    await remapped(context, partitions, { key, group, what, options });
    return null;
  };
  const left = (): string | undefined =>
    owned.map((keys) => keys.leftIn(machine)).find((key) => key !== null);
  let ranges = owned.flatMap((keys) => keys.within({ from: rest ?? "", to: null }));
  let next: string | undefined;
  if (owned[0]!.hasGaps && (rest !== undefined || fittingIn(ranges) < ranges.length)) {
    // Empty ranges need no command. Only a current replica knows which they are.
    const { bounds } = owned[0]!;
    const limits = withoutConsistency(options);
    await ready(context, replica, limits, what, () => [rangeClaim(bounds)]);
    await arrived(context, { machine, replica }, bounds, limits, what);
    await readable(context, replica, rangeClaim(bounds), limits, what);
    const key = left();
    if (key !== undefined) return await moved(key);
    const occupied: KeyRange[] = [];
    for (const range of ranges) if (machine.count(range) > 0 && occupied.push(range) > erasedRangesMax) break;
    next = occupied[fittingIn(occupied)]?.from;
    ranges = occupied.length === 0 ? ranges.slice(0, 1) : occupied.slice(0, fittingIn(occupied));
  }
  const command = { service: kvService, group, bytes: encodeErase(ranges), what, options };
  const { result, position } = await order<KvResult>(context, command);
  if (result.kind !== "erased") return await moved(left() ?? ranges[0]!.from);
  const { count, more } = result;
  return more ? { count, more, position, rest } : { count, more: next !== undefined, position, rest: next };
}

/** How many of the ranges one command takes. */
function fittingIn(ranges: readonly KeyRange[]): number {
  let bytes = 0;
  const over = ranges.findIndex(({ from, to }, at) =>
    at === erasedRangesMax || (bytes += from.length + (to ?? "").length) > rangesBytesMax
  );
  return over === -1 ? ranges.length : over;
}
