/** TTLs in headers: `Carillon-TTL` in a request, and `Carillon-Expires-At` in a response. */
import { parseDuration } from "../../../../services/call/duration.ts";
import { badRequest, quote } from "../../formats/problems.ts";

/** To the microsecond; the store checks the range. Undefined without the header. Throws `bad-request`. */
export function ttlOf(headers: Headers): { readonly ttlMs?: number } {
  const text = headers.get("carillon-ttl");
  if (text === null) return {};
  const ttlMs = parseDuration(text);
  if (ttlMs !== null) return { ttlMs };
  throw badRequest(
    `Cannot use Carillon-TTL ${
      quote(text)
    }: it must be a number of seconds such as 30 or 0.5, or a duration such as 10m`,
    {
      header: "carillon-ttl",
    },
  );
}

export function expiryHeader(
  { expiresAtMs }: { readonly expiresAtMs?: number },
): { readonly "carillon-expires-at"?: string } {
  return expiresAtMs === undefined ? {} : { "carillon-expires-at": new Date(expiresAtMs).toISOString() };
}
