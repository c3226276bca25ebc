/** The schemas of the calls for quotas. Their types are in services/api/quota.ts. */
import { about, flag, integer, nonEmpty, object, optional, withKeywords } from "../util/schema.ts";

const limit = integer(0, Number.MAX_SAFE_INTEGER, "a whole number, 0 or more");

export const quotaPattern = about(
  nonEmpty,
  "A prefix that ends with a slash. `*` matches one segment.",
  "example/*/",
);

export const quotaLimits = object({
  keys: optional(limit, "The number of keys.", "10000"),
  bytes: optional(limit, "The size of keys, values and log records.", "100000000"),
  keyMemory: optional(limit, "The bytes of a replica's memory.", "1000000"),
  logs: optional(limit, "The number of logs.", "20"),
  ranges: optional(limit, "The number of key ranges that may be placed in a region.", "1"),
  // Its `false` overrides a wider rule.
  localLogs: optional(
    withKeywords(flag, { enum: [true, false] }),
    "A new log must be in the region of its name.",
  ),
});

export const quotaRule = object({ pattern: quotaPattern, ...quotaLimits.entries });
