/** A request that is forwarded to a node: its headers, and whose token it carries. */
import type { Carillon } from "../../services/api.ts";
import { afterHost, withSentPath } from "../runtime/sent_path.ts";
import { withUrl } from "./whole_body.ts";

/** Names the node that has forwarded a request with `?node=`. */
export const hopHeader = "carillon-hop";
/** Marks a forwarded request whose caller may lack rights. It can only make the receiver refuse the request. */
export const restrictedHeader = "carillon-restricted";
/** Marks a request that a mounted API has not admitted. No node has such a name. */
export const mountMarks = { [hopHeader]: "(mount)", [restrictedHeader]: "true" } as const;

/** Headers for the next hop only (RFC 9110 7.6.1), and those that `fetch` writes itself. */
const hopByHop: readonly string[] = [
  "connection",
  "keep-alive",
  "proxy-connection",
  "te",
  "trailer",
  "transfer-encoding",
  "upgrade",
  "host",
  "content-length",
  "accept-encoding",
  "expect",
];

/** Returns the headers that may be forwarded. */
export function forNextHop(headers: Headers): Headers {
  const kept = new Headers(headers);
  for (const name of hopByHop) kept.delete(name);
  return kept;
}

/** A copy whose headers can be changed. `path` includes the query. */
export function copyOf(request: Request, path: string): Request {
  return withSentPath(withUrl(request, request.url.slice(0, afterHost(request.url)) + path), path);
}

/** Not a header, so that no caller can set it. Registered, since a program may load two copies of this module. */
const lent = Symbol.for("carillon.lendsToken");

/** Makes `carillon.fetch` add the token of its handle to this request. */
export function lendToken(request: Request): Request {
  return Object.assign(request, { [lent]: true });
}

export function isTokenLent(request: Request): boolean {
  return lent in request;
}

/** Only the node that gets a request knows whether it checks tokens. If it does not, it refuses a marked request. */
export async function forwardRestricted(
  carillon: Pick<Carillon, "fetch">,
  request: Request,
): Promise<Response> {
  const { url, headers, signal } = request;
  if (new URL(url).searchParams.has("node")) {
    // A node does not forward a marked request to another, so ask first.
    const probe = await carillon.fetch(
      new Request(new URL("/v1/whoami", url), { headers: mountMarks, signal }),
    );
    if (probe.status !== 401) return probe;
    await probe.body?.cancel();
  } else for (const [name, value] of Object.entries(mountMarks)) headers.set(name, value);
  return await carillon.fetch(request);
}

/** Servers pass a handler a second argument. A `fetch` that is served directly then acts as a mount that admits no request. */
export function servable<Handle extends Pick<Carillon, "fetch">>(handle: Handle): Handle {
  const fetch = (request: Request, server?: unknown): Response | Promise<Response> =>
    typeof server === "object"
      ? forwardRestricted(handle, copyOf(request, request.url.slice(afterHost(request.url))))
      : handle.fetch(request);
  return { ...handle, fetch };
}

export function isCrossOrigin({ url, headers }: Request): boolean {
  const origin = headers.get("origin");
  return origin !== null && !(URL.canParse(origin) && new URL(origin).host === new URL(url).host);
}

/** Returns the headers that a gateway sends. `token`: the one that it lends. */
export function forNode(request: Request, token: string | null): Headers {
  const kept = forNextHop(request.headers);
  // A node compares `Origin` with its own `Host`, which differs from the gateway's. It only needs to see foreign
  // origins.
  if (!isCrossOrigin(request)) kept.delete("origin");
  if (token !== null) kept.set("authorization", `Bearer ${token}`);
  // Otherwise `fetch` may request a compressed response and decompress it, but keep its Content-Encoding header.
  kept.set("accept-encoding", "identity");
  return kept;
}
