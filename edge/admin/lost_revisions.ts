/**
 * A group that was forced to continue would hand out the etcd revisions of its lost writes again. From command level 4 on,
 * the announcement of the loss prevents that instead.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Kv } from "../../services/api.ts";
import { counterKey } from "../../services/machines/kv/etcd_layout.ts";

/** Any write of the counter makes it jump, and compacts the earlier revisions. */
export async function skipLostRevisions(kv: Kv): Promise<void> {
  try {
    if (await kv.get(counterKey, { consistency: "local" }) !== null) await kv.put(counterKey, "");
  } catch (cause) {
    if (!(cause instanceof CarillonError)) throw cause;
    throw new CarillonError(
      cause.code,
      `The recovery is complete, but etcd's lost revisions may be used again: ${cause.message}. ` +
        `If the cluster has etcd clients, run: carillon kv put ${counterKey} ""`,
      { outcome: "applied", retryable: false, cause },
    );
  }
}
