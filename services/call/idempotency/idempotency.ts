/** Validates idempotency keys, and creates the errors for keys that cannot be used. */
import { CarillonError } from "../../../core/errors.ts";
import type { CallOptions } from "../../api.ts";

/** The maximum length, which is encoded as a u8. */
export const idempotencyKeyMax = 255;
/** How long a caller should wait before it retries a request that is still running. */
const retryAfterMs = 100;

/** Throws `bad-request`. */
export function parseIdempotencyKey(key: unknown): string {
  if (typeof key === "string" && /^[\x20-\x7e]{1,255}$/.test(key)) return key;
  throw new CarillonError(
    "bad-request",
    `Cannot use this idempotency key: it takes 1 to ${idempotencyKeyMax} printable ASCII characters`,
  );
}

/** Like `parseIdempotencyKey`, behind the service boundary, which may have added a tenant or an issuer. */
export function parseScopedKey(key: unknown): string {
  // deno-lint-ignore no-control-regex
  return typeof key === "string" && /^[\x01\x03][\w-]{11}[\x20-\x7e]{1,243}$/.test(key)
    ? key
    : parseIdempotencyKey(key);
}

/** For operations that cannot honour a key and must not ignore it. Throws `bad-request` if there is one. */
export function refuseIdempotencyKey(options: CallOptions | undefined, what: string, why: string): void {
  if (options === undefined || (options as { idempotencyKey?: string }).idempotencyKey === undefined) return;
  throw unusableKey(what, why);
}

export function unusableKey(what: string, why: string): CarillonError {
  return new CarillonError("bad-request", `Cannot ${what} with an idempotency key: ${why}`);
}

/** The `replayed` field of a result, present only if the command had already been applied. */
export function replayed(reply: { readonly replayed?: true }): { readonly replayed?: true } {
  return reply.replayed ? { replayed: true } : {};
}

/** A reason for `refuseIdempotencyKey`, shared with the client. */
export const whyNotDeleteNothing = "deleting a key that must not exist changes nothing";

/** The outcome is `unknown`, because the first request may still succeed. */
export function inProgress(what: string, key: string): CarillonError {
  const shown = JSON.stringify(key);
  return new CarillonError(
    "in-progress",
    `Cannot ${what} again: the first request with idempotency key ${shown} is still running here`,
    {
      outcome: "unknown",
      retryable: true,
      retryAfterMs,
      facts: { idempotencyKey: key },
    },
  );
}
