/** Checks that a group still owns the keys that it is asked for. If not, the caller looks for them again. */
import type { GroupId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { keysMoving } from "../call/peers/redirects.ts";
import type { KeyRange } from "../machines/keys.ts";
import { remapped } from "./remapped.ts";

/** Whether this node's topology assigns all of the ranges to the group. The configuration group has its own key space. */
export function owns({ orderer }: Context, group: GroupId, ranges: readonly KeyRange[]): boolean {
  return group === metaId || ranges.every((range) => partitionsOf(orderer.topology).belongsTo(range, group));
}

export function checkOwner(
  context: Context,
  group: GroupId,
  ranges: readonly KeyRange[],
  what: string,
): void {
  if (!owns(context, group, ranges)) throw keysMoving(what);
}

/** For a key that the group has handed over. Throws once the topology shows where it is. */
export async function redirect(
  context: Context,
  group: GroupId,
  key: string,
  options: CallOptions | undefined,
  what: () => string,
): Promise<never> {
  await remapped(context, partitionsOf(context.orderer.topology), { key, group, what, options });
  throw keysMoving(what());
}
