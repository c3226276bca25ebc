/** Checks a write against the `KeySpace` before it is ordered. */
import type { GroupId } from "../../core/ids.ts";
import type { CallOptions } from "../api.ts";
import { readable } from "./blocked.ts";
import { keyClaim } from "../machines/parking/claims.ts";
import type { Context } from "./context.ts";
import { indexFull } from "./key_space.ts";
import { ready } from "./ready.ts";

/** Throws `too-large` if the group has no room and the key does not exist. Null stands for a generated key. */
export async function refuseNewKey(
  context: Context,
  group: GroupId,
  key: string | null,
  what: () => string,
  options: CallOptions | undefined,
): Promise<void> {
  const full = context.keySpace.fullIndexOf(group);
  if (full === null) return;
  if (key !== null) {
    const { replica, machine } = context.replicas.kv(group);
    if (machine.versionOf(key) !== null) return;
    // Another node may have acknowledged the key already.
    const waiting = {
      ...options?.signal && { signal: options.signal },
      ...options?.timeoutMs !== undefined && { timeoutMs: options.timeoutMs },
    };
    await ready(context, replica, waiting, what);
    await readable(context, replica, keyClaim(key), waiting, what);
    if (machine.versionOf(key) !== null) return;
  }
  throw indexFull(what(), full);
}
