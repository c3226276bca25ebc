/** The keys that no automatic move separates (docs/design/scaling.md#what-stays-together). */
import { rangeAt } from "../../../core/key_ranges.ts";
import { lockPrefix } from "../../../services/kv/lock_prefix.ts";
import { defaultFailures } from "../../../services/log/names.ts";
import { etcdKeys } from "../../../services/machines/kv/etcd_layout.ts";
import type { RegionPolicy } from "../document/policy.ts";

export interface Rules extends Pick<RegionPolicy, "together" | "pinned"> {
  /** Those of a key's placed prefixes that fit one shard. Only a planner knows that. */
  readonly placed?: (key: string) => readonly string[];
}

const lockSuffix = lockPrefix("");
const failuresSuffix = defaultFailures("");

/** Whether a boundary may be put just before this key. */
export function mayCut(policy: Rules, key: string): boolean {
  if ((rangeAt(policy.pinned ?? [], key)?.from ?? key) !== key) return false;
  // Such a boundary lies between the names of a queue and its dead-letter log.
  const dash = key.lastIndexOf(failuresSuffix[0]!);
  if (dash > 0 && failuresSuffix.startsWith(key.slice(dash))) return false;
  if (policy.placed?.(key).some((prefix) => prefix !== key)) return false;
  return (unitOf(policy, key) ?? key) === key;
}

/** The shortest prefix of the key whose keys stay together; null if there is none. */
export function unitOf({ together = [] }: Rules, key: string): string | null {
  const lock = key.indexOf(lockSuffix);
  const lengths = [
    key.startsWith(etcdKeys.from) ? etcdKeys.from.length : Infinity,
    lock < 0 ? Infinity : lock + lockSuffix.length,
    ...together.map((pattern) => matchedLength(pattern, key)),
  ];
  const shortest = Math.min(...lengths);
  return shortest === Infinity ? null : key.slice(0, shortest);
}

/** A `*` stands for the rest of a segment, and a final one includes the slash after it. Infinity without a match. */
function matchedLength(pattern: string, key: string): number {
  const [head, ...rest] = (pattern.endsWith("*") ? `${pattern}/` : pattern).split("*");
  if (!key.startsWith(head!)) return Infinity;
  let at = head!.length;
  for (const literal of rest) {
    const found = key.indexOf(literal, at);
    if (found < 0 || key.slice(at, found).includes("/")) return Infinity;
    at = found + literal.length;
  }
  return at;
}
