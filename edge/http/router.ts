/**
 * Finds the route of a request. It uses Hono's router without Hono's context: no route needs one, and it would take
 * 2.6 KB of memory for each request.
 */
import { RegExpRouter } from "hono/router/reg-exp-router";

export type Method = "GET" | "PUT" | "POST" | "DELETE";

/** Answers a request, and never rejects. */
export type Endpoint = (request: Request) => Promise<Response>;

export interface Route {
  readonly method: Method;
  /** `:name` stands for one part of the path, and `:name{.+}` for all the rest. */
  readonly path: string;
  readonly pattern: RegExp;
}

export class Router {
  readonly routes: Route[] = [];
  readonly #matcher = new RegExpRouter<Endpoint>();

  add(method: Method, path: string, endpoint: Endpoint): void {
    this.routes.push({ method, path, pattern: patternOf(path) });
    this.#matcher.add(method, path, endpoint);
  }

  /** HEAD has the routes of GET. */
  find(method: string, path: string): Endpoint | undefined {
    if (!isMethod(method)) return method === "HEAD" ? this.find("GET", path) : undefined;
    return this.#matcher.match(method, path)[0][0]?.[0];
  }

  /** The methods for which this path has a route. */
  methodsOf(path: string): Method[] {
    return [...new Set(this.routes.filter(({ pattern }) => pattern.test(path)).map(({ method }) => method))];
  }
}

function isMethod(method: string): method is Method {
  return method === "GET" || method === "PUT" || method === "POST" || method === "DELETE";
}

function patternOf(path: string): RegExp {
  const source = path.split("/").map((part) =>
    part.startsWith(":") ? (part.includes("{") ? ".+" : "[^/]+") : part
  ).join("/");
  return new RegExp(`^${source}$`);
}
