/** Refuses requests while the node has no room for more. An overloaded node refuses many, so this has to be cheap. */
import type { Access } from "../../access/access.ts";
import type { Route, ServerContext } from "./context.ts";
import { Exchange } from "./exchange.ts";
import { bearerToken } from "./guard.ts";
import { problemReply } from "./reply.ts";
import { errorAsEvent, isEventSource } from "./streams/event_source.ts";

/** How long the same refusal is reused. Building its headers is most of the work of refusing. */
const reuseMs = 10;

export function mustShed(access: Access, request: Request): boolean {
  return access.admission.full && !access.hasReserveFor(bearerToken(request));
}

/** Returns a function that builds the refusal of a request, without authenticating or parsing it. */
export function loadShedder(server: ServerContext): (route: Route, request: Request) => Response {
  const { access, access: { admission } } = server;
  let cached = { body: "", head: {} as ResponseInit, until: -Infinity };
  return (route, request) => {
    admission.count();
    if (isEventSource(request)) {
      return new Exchange(server, route, request).respond(errorAsEvent(request, admission.refusal())!, 0);
    }
    const now = access.clock.mono();
    if (now > cached.until) {
      const { status, body, headers } = problemReply(admission.refusal());
      const common = {
        "carillon-served-by": access.nodeName,
        "x-content-type-options": "nosniff",
        "cache-control": "no-store",
        // A position from a moment ago is still valid: this node has delivered everything up to it.
        "carillon-position": access.position(),
      };
      const head = { status, headers: new Headers({ ...headers, ...common }) };
      cached = { body: body as string, head, until: now + reuseMs };
    }
    return new Response(request.method === "HEAD" ? null : cached.body, cached.head);
  };
}
