/**
 * The HTTP adapter: a Hono app over `Access`. The server, the embedded node and the tests all use it, on any runtime that
 * has the types of `fetch`. docs/reference/http.md and routes.md describe the API.
 */
import type { Context, Hono, MiddlewareHandler } from "hono";
import { matchedRoutes } from "hono/route";
import { CarillonError } from "../../../core/errors.ts";
import type { Access } from "../../access/access.ts";
import { isAmbiguous, pathOf } from "../../formats/path.ts";
import { watchBody } from "../../requests/whole_body.ts";
import { quote } from "../../formats/problems.ts";
import { type AppEnv, honoPath, type HttpOptions, type Route, ServerContext } from "./context.ts";
import { Exchange } from "./exchange.ts";
import { cors, withCorsHeaders } from "./origins.ts";
import { problemReply, type Reply } from "./reply.ts";
import { operations } from "./routes.ts";
import { addConsoleRoutes } from "./routes/console.ts";
import { addDenoRoutes, withDenoStatus } from "./routes/deno.ts";
import { addEmptyKeyRoutes } from "./routes/kv.ts";
import { loadShedder, mustShed } from "./shedding.ts";

export interface App {
  /** Never rejects. */
  readonly fetch: (request: Request) => Response | Promise<Response>;
  /** The same app without the shortcut. A route that is added to it before the first request is guarded. */
  readonly hono: Hono<AppEnv>;
  /** In Hono's notation. */
  readonly routes: readonly { readonly method: string; readonly path: string }[];
}

export function createApp(access: Access, options: HttpOptions = {}): App {
  const server = new ServerContext(access, options);
  const { hono } = server;
  useMiddleware(server);
  const middlewareCount = hono.routes.length;
  for (const [route, declared] of Object.entries(operations)) server.declare(route, declared);
  addEmptyKeyRoutes(server);
  if (options.denoKv) addDenoRoutes(server);
  addConsoleRoutes(server);
  return {
    fetch: withShortcut(server),
    hono,
    get routes() {
      return hono.routes.slice(middlewareCount);
    },
  };
}

/** Every request passes all of these, in this order. */
function useMiddleware(server: ServerContext): void {
  const { hono, access, options: { origins = [] } } = server;
  const shed = loadShedder(server);
  // Public, because it reveals only which routes exist.
  const noRoute: Route = {
    name: "unmatched",
    isPublic: true,
    check: null,
    handle: (request) => unmatched(hono, request),
  };
  const routeOf = (c: Context): Route => {
    const matched = matchedRoutes(c)[middleware.length];
    return matched === undefined ? noRoute : server.route(matched.method, matched.path);
  };
  const respond: MiddlewareHandler<AppEnv> = async (c, next) => {
    const route = routeOf(c);
    const mayShed = route === noRoute
      ? c.req.path.startsWith("/v1/")
      : route.exempt !== true && !route.runs?.isRenewal;
    if (mayShed && mustShed(access, c.req.raw)) return shed(route, c.req.raw);
    const exchange = new Exchange(server, route, c.req.raw);
    c.set("exchange", exchange);
    let reply: Reply | Response;
    try {
      await (route === noRoute ? exchange.run() : next());
      reply = exchange.complete(exchange.reply ?? c.res);
    } catch (thrown) {
      reply = await exchange.fail(thrown);
    }
    // Hono would otherwise merge the new response with one that a handler has returned.
    c.res = undefined;
    c.res = exchange.finish(reply);
  };
  const step = (run: (exchange: Exchange) => void): MiddlewareHandler<AppEnv> => (c, next) => {
    run(c.var.exchange);
    return next();
  };
  const authenticate: MiddlewareHandler<AppEnv> = (c, next) =>
    c.var.exchange.authenticate()?.then(next) ?? next();
  const middleware = [
    ...origins.length > 0 ? [cors(origins)] : [],
    respond,
    authenticate,
    step((exchange) => exchange.validate()),
    step((exchange) => exchange.admit()),
  ];
  for (const handler of middleware) hono.use(handler);
  // `respond` turns errors into problem documents.
  hono.onError((error) => {
    throw error;
  });
}

/** Serves the get and put of one key, appends and batches without Hono's context and promise chain (docs/design/calls.md). */
function withShortcut(server: ServerContext): App["fetch"] {
  const { hono, access, options: { origins = [] } } = server;
  const keyPath = honoPath("/v1/kv/{key}");
  const [get, put] = [server.route("GET", keyPath), server.route("PUT", keyPath)];
  const append = server.route("POST", honoPath("/v1/logs/{log}/records"));
  const batch = server.route("POST", "/v1/batch");
  const routeOf = ({ method, url }: Request): Route | null => {
    const path = pathOf(url);
    if (isAmbiguous(path)) return null;
    if (method === "POST") return path === "/v1/batch" ? batch : recordsPath.test(path) ? append : null;
    return !isKeyPath(path) ? null : method === "GET" ? get : method === "PUT" ? put : null;
  };
  const shed = loadShedder(server);
  const serve = async (route: Route, request: Request): Promise<Response> => {
    const exchange = new Exchange(server, route, request);
    let reply: Reply | Response;
    try {
      const authenticated = exchange.authenticate();
      if (authenticated !== undefined) await authenticated;
      exchange.validate();
      exchange.admit();
      reply = exchange.complete(await exchange.handle());
    } catch (thrown) {
      reply = await exchange.fail(thrown);
    }
    return exchange.finish(reply);
  };
  return (request) => {
    watchBody(request);
    const route = routeOf(request);
    if (route === null) return withDenoStatus(request, hono.fetch(request));
    const response = mustShed(access, request) ? shed(route, request) : serve(route, request);
    if (origins.length === 0) return response;
    return Promise.resolve(response).then((response) => withCorsHeaders(origins, request, response));
  };
}

function isKeyPath(path: string): boolean {
  return path.length > "/v1/kv/".length && path.startsWith("/v1/kv/");
}

const recordsPath = /^\/v1\/logs\/[^/]+\/records$/;

/** The reply when no route matches: the path is ambiguous or unknown, or does not support the method. */
function unmatched(hono: Hono<AppEnv>, request: Request): Reply {
  const path = pathOf(request.url);
  if (isAmbiguous(path)) {
    throw new CarillonError(
      "bad-key",
      `Cannot use the path ${
        quote(path)
      }: a proxy's URL parser may rewrite it; send the key as ?key64= on /v1/kv, or a "\\" as %5C`,
    );
  }
  const known = hono.routes.filter((route) =>
    route.method !== "ALL" && hono.router.match(route.method, path)[0].some(([[, found]]) => found === route)
  ).map(({ method }) => method);
  if (known.length === 0) {
    const hint = path.startsWith("/v1/logs/") ? `; a "/" in the name of a log is written %2F` : "";
    return problemReply(
      new CarillonError("not-found", `Cannot serve ${quote(path)}: there is no such path${hint}`),
    );
  }
  const methods = [...new Set([...known.includes("GET") ? ["GET", "HEAD"] : [], ...known, "OPTIONS"])];
  const allow = { allow: methods.join(", ") };
  if (request.method === "OPTIONS") return { status: 204, headers: allow };
  const error = new CarillonError(
    "bad-request",
    `Cannot ${quote(request.method)} here: this path supports ${methods.join(", ")}`,
    { facts: { allowed: methods } },
  );
  return problemReply(error, allow, { status: 405, title: "Method not allowed" });
}
