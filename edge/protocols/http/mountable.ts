/** Wraps a handler of the HTTP API in a Hono app that another one can mount with `route()`. */
import { Hono, type HonoRequest } from "hono";
import { pathOf } from "../../formats/path.ts";
import { publicPaths } from "./public_paths.ts";
import { operations } from "./routes.ts";

/** `prefix`: the part of the request's path that belongs to the other app, as it was sent. */
type Handler = (request: Request, prefix: string, context: unknown) => Promise<Response>;

/** Requests whose first segment after the prefix is not one of the API's fall through to the app's later routes. */
export function mountable(handler: Handler): Hono {
  const paths = [...publicPaths, ...Object.keys(operations).map((route) => route.split(" ")[1]!)];
  const roots = new Set(paths.map((path) => path.split("/")[1]));
  return new Hono().all("/*", (c, next) => {
    // A parameter's pattern may contain slashes, and quantifiers in braces.
    const depth = routePathOf(c.req).replace(/\{(?:[^{}]|\{[^{}]*\})*\}/g, "").split("/").length - 1;
    const segments = pathOf(c.req.raw.url).split("/");
    return roots.has(segments[depth] ?? "")
      ? handler(c.req.raw, segments.slice(0, depth).join("/"), c)
      : next();
  });
}

/**
 * The request belongs to the other app's copy of Hono, so `hono/route` of this copy cannot read it: each copy has its own
 * symbol for the matched routes. Capturing the rest of the path in a parameter would force a slower router on that app.
 */
function routePathOf(request: HonoRequest): string {
  // Hono 4.
  if ("routePath" in request) return request.routePath as string;
  const [matched] = Object.getOwnPropertySymbols(Object.getPrototypeOf(request));
  const [[, route]] = Reflect.get(request, matched!)[0][request.routeIndex];
  return route.path;
}
