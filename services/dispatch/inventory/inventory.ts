/** `usage`, `largest` and `queues` on any node. */
import type { Inventory } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { headOf } from "./matches.ts";
import { listQueues } from "./queues.ts";
import { largestMatches, usageOf } from "./usage.ts";

/** What a caller may learn about logs. */
export interface LogVisibility {
  readonly reads: (log: string) => boolean;
  /** Whether it has some right on every log with this prefix. */
  readonly covers: (prefix: string) => boolean;
}

const all: LogVisibility = { reads: () => true, covers: () => true };

/** The arguments must have been validated. */
export function inventoryOf(context: Context, { reads, covers }: LogVisibility = all): Inventory {
  return {
    usage: (prefix, options = {}) => usageOf(context, prefix, options, covers(prefix)),
    largest: (pattern, options = {}) => largestMatches(context, pattern, options, covers(headOf(pattern))),
    queues: (options = {}) => listQueues(context, options, reads),
  };
}
