/**
 * A route is declared once. The declaration gives its registration with Hono, the checks and the parsing of its requests,
 * the headers of its responses and its part of /openapi.json. What all reads or all writes have follows from the record
 * of its operation (docs/design/calls.md).
 */
import type { CallOptions, Consumer, IdempotentOptions, ReadOptions } from "../../../services/api.ts";
import type { ServedLog } from "../../../services/operations/log.ts";
import type { Operation as Recorded } from "../../../services/operations/operation.ts";
import { needsOf } from "../../access/intents.ts";
import type { Service } from "../../access/service.ts";
import type { Session } from "../../access/session.ts";
import { badRequest } from "../../formats/problems.ts";
import type { Typed } from "../../formats/records.ts";
import { failuresOf } from "./api/failures.ts";
import type { Answer, Failure, Operation, Parameter, Parameters, Parsed } from "./api/operation.ts";
import * as parameter from "./api/parameters.ts";
import { type Repeated, resultHeaders } from "./api/response_headers.ts";
import { contentType, readBody } from "./body.ts";
import type { Result, RouteOptions, ServerContext } from "./context.ts";
import { withinDeadline } from "./deadline.ts";
import type { HttpLimits } from "./limits.ts";
import { accepted, envelope, type Format, isFormat } from "./negotiate.ts";
import { nameOfPath, partOf, type Query, readOptions, writeOptions } from "./params.ts";
import type { Reply } from "./reply.ts";
import { admittedOf, waitSignal } from "./sessions.ts";

/** By method and path, such as `GET /v1/kv/{key}`. */
export type Routes = Readonly<Record<string, DeclaredRoute>>;

export interface Family {
  readonly name: string;
  readonly description: string;
  readonly routes: Routes;
}

export interface Declaration<Q extends Parameters, H extends Parameters>
  extends Omit<Operation, "query" | "headers" | "errors">, RouteOptions {
  /** The data operation that it runs. This adds the parameters, headers and errors of a read, a stream or a write. */
  readonly runs?: Recorded;
  readonly query?: Q;
  readonly headers?: H;
  readonly errors?: readonly Failure[];
  readonly serve: (call: RouteCall<NoInfer<Given<Q> & Given<H>>>) => Result;
}

export interface DeclaredRoute extends Operation, RouteOptions {
  readonly runs?: Recorded;
  /** Its parameters and headers that have a parser. */
  readonly parsed: readonly ParsedPlace[];
  /** The formats of its first answer, the default first. */
  readonly formats: readonly Format[];
  readonly serve: (call: RouteCall<never>) => Result;
}

type ParsedPlace = Parameter & { readonly place: "parameter" | "header"; readonly name: string };

/** The values of these parameters. Those that have `missing` are certain to be there. */
export type Given<P> =
  & { readonly [K in keyof P as P[K] extends Parsed<unknown> ? NameOf<P[K], K> : never]?: ValueOf<P[K]> }
  & { readonly [K in keyof P as P[K] extends { missing: string } ? NameOf<P[K], K> : never]: ValueOf<P[K]> };
type NameOf<P, Default> = P extends { readonly fills: infer Name extends string } ? Name : Default;
type ValueOf<P> = P extends Parsed<infer T> ? T : never;

export function route<Q extends Parameters, H extends Parameters>(
  declared: Declaration<Q, H>,
): DeclaredRoute {
  const { runs, answers, query = {}, headers = {}, errors = [] } = declared;
  const parsedIn = (place: ParsedPlace["place"], parameters: Parameters): ParsedPlace[] =>
    Object.entries(parameters).flatMap(([name, one]) => one.parse ? [{ ...one, place, name }] : []);
  const own: DeclaredRoute = {
    ...declared,
    errors,
    parsed: [...parsedIn("parameter", query), ...parsedIn("header", headers)],
    formats: Object.keys(Object.values<Answer>(answers)[0]!.body ?? {}).filter(isFormat),
  };
  return runs === undefined ? own : withCommon(own, runs);
}

function withCommon(own: DeclaredRoute, runs: Recorded): DeclaredRoute {
  const isKeyed = "idempotencyKey" in runs.options && own.refuses?.["idempotency-key"] === undefined;
  const errors = [...failuresOf(runs, own.body !== undefined, isKeyed), ...own.errors];
  if (runs.isStream) return { ...own, errors };
  const [query, headers] = runs.effect === "read"
    ? [parameter.reading, parameter.readHeaders]
    : [parameter.writing, {
      ...isKeyed ? parameter.writeHeaders : parameter.timeoutHeader,
      ...parameter.orderHeaders,
    }];
  return { ...own, errors, query: { ...own.query, ...query }, headers: { ...headers, ...own.headers } };
}

/** A request that has been checked against its route, as the handler gets it. */
export class RouteCall<G = unknown> {
  readonly server: ServerContext;
  readonly limits: HttpLimits;
  readonly request: Request;
  readonly query: Query;
  /** The options that all reads or all writes have. Empty unless the route runs such an operation. */
  readonly options: ReadOptions & IdempotentOptions;
  /** The route's own parameters and headers. */
  readonly given: G;
  readonly #route: DeclaredRoute;
  /** Undefined if the route is public. */
  readonly #session: Session | undefined;
  #format: Format | undefined;

  /** Throws `bad-request`. */
  constructor(
    server: ServerContext,
    route: DeclaredRoute,
    request: Request,
    query: Query,
    session?: Session,
  ) {
    const { runs } = route;
    this.server = server;
    this.limits = server.limits;
    this.request = request;
    this.query = query;
    this.#route = route;
    this.#session = session;
    this.options = runs === undefined || runs.isStream
      ? {}
      : (runs.effect === "read" ? readOptions : writeOptions)(request, query, server.limits);
    this.given = this.#parse() as G;
  }

  get service(): Service {
    return this.#session!.service;
  }

  /** The log that the path names. */
  get log(): ServedLog {
    return this.service.log(nameOfPath(this.request.url));
  }

  get consumer(): Consumer {
    return this.log.consumer(partOf(this.request.url, 4));
  }

  /** The route's format that the client prefers. */
  get format(): Format {
    return this.#format ??= accepted(this.request.headers.get("accept"), this.#route.formats);
  }

  get streams(): boolean {
    return this.format !== "json" && this.format !== "cbor";
  }

  /** Refuses the route's operation with these arguments ahead of the call; see `authorize` in sessions.ts. */
  authorize(...args: readonly unknown[]): void {
    const runs = this.#route.runs!;
    this.#session!.authorize(needsOf(runs, args, runs.scope === "log" ? nameOfPath(this.request.url) : ""));
  }

  /** The body as one value. It is read only if the caller may write to `target`. */
  async readValue(target: unknown): Promise<Typed> {
    const type = contentType(this.request);
    this.authorize(target);
    return { bytes: await readBody(this.request, this.limits.valueBytesMax), type };
  }

  /** `options` with further ones, and with the time that the body has left. */
  remaining<T>(more?: T): CallOptions & IdempotentOptions & T {
    const options = more === undefined ? this.options : { ...this.options, ...more };
    return withinDeadline(this.request, options as IdempotentOptions & T, this.limits);
  }

  /** Counts the request as a long poll. The signal aborts when its client leaves, or its token is revoked. */
  linger(): AbortSignal {
    admittedOf(this.request)?.linger();
    return waitSignal(this.request);
  }

  /** The result in the preferred format, with the answer's headers that follow from it and with `more`. */
  answer(result: object, status: number = 200, more?: Record<string, string>): Reply {
    const { replayed: _, ...data } = result as Repeated;
    const headers = Object.assign(resultHeaders(this.#route.answers[status]!.headers ?? [], result), more);
    const reply = envelope(this.format, status, data, headers);
    // The version of an entry is the position of its write.
    return "etag" in headers ? { ...reply, position: data.version as string } : reply;
  }

  #parse(): Record<string, unknown> {
    const given: Record<string, unknown> = {};
    const { parsed } = this.#route;
    for (const { place, name, fills = name, parse } of parsed) {
      const text = place === "header" ? this.request.headers.get(name) : this.query.get(name);
      const value = typeof text === "string" ? parse!(text, name, this) : undefined;
      if (value !== undefined) given[fills] = value;
    }
    for (const { place, name, fills = name, missing } of parsed) {
      if (missing !== undefined && !(fills in given)) throw badRequest(missing, { [place]: name });
    }
    return given;
  }
}
