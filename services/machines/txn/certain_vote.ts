/** When one group's commit vote on a transaction is the same however earlier writes end (parking/certain_votes.ts). */
import { comparePositions, type Position } from "../../../core/position.ts";
import type { PendingWrites } from "../parking/parked.ts";
import type { Operation } from "./command.ts";
import { isOnLog } from "./kinds.ts";
import { roundedBelow } from "./numbers.ts";
import { ruleNames, rules } from "./updates.ts";

export interface Current {
  /** Its key or log has moved away, or the log has been deleted. */
  isElsewhere(operation: Operation): boolean;
  /** It passes validation now. */
  passes(operation: Operation): boolean;
  versionOf(key: string): Position | null;
  /** A read of the key is charged the same size after any sum. */
  isChargedAsCounter(key: string): boolean;
  /** 0 without an entry; null if the replicas do not know the number. */
  numberOf(operation: Operation & { readonly kind: "number" }): number | null;
}

/**
 * Whether an operation passes validation after any of the pending writes; null if that depends on them. `earlier`: the
 * operations before it in its transaction.
 */
export function passesAfter(
  { since, change, hasFractions, mayMove, rule, keepsLeases }: PendingWrites,
  operation: Operation,
  earlier: readonly Operation[],
  current: Current,
): boolean | null {
  if (mayMove || isOnLog(operation) && change === Infinity) return null;
  if (current.isElsewhere(operation)) return false;
  switch (operation.kind) {
    case "put":
    case "delete":
    case "append":
    case "enqueue":
    case "cancel":
    case "multicast":
      return true;
    case "done":
      // An earlier take cannot end a lease that outlasts this command. Dead-lettering also accepts one that has expired.
      return keepsLeases && operation.failures === "" && current.passes(operation) || null;
    case "number": {
      const before = current.numberOf(operation);
      if (before === null) return null;
      const isWhole = !hasFractions && Number.isInteger(before) && Number.isInteger(operation.value);
      // Half the range leaves room for the rounding of fractions.
      const limit = isWhole ? Number.MAX_SAFE_INTEGER : roundedBelow / 2;
      return Math.abs(before) + change + Math.abs(operation.value) <= limit || null;
    }
    case "update": {
      const isAlike = rule === ruleNames.indexOf(operation.rule);
      return (isAlike || !rules[operation.rule].readsEntry(operation.content)) && current.passes(operation) ||
        null;
    }
    case "check": {
      // A client can know the version of a write that is still parked.
      const { version } = operation;
      if (version === null || comparePositions(version, since) >= 0) return null;
      const now = current.versionOf(operation.key);
      return now !== null && comparePositions(now, version) === 0 ? null : false;
    }
    case "get":
      // The size of the value counts towards the read limit.
      return earlier.some(({ kind, key }) => key === operation.key && writingKinds.includes(kind)) ||
        change < Infinity && current.isChargedAsCounter(operation.key) || null;
    default:
      return null;
  }
}

const writingKinds: readonly Operation["kind"][] = ["put", "delete", "number", "update"];
