/**
 * Routes a command that addresses several groups. A spanning group orders it if there is one. Otherwise each
 * group orders it at the same position, which requires the merge `ts`.
 */
import type { GroupId } from "../../core/ids.ts";
import { groupById, spanningGroup } from "../../core/topology.ts";
import type { CallOptions, IdempotentOptions } from "../api.ts";
import type { Context } from "./context.ts";
import { idempotencyKeyMax, parseIdempotencyKey } from "./idempotency.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { Hash } from "../memory/hash.ts";
import { toBase64Url } from "../memory/text.ts";
import { noSpanningGroup } from "./parse.ts";

export interface Route {
  readonly group: GroupId;
  /** The groups that order the command. */
  readonly groups: readonly GroupId[];
  readonly isRelayed: boolean;
  readonly options: IdempotentOptions | undefined;
}

/**
 * Whether this node can propose a command in the group, and gets the result from its own replica. */
export function isLocal({ orderer: { topology, self } }: Context, id: GroupId): boolean {
  const { learners, proposers } = groupById(topology, id);
  return learners.includes(self) && proposers.includes(self);
}

/** Whether commands for other groups can go through their replicas: see services/relay. */
export function canRelay(
  { orderer, upgraded }: Context,
  options: CallOptions | undefined,
): boolean | Promise<boolean> {
  return orderer.topology.order.merge === "ts" && upgraded.supports(2, options);
}

/**
 * Throws `no-spanning-group`, or `joining` while some nodes may not support multi-group commands. `origins`: the groups
 * that the request would have addressed before its data moved, so that a retry has the same idempotency key.
 */
export async function routeTo(
  context: Context,
  ids: readonly GroupId[],
  what: () => string,
  options: IdempotentOptions | undefined,
  origins: readonly GroupId[] = ids,
): Promise<Route> {
  const { topology } = context.orderer;
  const carrier = spanningGroup(topology, ids);
  const scope = [...new Set(origins)].sort((a, b) => a - b);
  const idempotencyKey = options?.idempotencyKey;
  if (idempotencyKey !== undefined && scope.length > 1 && !carrier?.spans.length) {
    options = { ...options, idempotencyKey: keyAmong(idempotencyKey, scope) };
  }
  if (carrier !== null) return { group: carrier.id, groups: [carrier.id], isRelayed: false, options };
  if (topology.order.merge !== "ts") throw noSpanningGroup(context, ids);
  await context.upgraded.check(what, options);
  const groups = [...new Set(ids)].sort((a, b) => a - b);
  return {
    group: groups[0]!,
    groups,
    isRelayed: !groups.every((id) => isLocal(context, id)) && await canRelay(context, options),
    options,
  };
}

/**
 * Each group stores idempotency keys independently. If only one knew the key from an unrelated write, it
 * alone would treat the command as a retry. So the key is scoped to the set of groups.
 */
function keyAmong(key: string, groups: readonly GroupId[]): string {
  const name = `${parseIdempotencyKey(key)} (groups ${groups.join()})`;
  return name.length <= idempotencyKeyMax ? name : toBase64Url(binaryBytes(new Hash().text(name).digest()));
}
