/** Recognizes the transaction of an update or a compare-and-set (services/kv/kept_ttl.ts). */
import type { Operation } from "./command.ts";

/** Whether it writes one key, and only if that exists. No limit on new keys applies to it. */
export function onlyReplaces(operations: readonly Operation[]): boolean {
  const [check, put] = operations;
  if (
    operations.length !== 2 || put!.kind !== "put" || put!.suffix !== undefined || check!.key !== put!.key
  ) return false;
  return check!.kind === "check"
    ? check!.version !== null
    : check!.kind === "unchanged" && check!.count === 1 && check!.to === `${check!.key}\0`;
}
