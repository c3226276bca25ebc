/** Wraps a handler of the HTTP API in a Hono app that another one can mount with `route()`. */
import { Hono } from "hono";
import { tryDecodeURIComponent } from "hono/utils/url";
import { pathOf } from "../../formats/path.ts";
import { publicPaths } from "./public_paths.ts";
import { operations } from "./routes.ts";

/** `prefix`: the part of the request's path that belongs to the other app, as it was sent. */
type Handler = (request: Request, prefix: string, context: unknown) => Promise<Response>;

/** Requests whose first segment after the prefix is not one of the API's fall through to the app's later routes. */
export function mountable(handler: Handler): Hono {
  const paths = [...publicPaths, ...Object.keys(operations).map((route) => route.split(" ")[1]!)];
  const roots = new Set(paths.map((path) => path.split("/")[1]));
  // The context belongs to the other app's copy of Hono, so `hono/route` cannot read the prefix from it. A parameter can
  // be read in every version.
  return new Hono().on("ALL", ["/", "/:carillonPath{[\\s\\S]*}"], (c, next) => {
    const depth = prefixDepth(c.req.path, c.req.param("carillonPath") ?? "");
    const segments = pathOf(c.req.raw.url).split("/");
    return roots.has(segments[depth] ?? "")
      ? handler(c.req.raw, segments.slice(0, depth).join("/"), c)
      : next();
  });
}

/** The number of segments before `rest`, which is decoded, and so may have more slashes than it had in the path. */
function prefixDepth(path: string, rest: string): number {
  const segments = path.split("/");
  let depth = 1;
  while (depth < segments.length && tryDecodeURIComponent(segments.slice(depth).join("/")) !== rest) depth++;
  return depth;
}
