/** Forwards a caller's request to a node, and aborts it when the caller aborts or the client closes. */
import { CarillonError } from "../../core/errors.ts";
import { isAmbiguous, pathOf } from "../formats/path.ts";
import { cancelled, closed } from "../requests/failure.ts";
import { forNode, isTokenLent } from "../requests/next_hop.ts";
import { checkWhole, watchBody } from "../requests/whole_body.ts";
import { untilAborted } from "./abandoning.ts";
import { refuseExposed } from "./clear_text.ts";
import type { Closing } from "./closing.ts";
import type { Transport } from "./transport.ts";

export async function forward(
  transport: Transport,
  request: Request,
  guardedUrls: readonly string[] = [],
): Promise<Response> {
  if (transport.closed) throw closed("none");
  const path = pathOf(request.url);
  if (isAmbiguous(path)) throw ambiguous(path);
  const { pathname, search } = new URL(request.url);
  if (request.headers.has("authorization") || search.includes("access_token=")) refuseExposed(guardedUrls);
  const { clock } = transport;
  watchBody(request);
  const { method, signal } = request;
  const isWrite = method !== "GET" && method !== "HEAD";
  const token = isTokenLent(request) ? await transport.ownToken(signal) : null;
  const body = isWrite && await untilAborted(clock, signal, request.arrayBuffer()).catch((error) => {
    throw signal.aborted ? cancelled("none", error) : error;
  });
  if (body) await checkWhole(request, new Uint8Array(body));
  const outgoing = {
    method,
    headers: Object.fromEntries(forNode(request, token)),
    ...(body ? { body: new Uint8Array(body) } : {}),
  };
  return await transport.forward(
    { signal, isWrite, search },
    (url, pass, closing) =>
      passUntil(
        signal,
        closing,
        (signal) => untilAborted(clock, signal, pass(`${url}${pathname}${search}`, { ...outgoing, signal })),
      ),
  );
}

/** A node refuses such a path too, but URL normalization would turn it into another key's path first. */
function ambiguous(path: string): CarillonError {
  return new CarillonError(
    "bad-key",
    `Cannot forward the path ${
      JSON.stringify(path.slice(0, 100))
    }: URL parsers would normalize it to another path; ` +
      `send the key as ?key64= on /v1/kv, or a "\\" as %5C`,
  );
}

/** Calls `pass` with a signal that is aborted when that of the caller is, or when the client is closed. */
async function passUntil(
  caller: AbortSignal,
  client: Closing,
  pass: (signal: AbortSignal) => Promise<Response>,
): Promise<Response> {
  const ending = new AbortController();
  const end = (): void => ending.abort(caller.reason);
  const over = (): void => client.delete(end);
  client.add(end);
  if (caller.aborted) end();
  else caller.addEventListener("abort", end, { once: true });
  try {
    const response = await pass(ending.signal);
    // A response without a length is a stream, which may never end. Other responses finish soon.
    if (response.body !== null && !response.headers.has("content-length")) {
      return watched(response, ending.signal, over);
    }
    over();
    return response;
  } catch (error) {
    over();
    throw error;
  }
}

/** Wraps the response, and calls `over` when its body ends or is cancelled. */
function watched({ body, status, headers }: Response, signal: AbortSignal, over: () => void): Response {
  const reader = body!.getReader();
  const stream = new ReadableStream<Uint8Array>({
    start(controller): void {
      // Once Deno has garbage-collected the request, its signal no longer aborts the body.
      signal.addEventListener("abort", () => {
        controller.error(signal.reason);
        reader.cancel(signal.reason).catch(() => {});
      }, { once: true });
    },
    async pull(controller): Promise<void> {
      try {
        const { done, value } = await reader.read();
        if (!done) return controller.enqueue(value);
        controller.close();
      } catch (error) {
        controller.error(error);
      }
      over();
    },
    cancel(reason): Promise<void> {
      over();
      return reader.cancel(reason);
    },
  }, { highWaterMark: 0 });
  return new Response(stream, { status, headers });
}
