/** Turns the token of a resend into the bound that its command carries. */
import type { GroupId } from "../../core/ids.ts";
import { parsePosition } from "../../core/position.ts";
import type { CallOptions } from "../api.ts";
import { readChecked } from "../machines/idempotency/horizon.ts";
import type { Context } from "./context.ts";

interface Resent {
  readonly group: GroupId;
  readonly groups?: readonly GroupId[];
  readonly options: CallOptions | undefined;
}

/** See `Keyed.since`. Undefined below command level 6, where a resend is like a first attempt. */
export async function resentSince(
  { upgraded, orderer }: Context,
  { group, groups = [group], options }: Resent,
  key: string,
  token: string,
): Promise<number | undefined> {
  if (!await upgraded.supports(6, options)) return undefined;
  let since = 0;
  for (const item of token.split(",")) {
    // Under `rr`, no write is ordered after its client's position.
    const after = orderer.topology.order.merge === "ts" ? parsePosition(item) : null;
    // Another group may have been asked by mistake, after the data had left it.
    const checked = readChecked(item, key);
    const isValid = checked !== null && groups.includes(checked.group);
    since = Math.max(since, after?.major ?? 0, isValid ? checked.major : 0);
  }
  return since;
}
