/** Describes what a handler has thrown, for a job's last error and its dead letter. */
import { stackLengthMax } from "./times.ts";

const causesMax = 4;
const reasonLengthMax = 1_000;
/** Aggregates may be nested, and may contain themselves. */
const depthMax = 2;
const membersMax = 10;

/** A handler may throw anything, also an error of another realm, or an object that has no text. */
export function asError(thrown: unknown): Error {
  if (thrown instanceof Error) return thrown;
  try {
    return new Error(textOf(thrown), { cause: thrown });
  } catch {
    return new Error("the handler has thrown an object that is not an Error", { cause: thrown });
  }
}

/** With its causes, since a message such as "fetch failed" tells nothing. They may form a cycle. */
export function reasonOf(error: Error, depth: number = 0): string {
  let reason = String(error.message || error.name) + membersOf(error, depth);
  for (let { cause } = error, left = causesMax; cause instanceof Error && left-- > 0; { cause } = cause) {
    const text = String(
      cause.message || (cause as { code?: unknown }).code || cause.name + membersOf(cause, depth),
    );
    if (!reason.includes(text)) reason += `: ${text}`;
  }
  return reason.slice(0, reasonLengthMax);
}

/** Undefined if it has none of its own: that of `asError` would only show the worker. */
export function stackOf(thrown: unknown): string | undefined {
  try {
    const { stack } = thrown as Error;
    return typeof stack === "string" && stack !== "" ? stack.slice(0, stackLengthMax) : undefined;
  } catch {
    return undefined;
  }
}

function membersOf(error: Error, depth: number): string {
  if (!(error instanceof AggregateError) || !Array.isArray(error.errors) || depth === depthMax) return "";
  const reasons = new Set(error.errors.slice(0, membersMax).map((one) => reasonOf(asError(one), depth + 1)));
  return reasons.size === 0 ? "" : `: ${[...reasons].join("; ")}`;
}

function textOf(thrown: unknown): string {
  if (typeof thrown !== "object" || thrown === null) return String(thrown);
  // Libraries have their own classes of responses.
  const { status, statusText, url, headers, message } = thrown as Response & Error;
  if (typeof status !== "number" || typeof url !== "string" || typeof headers?.get !== "function") {
    return String(message ?? JSON.stringify(thrown));
  }
  // The query and the user may hold secrets.
  const from = url.replace(/[?#].*/s, "").replace(/\/\/[^/]*@/, "//");
  return `HTTP ${status}${statusText ? ` ${statusText}` : ""}${from === "" ? "" : ` from ${from}`}`;
}
