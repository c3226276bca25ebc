/** TTL headers. */
import { checkTtl } from "../../services/kv/ttl.ts";
import { malformed } from "./items.ts";
import type { FullAnswer } from "./transport.ts";

/** Throws `bad-request`, as a node in this process does. */
export function ttlHeader(ttlMs: number | undefined): Readonly<Record<string, string>> {
  return ttlMs === undefined ? {} : { "carillon-ttl": (checkTtl(ttlMs) / 1_000_000).toFixed(6) };
}

/** Adds the TTL in these headers to an item of a batch. */
export function withTtl(
  item: Record<string, unknown>,
  { "carillon-ttl": ttl }: Readonly<Record<string, string>>,
): Record<string, unknown> {
  if (ttl !== undefined) item.ttl = ttl;
  return item;
}

/** Returns when the entry expires, if it has a TTL. */
export function expiryOf(reply: FullAnswer): { readonly expiresAtMs?: number } {
  const text = reply.header("carillon-expires-at");
  if (text === null) return {};
  const expiresAtMs = Date.parse(text);
  return Number.isNaN(expiresAtMs)
    ? malformed("its Carillon-Expires-At is not a timestamp")
    : { expiresAtMs };
}
