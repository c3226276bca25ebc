/** Adds to a step of the etcd adapter what the replicas cannot know by themselves. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { originAfterLosses } from "../../losses/revisions.ts";
import { keysPrefix, stamped, unstamped } from "../../machines/kv/etcd_layout.ts";
import type { Operation } from "../../machines/txn/command.ts";
import { readsHead } from "../../machines/txn/etcd_action.ts";
import { loadAnywhere } from "./lookups.ts";
import type { Step } from "../../txn/steps.ts";
import { load } from "../../txn/load.ts";

/** Whether a first attempt needs `placeEtcd`. If the replicas forget the key's metadata meanwhile, they reject it as stale. */
export function needsLookup(
  { replicas }: Context,
  { key, action }: Step & { readonly kind: "etcd" },
  group: GroupId,
): boolean {
  return readsHead(action) ? !replicas.txn(group).machine.etcd.knows(key) : action.name === "begin";
}

export async function placeEtcd(
  context: Context,
  { kind, number, key, action }: Step & { readonly kind: "etcd" },
  group: GroupId,
  what: () => string,
  { options, isRetry }: { readonly options: CallOptions | undefined; readonly isRetry: boolean },
): Promise<Operation> {
  if (action.name === "begin") {
    // The clients of an earlier release may hold timestamps as revisions, even if the store is empty.
    const origin = await context.upgraded.isNative(options) ? action.origin : 0;
    action = { ...action, origin: await originAfterLosses(context, origin, options) };
  }
  const entry = readsHead(action)
    ? await (isRetry ? loadAnywhere : load)(context, { group, key, bytesMax: Infinity }, what, options)
    : null;
  const known = entry === null || entry === "large"
    ? null
    : { version: entry.version, type: entry.type, text: null };
  return { kind, number, group, key, action, known };
}

/** Whether an entry has the type that a put of `given` leaves, apart from the revision that the replicas have added. */
export function isSameType(key: string, stored: string, given: string): boolean {
  const hasRevision = key.startsWith(keysPrefix) && unstamped(stored) !== stored;
  return hasRevision ? stamped(stored, 0) === stamped(given, 0) : stored === given;
}

export function splitEtcd(action: string): CarillonError {
  return errorFrom("config", {
    action,
    text: "etcd's keys are split over groups",
    remark: "; nothing was written. Move them into one group",
  });
}
