/** Remembers the reads that have just needed a read lock, so that repeating one skips an attempt that would fail. */
import type { GroupId, Millis } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";

const rememberedMs: Millis = 2_000;
const readsMax = 64;

const byNode = new WeakMap<
  Context,
  Map<string, { readonly groups: readonly GroupId[]; readonly until: Millis }>
>();

/** The groups that the read had to lock; usually none. */
export function recentContention(context: Context, read: () => string): readonly GroupId[] {
  const known = byNode.get(context)?.get(read());
  return known !== undefined && now(context) < known.until ? known.groups : [];
}

export function rememberContention(context: Context, read: () => string, groups: readonly GroupId[]): void {
  if ((byNode.get(context)?.size ?? readsMax) === readsMax) byNode.set(context, new Map());
  byNode.get(context)!.set(read(), { groups, until: now(context) + rememberedMs });
}

function now({ orderer }: Context): Millis {
  return orderer.multiGroup.clock().mono;
}
