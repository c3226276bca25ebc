/** The server context: what the routes of one app share, and how they are registered with Hono. */
import { Hono } from "hono";
import type { Operation } from "../../../services/operations/operation.ts";
import type { Access } from "../../access/access.ts";
import type { Session } from "../../access/session.ts";
import { isAmbiguous, pathOf } from "../../formats/path.ts";
import { Histogram } from "../../util/histogram.ts";
import { type Check, checkOf } from "./api/check.ts";
import type { Exchange } from "./exchange.ts";
import { LargeResponses } from "./large_responses.ts";
import { defaultHttpLimits, type HttpLimits } from "./limits.ts";
import type { Query } from "./params.ts";
import { isGuarded } from "./public_paths.ts";
import type { Reply } from "./reply.ts";
import { type DeclaredRoute, RouteCall } from "./route.ts";
import { SharedItems } from "./streams/shared_items.ts";
import { SharedReaders } from "./streams/shared_readers.ts";
import { TimeSlices } from "./streams/time_slices.ts";
import { TokenRefusals } from "./token_refusals.ts";

export interface HttpOptions {
  readonly limits?: Partial<HttpLimits>;
  /** These are shared by all apps of a node, since their limits are the node's. */
  readonly responses?: LargeResponses;
  readonly slices?: TimeSlices;
  /** The memory for requests that wait for the refusal of their token. */
  readonly refusalBytes?: number;
  /**
   * The host names that the node accepts while it has no token, in lower case and without a port. IP addresses are
   * always accepted. This prevents DNS rebinding. Absent: any name.
   */
  readonly hosts?: { includes(name: string): boolean };
  /** The app of the node's HTTP port, which programs cannot call. */
  readonly servesPort?: boolean;
  /** Origins whose web pages may use the node, such as `https://app.example`. Default: only its own. */
  readonly origins?: readonly string[];
  /** Whether to serve Deno KV Connect, which is not part of the API's description. */
  readonly denoKv?: boolean;
  /** Called when a stream of this path was ended because its client did not read. */
  readonly onCut?: (path: string) => void;
  /** Called with an unexpected error; the client only sees the code `internal`. */
  readonly report?: (error: unknown, route: string) => void;
}

export type Method = "GET" | "PUT" | "POST" | "DELETE";

export interface AppEnv {
  readonly Variables: { readonly exchange: Exchange };
}

/** A `Response` is sent as it is. */
export type Result = Reply | Response | Promise<Reply | Response>;

export interface RouteOptions {
  /** Exempt from admission control, so that operators can inspect an overloaded node. Public routes always are. */
  readonly exempt?: boolean;
  /** The route writes and then responds with stored data of any size. */
  readonly returnsData?: boolean;
  /** The request holds calls that are admitted separately, so a draining node refuses only those that write. */
  readonly isBatch?: boolean;
  /** Its streams are watches, although it declares no operation. */
  readonly watches?: boolean;
}

export interface Route extends RouteOptions {
  /** The path as documentation and metrics write it: `{key}` for `:key{.+}`. */
  readonly name: string;
  readonly isPublic: boolean;
  /** Null for a route without a description. */
  readonly check: Check | null;
  readonly ignoresBody?: boolean;
  /** The data operation, if it is declared. */
  readonly runs?: Operation | undefined;
  /** `session` is absent only if the route is public. Null for a route that was added to Hono directly. */
  readonly handle: ((request: Request, query: Query, session: Session | undefined) => Result) | null;
}

/** The requests to one route that had the same method and status. */
export interface RequestSeries {
  readonly route: string;
  readonly method: string;
  readonly code: number;
  readonly duration: Histogram;
}

const methods: readonly string[] = ["GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS"];

export class ServerContext {
  readonly access: Access;
  readonly options: HttpOptions;
  readonly limits: HttpLimits;
  readonly responses: LargeResponses;
  readonly slices: TimeSlices;
  readonly largeItems: SharedItems;
  readonly sharedReaders: SharedReaders;
  readonly refusals: TokenRefusals;
  readonly hono: Hono<AppEnv> = new Hono<AppEnv>({ getPath: routedPath });
  /** /openapi.json, by whether the node has tokens, which can change. */
  readonly documents: Map<boolean, string> = new Map();
  /** By method and Hono's path. */
  readonly #routes = new Map<string, Route>();
  /** By route name. */
  readonly #series = new Map<string, RequestSeries[]>();

  constructor(access: Access, options: HttpOptions = {}) {
    this.access = access;
    this.options = options;
    // The body of a batch grows with the largest value.
    const growth = Math.max(1, access.limits.batchBytesMax / defaultHttpLimits.batchBytesMax);
    const batchBodyBytesMax = growth * defaultHttpLimits.batchBodyBytesMax;
    this.limits = { ...defaultHttpLimits, ...access.limits, batchBodyBytesMax, ...options.limits };
    this.refusals = new TokenRefusals(access.clock, () => this.access.isDraining(), options.refusalBytes);
    this.responses = options.responses ?? new LargeResponses(access.clock);
    this.slices = options.slices ?? new TimeSlices(access.clock);
    this.largeItems = new SharedItems(access.clock, access.admission.readers);
    this.sharedReaders = new SharedReaders(access.admission.readers, this.slices);
  }

  /** `route`: the method and the path, such as `GET /v1/kv/{key}`. */
  declare(route: string, declared: DeclaredRoute): void {
    const [method, name] = route.split(" ") as [Method, string];
    const { exempt = false, returnsData = false, isBatch = false } = declared;
    this.#register(method, name, {
      exempt,
      returnsData,
      isBatch,
      runs: declared.runs,
      check: checkOf(method, name, declared),
      ignoresBody: method !== "GET" && declared.body === undefined,
      handle: (request, query, session) =>
        declared.serve(new RouteCall(this, declared, request, query, session)),
    });
  }

  /** A route that is not part of the API's description, such as a page. */
  add(method: Method, name: string, handle: Route["handle"], options: RouteOptions = {}): void {
    this.#register(method, name, { ...options, check: null, handle });
  }

  /** A route that was not registered here is guarded. */
  route(method: string, path: string): Route {
    return this.#routes.get(`${method} ${path}`) ??
      { name: nameOf(path), isPublic: false, check: null, handle: null };
  }

  *series(): Iterable<RequestSeries> {
    for (const codes of this.#series.values()) yield* codes;
  }

  observe(sent: string, route: string, code: number, seconds: number): void {
    // Clients can invent methods, and each would add a series that stays for ever.
    const method = methods.includes(sent) ? sent : "other";
    let codes = this.#series.get(route);
    if (codes === undefined) this.#series.set(route, codes = []);
    // A list, because a route has only a handful of methods and statuses.
    let series = codes.find((known) => known.code === code && known.method === method);
    if (series === undefined) codes.push(series = { route, method, code, duration: new Histogram() });
    series.duration.observe(seconds);
  }

  #register(method: Method, name: string, route: Omit<Route, "name" | "isPublic">): void {
    const path = honoPath(name);
    const isPublic = method === "GET" && !isGuarded(name);
    this.#routes.set(`${method} ${path}`, { ...route, name, isPublic, ...isPublic && { exempt: true } });
    this.hono.on(method, path, (c) => c.var.exchange.run());
  }
}

/** A key may contain slashes. */
export function honoPath(name: string): string {
  return name.replace(/\{(\w+)\}/g, (_, part) => part === "key" ? ":key{.+}" : `:${part}`);
}

function nameOf(path: string): string {
  return path.replace(/:(\w+)(\{[^}]*\})?/g, "{$1}");
}

/** Not decoded, unlike Hono's default. An ambiguous path becomes one that no route matches. */
function routedPath({ url }: Request): string {
  const path = pathOf(url);
  return isAmbiguous(path) ? "/?" : path;
}
