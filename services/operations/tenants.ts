/**
 * The operations for tenants and inventories. The node that gets such a call serves it, so they do not pass the dispatcher.
 * The library refuses their unknown options, and also checks the values: see `checkedPlacement` and its neighbours.
 */
import type { Extensions, InventoryOptions, WatchRange } from "../api.ts";
import { type Operations, operationsOf } from "./operation.ts";
import type { Known } from "./options.ts";

const limited: Known<InventoryOptions> = { signal: true, timeoutMs: true };
const under = (prefix: string): WatchRange => ({ prefix });

export const tenantOperations: Operations<Extensions> = operationsOf<Extensions>("", {
  usage: {
    scope: under,
    right: "read",
    effect: "read",
    parameters: ["other"],
    options: { ...limited, local: true },
  },
  largest: {
    scope: (pattern) => under(headOf(pattern)),
    right: "read",
    effect: "read",
    parameters: ["other"],
    options: { ...limited, by: true, limit: true, storedAt: true },
  },
  queues: {
    scope: "catalog",
    right: "read",
    effect: "read",
    parameters: [],
    options: { ...limited, prefix: true, schedules: true, limit: true, cursor: true },
  },
  locate: {
    scope: under,
    right: "locate",
    effect: "read",
    parameters: ["other"],
    options: { ...limited, local: true },
  },
  place: {
    scope: under,
    right: "place",
    effect: "repeatable",
    waits: true,
    parameters: ["other", "other"],
    options: { ...limited, dryRun: true, keepHistory: true, insist: true, job: true, lastJob: true },
  },
  erase: {
    scope: under,
    right: "erase",
    effect: "write",
    deletes: true,
    waits: true,
    parameters: ["other"],
    options: { ...limited, dryRun: true, severalTenants: true, unplace: true, idempotencyKey: true },
  },
  erasure: {
    scope: "erasure",
    right: "locate",
    effect: "read",
    waits: true,
    parameters: ["other"],
    options: { ...limited, waitMs: true },
  },
});

/** The prefix that all matches of a pattern share. */
export function headOf(pattern: string): string {
  return pattern.split("*")[0]!;
}
