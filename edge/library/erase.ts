/** Validates the arguments of `erase`, with the same errors for an embedded node and over HTTP. */
import type { PrefixErasing } from "../../services/api.ts";
import { parseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { AdminOptions } from "../admin/arguments.ts";
import { flag, nonEmpty, object, optional } from "../util/schema.ts";
import { parseBound } from "../../services/machines/keys.ts";
import { checkArgument } from "./validated_admin.ts";

const eraseOptions = optional(
  object({
    ...AdminOptions.entries,
    dryRun: optional(flag),
    severalTenants: optional(flag),
    unplace: optional(flag),
    idempotencyKey: optional(nonEmpty),
  }),
);

/** Unknown options are refused: ignoring a misspelled `dryRun` would delete data. */
export function checkedErase(erase: PrefixErasing["erase"]): PrefixErasing["erase"] {
  return async (prefix, options) => {
    checkArgument(nonEmpty, prefix, "prefix");
    // A URL would replace an unpaired surrogate, and so name another prefix.
    parseBound(prefix, Infinity);
    checkArgument(eraseOptions, options, "options");
    if (options?.idempotencyKey !== undefined) parseIdempotencyKey(options.idempotencyKey);
    return await erase(prefix, options);
  };
}
