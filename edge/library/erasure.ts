/** Validates the arguments of `erasure`, with the same errors for an embedded node and over HTTP. */
import type { ErasureOptions } from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { AdminOptions } from "../admin/arguments.ts";
import { nonEmpty, number, object, optional } from "../util/schema.ts";
import { checkArgument } from "./validated_admin.ts";

const erasureOptions = object({ ...AdminOptions.entries, waitMs: optional(number) });

export function checkErasure(id: string, options: ErasureOptions = {}): void {
  checkArgument(nonEmpty, id, "id");
  checkArgument(erasureOptions, options, "options");
  checkDuration(options.waitMs ?? 0, "waitMs", { maxMs: Infinity });
  if (options.timeoutMs !== undefined) checkDuration(options.timeoutMs, "timeoutMs", { minMs: 1 });
}
