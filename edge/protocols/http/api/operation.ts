/**
 * The types in which routes describe themselves. /openapi.json is generated from these descriptions, and requests are
 * checked and parsed by them. Tests verify the rest by sending the described requests and
 * checking every response.
 */
import type { ErrorCode } from "../../../../core/errors.ts";
import type { Format } from "../negotiate.ts";
import type { RouteCall } from "../route.ts";
import type { ResponseHeader } from "./response_headers.ts";
import type { SchemaName } from "./schemas.ts";

/** JSON Schema, draft 2020-12. */
export type Schema = Readonly<Record<string, unknown>>;

/** A query parameter, a request header or a part of the path. */
export interface Parameter {
  readonly description: string;
  readonly schema: Schema;
  /** A value as it appears in a URL or header. */
  readonly example: string;
  readonly required?: true;
  /** Gives its value in `RouteCall.given`; undefined is left out. Without this, the handler reads the text itself. */
  readonly parse?: Parse<unknown>;
  /** Its name in `given`, if that differs. */
  readonly fills?: string;
  /** The error of a request that lacks it. */
  readonly missing?: string;
}

/** Throws `bad-request` with the parameter's name. */
export type Parse<T> = (text: string, name: string, call: RouteCall) => T | undefined;
export type Parsed<T> = Parameter & { readonly parse: Parse<T> };

export type Parameters = Readonly<Record<string, Parameter>>;

/** An error code, with a status if that differs from the code's default. */
export type Failure = ErrorCode | readonly [status: number, code: ErrorCode];

/** How a body can be written. `bytes`: a stored value with its own content type. */
export type BodyFormat = Format | "bytes" | "text" | "html";

export interface Answer {
  readonly description: string;
  /** In addition to the headers of all responses. */
  readonly headers?: readonly ResponseHeader[];
  /**
   * The schema of the body in each format that the client may ask for, the default first. For a stream, that of
   * one item. Null if there is none. Absent: no body.
   */
  readonly body?: Readonly<Partial<Record<BodyFormat, SchemaName | null>>>;
}

/** What one method of one route does. */
export interface Operation {
  /** Client generators use it as the function name. */
  readonly id: string;
  readonly summary: string;
  /** A longer description, in Markdown. */
  readonly details?: string;
  /** Every other query parameter is refused. */
  readonly query?: Parameters;
  /** Names in lower case. */
  readonly headers?: Parameters;
  /** Headers that this operation rejects rather than ignores, with the reason. */
  readonly refuses?: Readonly<Record<string, string>>;
  /** By content type. */
  readonly body?: Readonly<Record<string, { readonly schema: Schema; readonly example?: unknown }>>;
  /** A request without a body is refused. */
  readonly needsBody?: true;
  readonly answers: Readonly<Record<number, Answer>>;
  readonly errors: readonly Failure[];
  /** An example `curl` command, against `localhost:4100`. */
  readonly curl: string;
}
