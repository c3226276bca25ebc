/**
 * CORS: lets web pages of the configured origins use a node. A browser first sends a preflight request, and hides a
 * response from the page unless its headers allow access.
 */
import type { MiddlewareHandler } from "hono";
import { commonHeaders, responseHeaders } from "./api/response_headers.ts";
import { allowsOrigin } from "../../config/origins.ts";

const exposed = Object.keys({ ...responseHeaders, ...commonHeaders }).join(", ");
const methods = "GET, HEAD, PUT, POST, DELETE";
/** How long a browser may cache a preflight response. */
const maxAgeSeconds = 600;

/** Hono's own `cors()` is not used: it also responds to preflights of unlisted origins, and copies every response. */
export function cors(origins: readonly string[]): MiddlewareHandler {
  return async (c, next) => {
    const request = c.req.raw;
    const origin = request.headers.get("origin");
    // Every preflight of a listed origin succeeds: a page can read why its request is refused, but not why a preflight is.
    if (
      origin !== null && allowsOrigin(origins, origin) && request.method === "OPTIONS" &&
      request.headers.has("access-control-request-method")
    ) {
      return new Response(null, { status: 204, headers: preflightHeaders(request, origin) });
    }
    await next();
    withCorsHeaders(origins, request, c.res);
  };
}

/** Adds the headers that pages of these origins need, also to errors. */
export function withCorsHeaders(origins: readonly string[], request: Request, response: Response): Response {
  const origin = request.headers.get("origin");
  // A cache must not reuse a response for another origin, or one for a request without an origin.
  response.headers.append("vary", "origin");
  if (origin !== null && allowsOrigin(origins, origin)) {
    response.headers.set("access-control-allow-origin", origin);
    response.headers.set("access-control-expose-headers", exposed);
    // Without it, a browser hides `Server-Timing` from the page's Resource Timing entries.
    response.headers.set("timing-allow-origin", origin);
  }
  return response;
}

function preflightHeaders({ headers }: Request, origin: string): Record<string, string> {
  return {
    "access-control-allow-origin": origin,
    "access-control-allow-methods": methods,
    // Libraries add headers of their own, which the node ignores.
    "access-control-allow-headers": headers.get("access-control-request-headers") ?? "",
    "access-control-max-age": String(maxAgeSeconds),
    vary: "origin, access-control-request-headers",
  };
}
