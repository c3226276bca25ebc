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
  readonly endpoint: Endpoint;
}

export class Router {
  readonly routes: Route[] = [];
  readonly #matcher = new RegExpRouter<Endpoint>();
  /** Routes for all that follows a prefix, such as a key. The binary has to interpret Hono's regular expression, which is slower. */
  readonly #prefixed: { readonly prefix: string; readonly route: Route }[] = [];

  add(method: Method, path: string, endpoint: Endpoint): void {
    const route = { method, path, endpoint };
    this.routes.push(route);
    const prefix = /^([^:]+):\w+\{\.\+\}$/.exec(path)?.[1];
    if (prefix === undefined) this.#matcher.add(method, path, endpoint);
    else this.#prefixed.push({ prefix, route });
  }

  /** HEAD has the routes of GET. */
  find(method: string, path: string): Endpoint | undefined {
    if (!isMethod(method)) return method === "HEAD" ? this.find("GET", path) : undefined;
    for (const { prefix, route } of this.#prefixed) {
      if (route.method === method && path.length > prefix.length && path.startsWith(prefix)) {
        return route.endpoint;
      }
    }
    return this.#matcher.match(method, path)[0][0]?.[0];
  }

  /** The methods for which this path has a route. */
  methodsOf(path: string): Method[] {
    const found = this.routes.filter(({ method, endpoint }) => this.find(method, path) === endpoint);
    return found.map(({ method }) => method);
  }
}

function isMethod(method: string): method is Method {
  return method === "GET" || method === "PUT" || method === "POST" || method === "DELETE";
}
