/** Validates the arguments of `usage`, `largest` and `queues`, with the same errors for an embedded node and over HTTP. */
import type { Inventory } from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { AdminOptions } from "../admin/arguments.ts";
import { flag, integer, nonEmpty, object, one, optional, type Schema, text } from "../util/schema.ts";
import { checkArgument } from "./validated_admin.ts";

/** A group with 50 000 tenants needs seconds. */
const listingMs = 60_000;

const call = AdminOptions.entries;
const usageOptions = object({ ...call, local: optional(flag) });
const largestOptions = object({
  ...call,
  by: optional(one("keys", "bytes", "keyMemory", "logs")),
  limit: optional(integer(1, 1_000)),
  storedAt: optional(nonEmpty),
});
const queuesOptions = object({
  ...call,
  prefix: optional(text),
  schedules: optional(flag),
  limit: optional(integer(1, 10_000)),
  cursor: optional(nonEmpty),
});

export function checkedInventory(inventory: () => Inventory): Inventory {
  return {
    async usage(prefix, options = {}) {
      checkArgument(text, prefix, "prefix");
      return await inventory().usage(prefix, checked(usageOptions, options));
    },
    async largest(pattern, options = {}) {
      checkArgument(nonEmpty, pattern, "pattern");
      const { timeoutMs = listingMs, ...rest } = checked(largestOptions, options);
      return await inventory().largest(pattern, { ...rest, timeoutMs });
    },
    queues: async (options = {}) => await inventory().queues(checked(queuesOptions, options)),
  };
}

function checked<T extends { readonly timeoutMs?: number | undefined }>(schema: Schema, options: T): T {
  checkArgument(schema, options, "options");
  if (options.timeoutMs !== undefined) checkDuration(options.timeoutMs, "timeoutMs", { minMs: 1 });
  return { ...options };
}
