/** Range: reads, filters, sorts and limits, in etcd's order of these steps. */
import { contains } from "../../../../services/machines/keys.ts";
import { hasCode } from "../../../util/errors.ts";
import { codes, etcdError, RpcError } from "./errors.ts";
import { noBytes, storedKey, type StoredRange, storedRange } from "./layout.ts";
import type { KeyValue, RangeRequest, RangeResponse } from "./messages.ts";
import type { Snapshot } from "./snapshot.ts";

export type Found = Omit<RangeResponse, "header">;

/** A write of a transaction that its later reads have to see: a deleted range, or a put. */
export interface Write extends StoredRange {
  readonly kv?: KeyValue | undefined;
}

/** The keys and values that one call may hold in memory. */
export const readBytesMax: number = 256 << 20;
const overheadBytes = 200;

const unsorted = 0, descending = 2;
const sortFields = ["key", "version", "create_revision", "mod_revision", "value"] as const;

/** Counts what a call has read against `readBytesMax`. */
export class ReadBudget {
  #bytes = 0;

  spend(kv: KeyValue): KeyValue {
    if ((this.#bytes += kv.key.length + kv.value.length + overheadBytes) <= readBytesMax) return kv;
    const text = `Cannot read more than ${
      readBytesMax >> 20
    } MiB in one call; set a limit, and read in pages`;
    throw new RpcError(codes.resourceExhausted, text);
  }
}

/** `request.revision` must be positive. */
export async function rangeAtRevision(
  now: Snapshot,
  request: RangeRequest,
  budget: ReadBudget,
): Promise<Found> {
  const snapshot = await now.rewind(request.revision);
  try {
    return await range(snapshot, request, budget);
  } catch (error) {
    throw hasCode(error, "compacted") ? etcdError("compacted", error.message) : error;
  }
}

export async function range(
  snapshot: Snapshot,
  request: RangeRequest,
  budget: ReadBudget,
  writes: readonly Write[] = [],
): Promise<Found> {
  const { sort_order: order, keys_only: keysOnly } = request;
  const field = sortFields[request.sort_target]!;
  const keys = storedRange(request);
  const limit = request.limit > 0 ? request.limit : Infinity;
  // Without a sort order, etcd applies the limit before it sorts by another field.
  const wanted = !isFiltered(request) && (order === unsorted || field === "key") ? limit + 1 : Infinity;
  const reverse = field === "key" && order === descending;
  let kvs: KeyValue[] = [];
  let count: number | undefined;
  if (request.range_end.length === 0) {
    const entry = await snapshot.get(keys.from);
    if (entry !== null) kvs.push(budget.spend(snapshot.keyValueOf(entry)));
  } else if (request.count_only && writes.length === 0) count = await snapshot.count(keys);
  else {
    const dropsValues = (keysOnly || request.count_only) && field !== "value";
    const most = writes.length === 0 ? wanted : Infinity;
    for await (const entry of snapshot.list(keys, { limit: most, reverse })) {
      kvs.push(
        budget.spend(dropsValues ? withoutValue(snapshot.keyValueOf(entry)) : snapshot.keyValueOf(entry)),
      );
    }
    if (kvs.length === most) count = await snapshot.count(keys);
  }
  if (writes.length > 0) {
    kvs = kvs.filter((kv) => !isWritten(writes, kv))
      .concat(writes.flatMap(({ from, kv }) => kv !== undefined && contains(keys, from) ? [kv] : []))
      .sort((a, b) => compareValues(a.key, b.key) * (reverse ? -1 : 1));
  }
  count ??= kvs.length;
  if (request.count_only) return { kvs: [], more: false, count };
  kvs = isFiltered(request) ? kvs.filter((kv) => passes(kv, request)) : kvs.slice(0, wanted);
  if (field !== "key") {
    kvs.sort((a, b) => compareValues(a[field], b[field]) * (order === descending ? -1 : 1));
  }
  const page = kvs.slice(0, limit);
  return { kvs: keysOnly ? page.map(withoutValue) : page, more: kvs.length > limit, count };
}

export function isWritten(writes: readonly Write[], { key }: KeyValue): boolean {
  const stored = storedKey(key);
  return writes.some((write) => contains(write, stored));
}

function withoutValue(kv: KeyValue): KeyValue {
  return { ...kv, value: noBytes };
}

export function isFiltered(request: RangeRequest): boolean {
  return request.min_mod_revision !== 0 || request.max_mod_revision !== 0 ||
    request.min_create_revision !== 0 || request.max_create_revision !== 0;
}

function passes({ mod_revision: mod, create_revision: create }: KeyValue, request: RangeRequest): boolean {
  return mod >= request.min_mod_revision && mod <= (request.max_mod_revision || Infinity) &&
    create >= request.min_create_revision && create <= (request.max_create_revision || Infinity);
}

/** Negative, zero or positive. Both are of the same type. */
export function compareValues<T extends Uint8Array | number | bigint>(a: T, b: T): number {
  if (!(a instanceof Uint8Array && b instanceof Uint8Array)) return a < b ? -1 : a > b ? 1 : 0;
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) if (a[at] !== b[at]) return a[at]! - b[at]!;
  return a.length - b.length;
}
