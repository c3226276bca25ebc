/** Validates TTLs, for an embedded node and for the client. */
import { CarillonError } from "../../core/errors.ts";
import type { Micros } from "../../core/ids.ts";
import { durationMsMax } from "../call/arguments/duration.ts";

/** Throws `bad-request`. */
export function checkTtl(ttlMs: number): Micros {
  if (typeof ttlMs === "number" && ttlMs > 0 && ttlMs <= durationMsMax) return Math.ceil(ttlMs * 1_000);
  throw new CarillonError(
    "bad-request",
    `Cannot use ${ttlMs} ms as a time to live: it must be a number above 0 and at most 100 years`,
  );
}
