/** Mounts the HTTP API in another server, under any path. */
import { CarillonError } from "../core/errors.ts";
import type { Carillon } from "../services/api.ts";
import type { Known } from "../services/operations/options.ts";
import { asCarillonError } from "./formats/problems.ts";
import { hostOf, isAddress, nameOf } from "./protocols/http/guard.ts";
import { mountable } from "./protocols/http/mountable.ts";
import { problemReply } from "./protocols/http/reply.ts";
import { withUrl } from "./requests/whole_body.ts";
import { answerWith } from "./runtime/fetch_adapter.ts";
import { afterHost, malformed, smugglesPath, withSentPath } from "./runtime/sent_path.ts";
import { checkOptions, warnOnce } from "./util/warnings.ts";

export interface MountOptions {
  /** The prefix before `/v1` in request paths, such as "/carillon". Default: none. */
  readonly path?: string;
  /**
   * The host names under which clients reach this server, such as `["app.example"]`. Requests for any other name get 403,
   * which keeps out web pages that point their own name at the server (DNS rebinding). `localhost` and IP addresses are
   * always accepted, so `[]` is enough for those. `["*"]` accepts every name; so does leaving this out, with a warning.
   */
  readonly hosts?: readonly string[];
}

const known: Known<MountOptions> = { path: true, hosts: true };

/** Null: any name. */
type Hosts = readonly string[] | null;

/** What `open` returns, for a node in this process or for a cluster. */
export type Api = Pick<Carillon, "fetch">;

/**
 * Returns a handler for servers that pass a `Request`: `Bun.serve`, `Deno.serve`, and the routes of many frameworks. It
 * never rejects. It expects the whole path, including `path`.
 */
export function fetchHandler(
  carillon: Api,
  options: MountOptions = {},
): (request: Request) => Promise<Response> {
  const hosts = hostsOf("fetchHandler", options, known);
  const prefix = prefixOf(options.path ?? "");
  return (request) => serve(carillon, request, hosts, prefix, prefix);
}

/**
 * Returns a Hono app for `app.route("/carillon", honoApp(carillon, { hosts }))`. It serves the paths of the API below
 * that prefix, and leaves all others to the rest of the server. The result has the type of the caller's own `Hono`,
 * since this package does not depend on one version of it.
 */
// deno-lint-ignore no-explicit-any
export function honoApp<App = any>(carillon: Api, options: Pick<MountOptions, "hosts"> = {}): App {
  const hosts = hostsOf("honoApp", options, { hosts: true });
  return mountable((request, prefix) => serve(carillon, request, hosts, prefix, prefix)) as App;
}

/** What `nodeHandler` needs of the request of `node:http`, `node:http2`, Express or Connect. */
export interface NodeRequest {
  readonly method?: string | undefined;
  readonly url?: string | undefined;
  /** True once the whole body has been read. */
  readonly readableEnded: boolean;
}

/** What `nodeHandler` needs of the response. */
export interface NodeResponse {
  readonly headersSent: boolean;
  end(): unknown;
}

/**
 * Returns a handler for Express, Connect, and `createServer` of `node:http`. `app.use("/carillon",
 * nodeHandler(carillon, { hosts }))` needs no `path`, because Express strips it. Middleware that reads bodies, such as
 * `express.json()`, must come after it.
 */
export function nodeHandler(
  carillon: Api,
  options: MountOptions = {},
): (request: NodeRequest, response: NodeResponse) => void {
  const hosts = hostsOf("nodeHandler", options, known);
  const prefix = prefixOf(options.path ?? "");
  return (incoming, outgoing) => {
    // The prefix that Express has stripped.
    const { baseUrl = "" } = incoming as { readonly baseUrl?: string };
    const bodyIsGone = incoming.readableEnded && !["GET", "HEAD"].includes(incoming.method ?? "GET");
    const handle = answerWith((request) =>
      bodyIsGone ? refusal(bodyWasRead()) : serve(carillon, request, hosts, prefix, baseUrl + prefix)
    );
    const [first, second] = [incoming, outgoing] as unknown as Parameters<typeof handle>;
    handle(first, second);
  };
}

/** `prefix` is stripped from the request's path, and `shown` is prepended to paths in the response. */
async function serve(
  carillon: Api,
  request: Request,
  hosts: Hosts,
  prefix: string,
  shown: string,
): Promise<Response> {
  if (smugglesPath(request.headers.get("host"))) return malformed();
  try {
    checkHost(request, hosts);
    const response = await carillon.fetch(withoutPrefix(request, prefix));
    const location = response.headers.get("location");
    if (shown === "" || location === null || !location.startsWith("/")) return response;
    const headers = new Headers(response.headers);
    headers.set("location", shown + location);
    return new Response(response.body, { status: response.status, headers });
  } catch (error) {
    return refusal(asCarillonError(error, !["GET", "HEAD"].includes(request.method)));
  }
}

function hostsOf<T extends Pick<MountOptions, "hosts">>(call: string, options: T, known: Known<T>): Hosts {
  checkOptions(call, options, known);
  const { hosts } = options;
  if (hosts === undefined) {
    warnOnce(
      'the mounted API accepts every host name, so any web page can reach it by DNS rebinding; pass { hosts: ["your.host.name"] } ' +
        "to fetchHandler or nodeHandler, or { hosts: [] } for localhost and IP addresses only",
    );
    return null;
  }
  if (
    !Array.isArray(hosts) ||
    !hosts.every((host) => typeof host === "string" && /^(\*|[\w.:\[\]-]+)$/.test(host))
  ) {
    throw new CarillonError(
      "config",
      `Cannot use hosts ${
        JSON.stringify(hosts)
      } in ${call}: it is a list of names in ASCII, such as ["app.example"], or ["*"]`,
    );
  }
  return hosts.includes("*") ? null : ["localhost", ...hosts.map((host) => nameOf(host.toLowerCase()))];
}

/** Checked before the request is forwarded, since a gateway adds its own token. */
function checkHost({ url }: Request, hosts: Hosts): void {
  const name = nameOf(hostOf(url));
  if (hosts === null || isAddress(name) || hosts.includes(name)) return;
  throw new CarillonError(
    "forbidden",
    `Cannot serve host ${
      JSON.stringify(name)
    }: it is not one of this server's names; if it should be, add it to the option "hosts"`,
    { facts: { header: "host" } },
  );
}

function withoutPrefix(request: Request, prefix: string): Request {
  if (prefix === "") return request;
  const { url } = request;
  const from = afterHost(url);
  const path = url.slice(from);
  const rest = path.slice(prefix.length);
  if (!path.startsWith(prefix) || !/^([/?]|$)/.test(rest)) {
    throw new CarillonError(
      "not-found",
      `Cannot serve ${JSON.stringify(path)}: on this server, the paths of Carillon begin with ${prefix}/v1`,
    );
  }
  const inner = rest.startsWith("/") ? rest : `/${rest}`;
  return withSentPath(withUrl(request, url.slice(0, from) + inner), inner);
}

/** "/carillon" for "carillon/" and the like; "" for "/". */
function prefixOf(path: string): string {
  const inner = path.replace(/^\/+|\/+$/g, "");
  return inner === "" ? "" : `/${inner}`;
}

function bodyWasRead(): CarillonError {
  return new CarillonError(
    "internal",
    "Cannot read the request: this server has read its body before Carillon could; " +
      "call nodeHandler before express.json() and other middleware that reads bodies",
  );
}

function refusal(error: CarillonError): Response {
  const { status, headers, body } = problemReply(error);
  return new Response(body as string, { status, headers: headers ?? {} });
}
