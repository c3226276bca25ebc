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
import { remapped } from "./remapped.ts";

export const deletingRange = (): string => "delete a range of keys";

/** Orders one command. Returns null, once the topology shows it, if some of the keys have left the group. */
export async function erase(
  context: Context,
  partitions: Partitions,
  group: GroupId,
  ranges: readonly KeyRange[],
  options: CallOptions | undefined,
): Promise<{ readonly count: number; readonly more: boolean; readonly position: Position } | null> {
  const what = deletingRange;
  const { moves } = context.replicas.kv(group).machine;
  const command = { service: kvService, group, bytes: encodeErase(ranges), what, options };
  const { result, position } = await order<KvResult>(context, command);
  if (result.kind === "erased") return { count: result.count, more: result.more, position };
  const key = ranges.map((range) => moves.leftOf(range)).find((key) => key !== null) ?? ranges[0]!.from;
  await remapped(context, partitions, { key, group, what, options });
  return null;
}
