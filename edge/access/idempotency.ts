/**
 * Scopes idempotency keys to their caller. A group has one table for all callers, so one could otherwise block another's
 * write by using its key first. The keys of root callers stay as they are.
 */
import { CarillonError, restated } from "../../core/errors.ts";
import { substituted } from "../../core/reasons.ts";
import { parseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { withIssuer, withTenant } from "../../services/machines/idempotency/tenant.ts";
import { toBase64Url } from "../../services/memory/text.ts";
import { sha256 } from "../security/credentials/secret.ts";
import type { Caller } from "./caller.ts";

/** Longer keys are hashed, to leave room for the scope and for the groups that `route.ts` appends. */
const plainLengthMax = 80;

interface Keyed {
  readonly idempotencyKey?: string;
}

/** Calls `run` with the arguments, the last of which may be options with a key. Errors show the caller's own key. */
export function withScopedKey<T>(
  { scope, tenant, issuer }: Caller,
  isUpgraded: () => boolean,
  args: readonly unknown[],
  run: (args: readonly unknown[]) => T,
): T {
  const options = args.at(-1) as Keyed | null | undefined;
  if (options?.idempotencyKey === undefined) return run(args);
  const key = parseIdempotencyKey(options.idempotencyKey);
  const scoped = key.length > plainLengthMax ? `~${scope}#${toBase64Url(sha256(key))}` : `~${scope} ${key}`;
  // A replica of 0.5.0 would take the issuer for a part of the key.
  const idempotencyKey = tenant !== undefined
    ? withTenant(scoped, tenant)
    : issuer !== undefined && isUpgraded()
    ? withIssuer(scoped, issuer)
    : scoped;
  const result = run(args.with(-1, { ...options, idempotencyKey }));
  if (!(result instanceof Promise)) return result;
  return result.catch((error: unknown) => {
    if (!(error instanceof CarillonError) || typeof error.facts["idempotencyKey"] !== "string") throw error;
    const details = { facts: { idempotencyKey: key }, cause: undefined };
    throw substituted(error, JSON.stringify(error.facts["idempotencyKey"]), JSON.stringify(key), details) ??
      restated(error, error.message, details);
  }) as T;
}
