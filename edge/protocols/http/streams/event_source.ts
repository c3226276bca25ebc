/**
 * Errors for a browser's EventSource. It gives up on any status but 200, and the page does not see the status. So a
 * retryable error is sent as the only event of a stream: when that ends, the browser reconnects automatically.
 */
import type { CarillonError } from "../../../../core/errors.ts";
import { problemDocument, problems } from "../../../formats/problems.ts";
import type { Reply } from "../reply.ts";

/** Statuses after which a retry may succeed: overloaded, unreachable, unavailable, timed out. */
const temporary: readonly number[] = [429, 502, 503, 504];
const defaultRetryMs = 1_000;

/**
 * Every EventSource sends both headers, the second because the HTML standard gives it the cache mode
 * "no-store". Other clients, such as curl with the first header alone, get statuses.
 */
export function isEventSource({ method, headers }: Request): boolean {
  return method === "GET" && headers.get("accept") === "text/event-stream" &&
    headers.get("cache-control") === "no-cache";
}

/** The error as an event; null for other clients, and for permanent errors. */
export function errorAsEvent(request: Request, error: CarillonError): Reply | null {
  if (!isEventSource(request)) return null;
  const { status } = problems[error.code];
  if (temporary.includes(status)) return eventReply(error, "");
  // The position to resume from is no longer retained. If the browser has it as the last id, the event can replace it;
  // a position in the URL would be refused on every retry.
  if (status === 410 && request.headers.has("last-event-id")) {
    return eventReply(error, `id: ${resumePoint(error, request.headers.get("last-event-id")!)}\n`);
  }
  return null;
}

/** The id to resume after. For a log, the oldest record comes next; elsewhere "" restarts the stream. */
function resumePoint({ code, facts }: CarillonError, last: string): string {
  if (code !== "trimmed" || typeof facts["oldest"] !== "number") return "";
  const generation = /@\d+$/.exec(last)?.[0] ?? "";
  return `${facts["oldest"] - 1}${generation}`;
}

function eventReply(error: CarillonError, id: string): Reply {
  const retryMs = error.retryAfterMs ?? defaultRetryMs;
  return {
    status: 200,
    headers: { "content-type": "text/event-stream", "x-accel-buffering": "no" },
    body: `retry: ${retryMs}\nevent: problem\n${id}data: ${JSON.stringify(problemDocument(error))}\n\n`,
  };
}
