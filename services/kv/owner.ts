/** Checks that a group still owns the keys that it is asked for. If not, the caller looks for them again. */
import type { GroupId } from "../../core/ids.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { keysMoving } from "../call/peers/redirects.ts";
import { OwnedKeys } from "./owned_keys.ts";
import { remapped } from "./remapped.ts";
import type { Share } from "./shares.ts";

/** Whether this node's topology assigns all of the shares to the group. The configuration group has its own key space. */
export function owns(context: Context, group: GroupId, shares: readonly Share[]): boolean {
  return group === metaId ||
    shares.every((share) =>
      share.digest === undefined
        ? partitionsOf(context.orderer.topology).belongsTo(share, group)
        : OwnedKeys.of(context, group, share) !== null
    );
}

/** Throws a redirect unless `owns` holds. */
export function checkOwner(context: Context, group: GroupId, share: Share, what: string): OwnedKeys {
  const owned = OwnedKeys.of(context, group, share);
  if (owned === null || !owned.hasGaps && !owns(context, group, [share])) throw keysMoving(what);
  return owned;
}

/** Whether the group's replica has handed over some of the keys, or this node's topology cannot tell which they are. */
export function haveLeft(context: Context, group: GroupId, shares: readonly Share[]): boolean {
  const { machine } = context.replicas.kv(group);
  return shares.some((share) => OwnedKeys.of(context, group, share)?.leftIn(machine) !== null);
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
