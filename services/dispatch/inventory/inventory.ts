/** `usage`, `largest` and `queues` on any node. */
import type { Inventory } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { headOf } from "../../operations/tenants.ts";
import { hasCatalog } from "../logs/catalog.ts";
import { largestAtCatalog, queuesAtCatalog, usageAtCatalog } from "./at_catalog.ts";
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
    usage: (prefix, options = {}) =>
      !covers(prefix) || hasCatalog(context)
        ? usageOf(context, prefix, options, covers(prefix))
        : usageAtCatalog(context, prefix, options),
    largest: (pattern, options = {}) =>
      !covers(headOf(pattern)) || hasCatalog(context)
        ? largestMatches(context, pattern, options, covers(headOf(pattern)))
        : largestAtCatalog(context, pattern, options),
    queues: (options = {}) => (hasCatalog(context) ? listQueues : queuesAtCatalog)(context, options, reads),
  };
}
