/** Turns failed requests into CarillonErrors that report whether a write may have been applied. */
import { CarillonError, type ErrorCode, errorCodes, type Outcome, unknownAdvice } from "../../core/errors.ts";
import { errorFrom, factsFrom, messageFrom } from "../../core/reasons.ts";
import { inBrowser } from "./platform.ts";
import type { Answer } from "./send.ts";
import { tlsFailureOf, tlsReasons } from "./tls_failure.ts";

/** Fields that every problem document has. All others are facts. */
const fixed: readonly string[] = [
  "type",
  "title",
  "status",
  "code",
  "detail",
  "outcome",
  "retryable",
  "retryAfterMs",
];

/** Returns the error for a response with an error status. */
export function failureOf(
  answer: Pick<Answer, "status" | "header">,
  body: Uint8Array,
  write: boolean,
): CarillonError {
  const ours = answer.header("content-type")?.startsWith("application/problem+json")
    ? problemOf(new TextDecoder().decode(body), write)
    : null;
  // Without a problem document, the response comes from an intermediary.
  return ours ??
    new CarillonError(
      "internal",
      `Cannot use the response: status ${answer.status} without a problem document, so it is not from a node`,
      {
        outcome: write && answer.status >= 500 ? "unknown" : "none",
        retryable: answer.status >= 500,
        facts: { status: answer.status },
      },
    );
}

/** Returns the error that a problem document describes, or null if the text is not a node's problem document. */
export function problemOf(text: string, write: boolean): CarillonError | null {
  return errorOfProblem(documentOf(text), write);
}

export function errorOfProblem(
  document: Readonly<Record<string, unknown>>,
  write: boolean,
): CarillonError | null {
  const { code, detail, outcome, retryable, retryAfterMs } = document;
  if (typeof code !== "string" || !errorCodes.includes(code as ErrorCode)) return null;
  const told: Outcome = outcome === "none" || outcome === "applied" ? outcome : write ? "unknown" : "none";
  return new CarillonError(
    code as ErrorCode,
    typeof detail === "string" ? detail : `Cannot complete this request: ${code}`,
    {
      outcome: told,
      retryable: retryable === true,
      ...(typeof retryAfterMs === "number" ? { retryAfterMs } : {}),
      facts: Object.fromEntries(Object.entries(document).filter(([name]) => !fixed.includes(name))),
    },
  );
}

function documentOf(text: string): Readonly<Record<string, unknown>> {
  try {
    const document: unknown = JSON.parse(text);
    return typeof document === "object" && document !== null ? document as Record<string, unknown> : {};
  } catch {
    return {};
  }
}

/** The error of a request that the other side has not executed, and never will. */
export function notSent(reason: string): Error {
  return Object.assign(new Error(reason), { code: "NOT_SENT" });
}

/**
 * Whether no connection was established, so that no write can have been applied. Each runtime reports this
 * differently. `NOT_SENT` is our code for a request that was aborted while it waited for a connection.
 */
export function neverSent(error: unknown): boolean {
  if (tlsFailureOf(error) !== null || isHandshakeCut(error) || isRefusedStream(error)) return true;
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    // Its message may quote a user's key.
    if (cause instanceof CarillonError) continue;
    const { code = "", syscall } = cause as Error & { code?: string; syscall?: string };
    // An established connection also ends with EHOSTUNREACH or ENETUNREACH when its route goes away.
    if (syscall === "read" || syscall === "write") return false;
    if (
      /^(NOT_SENT|ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|UND_ERR_CONNECT_TIMEOUT|ConnectionRefused|FailedToOpenSocket)$/
        .test(
          code,
        )
    ) {
      return true;
    }
    // Node tries all addresses of a host, and throws the errors of all of them together.
    if (cause instanceof AggregateError && cause.errors.length > 0 && cause.errors.every(neverSent)) {
      return true;
    }
    if (
      /\b(connection refused|tcp connect error|dns error|failed to lookup|bad port|are blocked)\b/i.test(
        cause.message,
      )
    ) return true;
  }
  return false;
}

/**
 * Whether an HTTP/2 server has refused the stream, or excluded it with GOAWAY. It has executed nothing, and another
 * connection will work (RFC 9113, 8.7). The messages are Deno's.
 */
export function isRefusedStream(error: unknown): boolean {
  if (!(error instanceof Error) || error instanceof CarillonError) return false;
  return (error as { code?: unknown }).code === "REFUSED_STREAM" ||
    /stream error received: refused stream|connection error received: not a result of an error/.test(
      error.message,
    ) ||
    isRefusedStream(error.cause);
}

/** Whether the connection ended during the TLS handshake, as Node and Deno report it. */
function isHandshakeCut(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  const isCut = !(error instanceof CarillonError) &&
    /before secure TLS connection was established|\(Connect\): tls handshake eof/.test(error.message);
  return isCut || isHandshakeCut(error.cause);
}

/** Returns a short reason for a message, from the innermost cause, which is the most specific. */
export function reasonOf(error: unknown): string {
  const tls = tlsFailureOf(error);
  if (tls !== null) return tlsReasons[tls];
  if (isHandshakeCut(error)) return "it closed the connection during the TLS handshake";
  if (isRefusedStream(error)) return "the server has refused the stream";
  let reason = error;
  while (reason instanceof Error && reason.cause instanceof Error) reason = reason.cause;
  if (!(reason instanceof Error)) return String(reason);
  const code = (reason as Error & { code?: unknown }).code;
  if (code === "NOT_SENT") return reason.message;
  if (neverSent(error)) return "no server is listening";
  const firstLine = reason.message.split("\n")[0]!;
  if (typeof code !== "string" || code === "") return firstLine;
  // The system's codes are widely known. Those of undici, its parser and node:http2 are not, and their messages are short.
  return brokenConnections.get(code) ?? (/^(UND_ERR|HPE|ERR_HTTP2)_/.test(code) && firstLine || code);
}

const brokenConnections: ReadonlyMap<string, string> = new Map([
  ["UND_ERR_SOCKET", "the connection was closed"],
  ["EPIPE", "the connection was closed"],
  ["ECONNRESET", "the connection was reset"],
]);

function adviceFor(outcome: Outcome): string {
  return outcome === "unknown" ? `; ${unknownAdvice}` : "";
}

/** A page cannot see the streams of other tabs, or the protocol of a proxy. */
const browserHint = inBrowser
  ? "; over HTTP/1.1, a browser has only six connections to a host for all its tabs, and each watch or tail takes one"
  : "";

/** A node did not respond in time. */
export class NoResponse extends CarillonError {
  readonly #ms: number;

  constructor(url: string, ms: number, outcome: Outcome, cause?: unknown) {
    const parts = {
      subject: url,
      action: `wait longer for ${url}`,
      text: `no response in ${ms} ms`,
      remark: adviceFor(outcome) + browserHint,
    };
    super("timeout", messageFrom(parts), {
      outcome,
      retryable: true,
      facts: factsFrom("timeout", parts),
      cause,
    });
    this.#ms = ms;
  }

  get ms(): number {
    return this.#ms;
  }
}

export function closed(outcome: Outcome): CarillonError {
  return errorFrom("closed", {
    action: "finish this request",
    text: "this client has been closed",
    remark: adviceFor(outcome),
  }, { outcome });
}

export function unreachable(url: string, cause: unknown, unknown: boolean): CarillonError {
  const tls = tlsFailureOf(cause);
  const outcome = unknown ? "unknown" : "none";
  return errorFrom("unreachable", {
    subject: url,
    action: `reach ${url}`,
    text: reasonOf(cause),
    remark: adviceFor(outcome),
  }, { outcome, retryable: true, ...tls && { facts: { tls } }, cause });
}

/** For a response that lacks `Carillon-Position`, which every node sends. */
export function foreign(url: string, write: boolean): CarillonError {
  return new CarillonError("internal", `Cannot use the response of ${url}: it is not from a Carillon node`, {
    outcome: write ? "unknown" : "none",
  });
}

export function cancelled(outcome: Outcome, cause: unknown): CarillonError {
  return errorFrom("cancelled", {
    action: "finish this request",
    text: "the caller has cancelled it",
    remark: adviceFor(outcome),
  }, { outcome, cause });
}
