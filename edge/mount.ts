/** Mounts the HTTP API in another server, under any path. */
import { CarillonError } from "../core/errors.ts";
import type { Carillon } from "../services/api.ts";
import type { Known } from "../services/operations/options.ts";
import { asCarillonError } from "./formats/problems.ts";
import { hostOf, isAddress, nameOf } from "./protocols/http/guard.ts";
import { mountable } from "./protocols/http/mountable.ts";
import { partOf } from "./protocols/http/params.ts";
import { problemReply } from "./protocols/http/reply.ts";
import { copyOf, forwardRestricted, isCrossOrigin, lendToken } from "./requests/next_hop.ts";
import { answerWith, unwantedBytesMax } from "./runtime/fetch_adapter.ts";
import { afterHost, malformed, smugglesPath } from "./runtime/sent_path.ts";
import { checkOptions } from "./util/check_options.ts";

export interface MountOptions {
  /** The prefix before `/v1` in request paths, such as "/carillon". Default: none. */
  readonly path?: string;
  /**
   * Admits a request by returning `true`; any other result, or an exception, does not. An admitted request without a token
   * gets the rights of the handle, and others have only those of their own token. A node without tokens serves only admitted
   * requests. It must not read the body. `context` is Hono's context, or the request of Express or `node:http`.
   */
  // deno-lint-ignore no-explicit-any
  readonly authorize?: (request: Request, context: any) => boolean | Promise<boolean>;
  /**
   * The host names under which clients reach this server, such as `["app.example"]`. Requests for any other name get 403,
   * which keeps out web pages that point their own name at the server (DNS rebinding). `localhost` and IP addresses are
   * always accepted, so `[]` is enough for those. `["*"]` accepts every name. Required with `authorize`.
   */
  readonly hosts?: readonly string[];
}

const known: Known<MountOptions> = { path: true, authorize: true, hosts: true };

interface Mount {
  readonly carillon: Api;
  readonly authorize: MountOptions["authorize"];
  /** Null: any name. */
  readonly hosts: readonly string[] | null;
}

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
  const mount = mountOf("fetchHandler", carillon, options, known);
  const prefix = prefixOf(options.path ?? "");
  return (request) => serve(mount, request, prefix, prefix);
}

/**
 * Returns a Hono app for `app.route("/carillon", honoApp(carillon))`. It serves the paths of the API below
 * that prefix, and leaves all others to the rest of the server. The result has the type of the caller's own `Hono`,
 * since this package does not depend on one version of it.
 */
// deno-lint-ignore no-explicit-any
export function honoApp<App = any>(
  carillon: Api,
  options: Pick<MountOptions, "authorize" | "hosts"> = {},
): App {
  const mount = mountOf("honoApp", carillon, options, { authorize: true, hosts: true });
  return mountable((request, prefix, context) => serve(mount, request, prefix, prefix, context)) as App;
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
 * nodeHandler(carillon))` needs no `path`, because Express strips it. Middleware that reads bodies, such as
 * `express.json()`, must come after it.
 */
export function nodeHandler(
  carillon: Api,
  options: MountOptions = {},
): (request: NodeRequest, response: NodeResponse) => void {
  const mount = mountOf("nodeHandler", carillon, options, known);
  const prefix = prefixOf(options.path ?? "");
  return (incoming, outgoing) => {
    // The prefix that Express has stripped.
    const { baseUrl = "" } = incoming as { readonly baseUrl?: string };
    const bodyIsGone = incoming.readableEnded && !["GET", "HEAD"].includes(incoming.method ?? "GET");
    const handle = answerWith((request) =>
      bodyIsGone ? refusal(bodyWasRead()) : serve(mount, request, prefix, baseUrl + prefix, incoming)
    );
    const [first, second] = [incoming, outgoing] as unknown as Parameters<typeof handle>;
    handle(first, second);
  };
}

/** `prefix` is stripped from the request's path, and `shown` is prepended to paths in the response. */
async function serve(
  mount: Mount,
  request: Request,
  prefix: string,
  shown: string,
  context?: unknown,
): Promise<Response> {
  if (smugglesPath(request.headers.get("host"))) return malformed();
  try {
    checkHost(request, mount);
    const path = pathAfter(prefix, request);
    const forward = await admits(mount, request, context) ? forwardAdmitted : forwardRestricted;
    if (request.bodyUsed) throw bodyWasRead();
    const copy = copyOf(request, path);
    const response = await forward(mount.carillon, copy);
    if (response.status >= 400) discardBody(copy);
    const location = response.headers.get("location");
    if (shown === "" || location === null || !location.startsWith("/")) return response;
    const headers = new Headers(response.headers);
    headers.set("location", shown + location);
    return new Response(response.body, { status: response.status, headers });
  } catch (error) {
    return refusal(asCarillonError(error, !["GET", "HEAD"].includes(request.method)));
  }
}

/** Copying has begun to read the body. A server that then cannot skip the rest closes the connection, under the next request. */
function discardBody({ headers, body }: Request): void {
  let left = Number(headers.get("content-length"));
  // Reading would invite a client that waits for "100 Continue".
  if (!(left > 0 && left <= unwantedBytesMax) || headers.has("expect")) return;
  const sink = new WritableStream<Uint8Array>({
    write(chunk, controller): void {
      if ((left -= chunk.byteLength) < 0) controller.error();
    },
  });
  body?.pipeTo(sink).catch(() => {});
}

async function admits({ authorize }: Mount, request: Request, context: unknown): Promise<boolean> {
  try {
    return await authorize?.(request, context) === true;
  } catch {
    return false;
  }
}

function forwardAdmitted(carillon: Api, request: Request): Response | Promise<Response> {
  const { href, searchParams } = new URL(request.url);
  const lends = !request.headers.has("authorization") && !searchParams.has("access_token") &&
    // Any web page can make a browser send such a request, with the cookies that `authorize` looks for.
    !isCrossOrigin(request) &&
    // KV Connect returns the token to its caller.
    partOf(href, 1) !== "deno";
  return carillon.fetch(lends ? lendToken(request) : request);
}

function mountOf<T extends MountOptions>(call: string, carillon: Api, options: T, known: Known<T>): Mount {
  checkOptions(call, options, known);
  const { authorize, hosts } = options;
  if (authorize !== undefined && (typeof authorize !== "function" || hosts === undefined)) {
    throw new CarillonError(
      "config",
      `Cannot use authorize in ${call}: it must be a function, and needs the server's names against DNS rebinding; ` +
        'pass { authorize: (request) => …, hosts: ["app.example"] }, or hosts: [] for localhost and IP addresses only',
    );
  }
  // A page that rebinds its name has no token, so it gains nothing without `authorize`.
  if (hosts === undefined) return { carillon, authorize, hosts: null };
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
  const names = ["localhost", ...hosts.map((host) => nameOf(host.toLowerCase()))];
  return { carillon, authorize, hosts: hosts.includes("*") ? null : names };
}

function checkHost({ url }: Request, { hosts }: Mount): void {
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

function pathAfter(prefix: string, { url }: Request): string {
  const path = url.slice(afterHost(url));
  const rest = path.slice(prefix.length);
  if (!path.startsWith(prefix) || !/^([/?]|$)/.test(rest)) {
    throw new CarillonError(
      "not-found",
      `Cannot serve ${JSON.stringify(path)}: on this server, the paths of Carillon begin with ${prefix}/v1`,
    );
  }
  return rest.startsWith("/") ? rest : `/${rest}`;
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
      "mount it before express.json() and other middleware that reads bodies, and do not read one in authorize",
  );
}

function refusal(error: CarillonError): Response {
  const { status, headers, body } = problemReply(error);
  return new Response(body as string, { status, headers: headers ?? {} });
}
