/**
 * The entries in which the etcd adapter keeps its own state. A node acts on them with all rights: a lease's record
 * deletes keys, and its index names them. So a grant on them holds only at the adapter (docs/design/adapters.md).
 */
import type { KeyRange } from "../../services/machines/keys.ts";

const internal = [
  { from: "etcd/compacted", to: "etcd/compacted\0" },
  { from: "etcd/counter", to: "etcd/counter\0" },
  { from: "etcd/leases/", to: "etcd/leases0" },
] as const;

/** The keys that those entries govern. A caller with a right on all of these gains nothing by it on the entries. */
export const governedKeys: KeyRange = { from: "etcd/keys/", to: "etcd/keys0" };

export function touchesInternal({ from, to }: KeyRange): boolean {
  return internal.some((range) => from < range.to && (to === null || to > range.from));
}
