/** Turns the token of a resend into the bound that its command carries. */
import { CarillonError, restated } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { parsePosition } from "../../../core/position.ts";
import type { CallOptions } from "../../api.ts";
import { readChecked } from "../../machines/idempotency/horizon.ts";
import type { Context } from "../context.ts";
import { resendsOf } from "./resends.ts";

interface Resent {
  readonly group: GroupId;
  readonly groups?: readonly GroupId[];
  readonly options: CallOptions | undefined;
}

/** See `Keyed.since`. */
export function resentSince(
  { orderer }: Context,
  { group, groups = [group] }: Resent,
  key: string,
  token: string,
): number {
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

/** For a lookup of the key's record outside its command. Passes it the bound of a resend, and repeats it after a refusal that `resolves`. */
export async function withSince<T>(
  context: Context,
  resent: Resent,
  key: string,
  lookUp: (since: number | undefined) => T | Promise<T>,
): Promise<T> {
  const resends = resendsOf(resent.options);
  for (;;) {
    const token = resends?.token;
    const since = token === undefined ? undefined : resentSince(context, resent, key, token);
    try {
      return await lookUp(since);
    } catch (error) {
      if (resends?.resolves(error)) continue;
      // The error of another node's read arrives with the outcome `none`.
      const isRefusal = error instanceof CarillonError && "checked" in error.facts;
      throw isRefusal ? restated(error, error.message, { outcome: "unknown" }) : error;
    }
  }
}
