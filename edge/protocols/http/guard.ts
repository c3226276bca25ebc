/**
 * Extracts the credentials of a request, and protects a node without tokens from web pages: a browser sends their requests
 * from inside the user's network. Browsers send no `Origin` when a page loads an image or a script; `value_headers.ts`
 * covers that case.
 */
import { clientAddress } from "#runtime";
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { NodeSpec } from "../../../core/topology.ts";
import type { Session } from "../../access/session.ts";
import { allowsOrigin } from "../../config/origins.ts";
import { hopHeader, mountMarks, restrictedHeader } from "../../requests/next_hop.ts";
import { restoreHeader } from "../../requests/send.ts";
import type { HttpOptions, ServerContext } from "./context.ts";

const tokenField = "header `Authorization: Bearer …`";
const notAdmitted = 'the server that mounts this API has not admitted it with the option "authorize"';

/** `received`: the server's own object, if `request` is a copy. Throws `unauthenticated` or `forbidden`. */
export function authenticate(
  { access, options }: Pick<ServerContext, "access" | "options">,
  request: Request,
  received: Request = request,
): Session | Promise<Session> {
  const { requiresToken } = access;
  if (!requiresToken) checkHostAndOrigin(options, request);
  const token = bearerToken(request);
  if (!requiresToken && request.headers.has(hopHeader) && request.headers.has(restrictedHeader)) {
    throw isFromMount(request) ? cannotMount() : cannotRestrict(access.nodeName);
  }
  const isRestore = request.headers.has(restoreHeader);
  return access.authenticate({
    token,
    tokenField: token === null && isFromMount(request) ? `${tokenField}, and ${notAdmitted}` : tokenField,
    isRestore,
    address: () => clientAddress(received),
  });
}

function isFromMount({ headers }: Request): boolean {
  return headers.get(hopHeader) === mountMarks[hopHeader];
}

function cannotMount(): CarillonError {
  return errorFrom("forbidden", {
    action: "serve this request",
    text: `the node has no tokens to check, and ${notAdmitted}`,
    remark: "; nothing was done, so mount it with fetchHandler, honoApp or nodeHandler and " +
      "{ authorize: (request) => …, hosts }, or give the node a token",
  });
}

/** A node without a token lets every caller do everything, which would widen the rights of a scoped credential. */
function cannotRestrict(node: string): CarillonError {
  return errorFrom("config", {
    action: `serve this request at node ${node}`,
    text: "it has no token, so it cannot check the caller's rights",
    remark: "; nothing was done, so give that node the cluster's token (listen.token, or the option token)",
  }, { facts: { node } });
}

export function bearerToken({ headers }: Request): string | null {
  return tokenIn(headers.get("authorization") ?? "");
}

/** Null for other schemes. The name of the scheme is case-insensitive (RFC 9110, 11.1). */
export function tokenIn(value: string): string | null {
  // The usual spelling needs no regular expression.
  if (value.startsWith("Bearer ") && value[7] !== " ") return value.slice(7);
  return /^bearer +(.*)$/i.exec(value)?.[1] ?? null;
}

/** Throws `forbidden`. */
export function checkHostAndOrigin(
  { hosts, origins }: Pick<HttpOptions, "hosts" | "origins">,
  request: Request,
): void {
  const host = hostOf(request.url);
  const name = nameOf(host);
  if (hosts !== undefined && !isAddress(name) && !hosts.includes(name)) {
    throw new CarillonError(
      "forbidden",
      `Cannot serve this request: the Host header is ${
        JSON.stringify(name)
      }, and a node without a token accepts only its own host names; ` +
        `add the name to listen.hosts, let the proxy send another Host, or set listen.token`,
      { facts: { header: "host" } },
    );
  }
  const origin = request.headers.get("origin");
  if (origin !== null && hostOf(origin) !== host && !allowsOrigin(origins ?? [], origin)) {
    throw new CarillonError(
      "forbidden",
      `Cannot serve this request: this node has no token, so pages of ${
        JSON.stringify(origin)
      } may not use it; the request was sent to ${JSON.stringify(host)}; ` +
        `to allow them, add their origin to listen.origins, or to the option origins of an embedded node`,
      { facts: { header: "origin" } },
    );
  }
}

/** The names of a node that listens on `host`. `more`: names that its proxies send. */
export function hostNames(
  host: string,
  node: Pick<NodeSpec, "name" | "http">,
  more: readonly string[] = [],
): string[] {
  const names = [
    "localhost",
    host,
    node.name,
    ...(node.http === "" ? [] : [nameOf(hostOf(node.http))]),
    ...more,
  ];
  return names.map((name) => name.toLowerCase());
}

/**
 * DNS rebinding: the owner of a web page points its host name at this machine, so that the page and this node appear to
 * be one origin. That is not possible with an IP address.
 */
export function isAddress(name: string): boolean {
  return name.startsWith("[") || /^\d+\.\d+\.\d+\.\d+$/.test(name);
}

/** `host:port` of a URL, in lower case. */
export function hostOf(url: string): string {
  const from = url.indexOf("://") + 3;
  const to = url.indexOf("/", from);
  return (to === -1 ? url.slice(from) : url.slice(from, to)).toLowerCase();
}

export function nameOf(host: string): string {
  const colon = host.lastIndexOf(":");
  return colon > host.lastIndexOf("]") ? host.slice(0, colon) : host;
}
