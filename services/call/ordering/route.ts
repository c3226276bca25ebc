/**
 * Routes a command that addresses several groups. A spanning group orders it if there is one. Otherwise each
 * group orders it at the same position, which requires the merge `ts`.
 */
import type { GroupId } from "../../../core/ids.ts";
import { spanningGroup } from "../../../core/topology.ts";
import type { IdempotentOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { idempotencyKeyMax, parseScopedKey } from "../idempotency/idempotency.ts";
import { plainKey } from "../../machines/idempotency/tenant.ts";
import { binaryBytes } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { toBase64Url } from "../../memory/text.ts";
import { noSpanningGroup } from "../group_names.ts";

export interface Route {
  readonly group: GroupId;
  /** The groups that order the command. */
  readonly groups: readonly GroupId[];
  readonly options: IdempotentOptions | undefined;
}

/**
 * Throws `no-spanning-group`. `origins`: the groups that the request would have addressed before its data moved, so
 * that a retry has the same idempotency key.
 */
export function routeTo(
  context: Context,
  ids: readonly GroupId[],
  options: IdempotentOptions | undefined,
  origins: readonly GroupId[] = ids,
): Route {
  const { topology } = context.orderer;
  const carrier = spanningGroup(topology, ids);
  const scope = [...new Set(origins)].sort((a, b) => a - b);
  const idempotencyKey = options?.idempotencyKey;
  if (idempotencyKey !== undefined && scope.length > 1 && !carrier?.spans.length) {
    options = { ...options, idempotencyKey: keyAmong(idempotencyKey, scope) };
  }
  if (carrier !== null) return { group: carrier.id, groups: [carrier.id], options };
  if (topology.order.merge !== "ts") throw noSpanningGroup(context, ids);
  const groups = [...new Set(ids)].sort((a, b) => a - b);
  return { group: groups[0]!, groups, options };
}

/**
 * Each group stores idempotency keys independently. If only one knew the key from an unrelated write, it
 * alone would treat the command as a retry. So the key is scoped to the set of groups.
 */
function keyAmong(key: string, groups: readonly GroupId[]): string {
  const name = `${parseScopedKey(key)} (groups ${groups.join()})`;
  if (name.length <= idempotencyKeyMax) return name;
  // The plain key must be the same with and without a tenant.
  const plain = plainKey(name);
  return plain.length <= idempotencyKeyMax
    ? plain
    : toBase64Url(binaryBytes(new Hash().text(plain).digest()));
}
