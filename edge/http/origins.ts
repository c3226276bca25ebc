/**
 * Lets web pages of other origins use a node, if its configuration lists them. A browser first asks whether it may
 * send a page's request (a "preflight"), and hides the answer from the page unless the answer says otherwise.
 */
import { commonHeaders, responseHeaders } from "./api/response_headers.ts";

type Answer = (request: Request) => Response | Promise<Response>;

const exposed = Object.keys({ ...responseHeaders, ...commonHeaders }).join(", ");
const methods = "GET, HEAD, PUT, POST, DELETE";
/** How long a browser may remember the answer to a preflight. */
const rememberSeconds = 600;

/** The same answers with the headers that pages of these origins need, on errors too. */
export function sharedWith(origins: readonly string[], answer: Answer): Answer {
  return async (request) => {
    const origin = request.headers.get("origin");
    const isListed = origin !== null && origins.includes(origin);
    // Every preflight is answered with yes: a page can read why the request itself is refused, but not why its
    // preflight is.
    if (isListed && request.method === "OPTIONS" && request.headers.has("access-control-request-method")) {
      return new Response(null, { status: 204, headers: preflightHeaders(request, origin) });
    }
    const response = await answer(request);
    // Caches must not give the answer for one origin to another, nor the answer for none.
    response.headers.append("vary", "origin");
    if (isListed) {
      response.headers.set("access-control-allow-origin", origin);
      response.headers.set("access-control-expose-headers", exposed);
    }
    return response;
  };
}

function preflightHeaders({ headers }: Request, origin: string): Record<string, string> {
  return {
    "access-control-allow-origin": origin,
    "access-control-allow-methods": methods,
    // Libraries add headers of their own, which the node passes over.
    "access-control-allow-headers": headers.get("access-control-request-headers") ?? "",
    "access-control-max-age": String(rememberSeconds),
    vary: "origin, access-control-request-headers",
  };
}
