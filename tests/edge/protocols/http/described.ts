/**
 * Compares responses with the description of the API. Every response that the tests of this folder see has to be
 * described: its status, its error code, its headers and its format.
 */
import type { ErrorCode } from "../../../../core/errors.ts";
import { isAmbiguous, pathOf } from "../../../../edge/formats/path.ts";
import { problems } from "../../../../edge/formats/problems.ts";
import { contentTypeOf } from "../../../../edge/protocols/http/api/document.ts";
import type { BodyFormat, Operation } from "../../../../edge/protocols/http/api/operation.ts";
import { commonHeaders, failureHeaders } from "../../../../edge/protocols/http/api/response_headers.ts";
import { mediaTypeOf } from "../../../../edge/protocols/http/negotiate.ts";
import { operations } from "../../../../edge/protocols/http/routes.ts";
import { isEventSource } from "../../../../edge/protocols/http/streams/event_source.ts";
import type { Fetch } from "../../../../edge/runtime.ts";

/** Headers that HTTP has for every response, and that no client of this API needs to know. */
const ordinary: readonly string[] = [
  "access-control-allow-origin",
  "access-control-expose-headers",
  "accept-encoding",
  "cache-control",
  "connection",
  "content-length",
  "content-security-policy",
  "content-type",
  "timing-allow-origin",
  "cross-origin-resource-policy",
  "date",
  "referrer-policy",
  "www-authenticate",
  "vary",
  "x-accel-buffering",
  "x-content-type-options",
];

const routes = Object.entries(operations).map(([route, operation]) => {
  const [method, path] = route.split(" ") as [string, string];
  const pattern = path.split("/").map((part) =>
    part === "{key}" ? ".+" : part.startsWith("{") ? "[^/]+" : part
  );
  return { method, operation, pattern: new RegExp(`^${pattern.join("/")}$`) };
});

/** The operation that a request asks for; null if it is not about one. */
export function operationOf({ method, url }: Request): Operation | null {
  const path = pathOf(url);
  if (isAmbiguous(path)) return null;
  const sent = method === "HEAD" ? "GET" : method;
  return routes.find((route) => route.method === sent && route.pattern.test(path))?.operation ?? null;
}

/** The documented responses of `operation`: `200`, `404 not-found`. */
export function answersOf({ answers, errors }: Operation): string[] {
  return [
    ...Object.keys(answers),
    ...errors.map((failure) =>
      typeof failure === "string" ? `${problems[failure].status} ${failure}` : failure.join(" ")
    ),
  ];
}

/** What came, in the same form. */
export async function answerOf(response: Response): Promise<string> {
  if (response.headers.get("content-type") !== "application/problem+json") return String(response.status);
  const { code = "" } = response.body === null ? {} : await response.clone().json();
  return `${response.status} ${code}`;
}

/** What the description lacks of this response; null if it has everything. */
export async function undescribed(request: Request, response: Response): Promise<string | null> {
  const operation = operationOf(request);
  // No client receives 499: it is the response to a client that has left.
  if (operation === null || response.status === 499) return null;
  const answer = await answerOf(response);
  const [status, code] = answer.split(" ");
  // Error responses to HEAD have no body, and so no code.
  const isKnown = answersOf(operation).some((known) =>
    known === answer || code === "" && known.startsWith(status!)
  );
  if (!isKnown) return `${operation.id} ${answer}`;
  const strange = code === "" ? null : strangeHeader(operation, response, code as ErrorCode | undefined) ??
    (code === undefined ? strangeType(operation, request, response) : null);
  return strange === null ? null : `${operation.id} ${answer} with ${strange}`;
}

/** Checks the responses of servers. Its disposal throws if any was not described. */
export class ResponseCheck implements Disposable {
  readonly #lacking: string[] = [];

  around(fetch: Fetch): (request: Request) => Promise<Response> {
    return async (request) => {
      const response = await fetch(request);
      const missing = await undescribed(request, response);
      if (missing !== null) this.#lacking.push(missing);
      return response;
    };
  }

  [Symbol.dispose](): void {
    const lacking = this.#lacking.splice(0);
    if (lacking.length > 0) {
      throw new Error(`edge/protocols/http/api does not describe ${lacking.join("; ")}`);
    }
  }
}

function strangeHeader(
  { answers }: Operation,
  { status, headers }: Response,
  code?: ErrorCode,
): string | null {
  const known = [
    ...Object.keys(commonHeaders),
    ...answers[status]?.headers ?? [],
    ...code === undefined ? [] : failureHeaders(status, code),
  ].map((name) => name.toLowerCase());
  return [...headers.keys()].find((name) => !ordinary.includes(name) && !known.includes(name)) ?? null;
}

function strangeType({ answers }: Operation, request: Request, { status, headers }: Response): string | null {
  const type = headers.get("content-type");
  const known = Object.keys(answers[status]?.body ?? {}).map((format) => contentTypeOf(format as BodyFormat));
  const isKnown = type === null || "bytes" in (answers[status]?.body ?? {}) ||
    known.some((one) => type.startsWith(one)) ||
    // An error that is sent to a browser as an event.
    type === mediaTypeOf("sse") && isEventSource(request);
  return isKnown ? null : `content type ${type}`;
}
