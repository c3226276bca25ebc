/**
 * Refuses new keys while the key index of some replica is full. The proposer does this before ordering: budgets differ
 * between nodes, so replicas that refused a command themselves would diverge.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { errorFrom } from "../../core/reasons.ts";

export interface FullIndex {
  /** The node's name. */
  readonly node: string;
  readonly limitBytes: number;
}

export interface KeySpace {
  /** Whether any index is full. While none is, callers skip all other checks. */
  readonly isShort: boolean;
  /** Null if all replicas of the group have room. */
  fullIndexOf(group: GroupId): FullIndex | null;
}

export const unlimitedKeys: KeySpace = { isShort: false, fullIndexOf: () => null };

export function indexFull(what: string, { node, limitBytes }: FullIndex): CarillonError {
  return errorFrom("too-large", {
    action: what,
    text:
      `the key index of node ${node} has used up its ${Math.round(limitBytes / 2 ** 20)} MiB of memory, ` +
      "so new keys are refused",
    remark: "; nothing was written. Delete keys, or give that node more memory (node.memoryMb)",
  }, { facts: { limit: limitBytes, fullNode: node } });
}
