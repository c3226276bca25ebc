/**
 * Prepares etcd's counter for imported keys. A key's revisions are capped at the one that its write gets, and all keys that
 * are written before the counting begins get the same. Either would lose their order.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { parsePosition } from "../../../../core/position.ts";
import type { CallOptions } from "../../../../services/api.ts";
import {
  counterKey,
  decodeCounter,
  encodeCounter,
  jumpFrom,
} from "../../../../services/machines/kv/etcd_layout.ts";
import type { Service } from "../../../security/access/service.ts";

/** `created`: the highest creation revision among the keys. */
export async function countAbove(
  service: Service,
  created: number,
  options: () => CallOptions,
): Promise<void> {
  try {
    const entry = await service.kv.get(counterKey, options());
    // Without a counter, the revisions of these keys will be their timestamps.
    if (entry === null) return;
    const counter = decodeCounter(entry.bytes());
    if (counter === null && created === 0) return;
    if (counter?.writtenAt !== parsePosition(entry.version)!.major) {
      await begin(service, jumpFrom(Math.max(counter?.revision ?? 0, created)), options);
    } else if (counter.revision < created) {
      await service.kv.put(counterKey, encodeCounter({ ...counter, revision: created }), options());
    }
  } catch (error) {
    // A caller with a right on only some of etcd's keys must not compact the history of the others.
    if (!(error instanceof CarillonError) || error.code !== "forbidden") throw error;
  }
}

async function begin(service: Service, origin: number, options: () => CallOptions): Promise<void> {
  if (!await service.supports(3, options())) return;
  const { ok } = await service.txn().etcd(counterKey, { name: "begin", origin }).commit(options());
  if (ok) return;
  throw new CarillonError(
    "overloaded",
    "Cannot import etcd's keys: an undecided transaction holds some; none was written, so try again",
    { retryable: true, retryAfterMs: 100 },
  );
}
