/** Waits until the topology names the new group of keys that have just moved. */
import type { GroupId } from "../../core/ids.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { Partitions } from "../call/partitions.ts";
import { polled } from "../call/pacing/polled.ts";

/**
 * Resolves when the key no longer maps to `group`, or has returned to it. Throws `timeout`. `isDone`: the
 * caller is retrying a write that was applied; otherwise nothing was written.
 */
export async function remapped(
  context: Context,
  partitions: Partitions,
  { key, group, what, options, isDone = false }: {
    readonly key: string;
    readonly group: GroupId;
    readonly what: () => string;
    readonly options: CallOptions | undefined;
    readonly isDone?: boolean;
  },
): Promise<void> {
  const isBack = (): boolean => context.replicas.kvs.get(group)?.machine.moves.hasLeft(key) === false;
  await polled(context, what, options, () => partitions.around(key)?.group !== group || isBack(), isDone);
}
