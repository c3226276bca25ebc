/**
 * The types in which this folder describes the HTTP API. /openapi.json is generated from these descriptions, and routes
 * use them to validate query parameters and headers. Tests verify the rest by sending the described requests and
 * checking every response.
 */
import type { ErrorCode } from "../../../../core/errors.ts";
import type { Format } from "../negotiate.ts";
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
}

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
  readonly answers: Readonly<Record<number, Answer>>;
  readonly errors: readonly Failure[];
  /** An example `curl` command, against `localhost:4100`. */
  readonly curl: string;
}
