/**
 * Adapts Node's HTTP/1.1 and HTTP/2 servers to `Request` and `Response`. Bodies are streamed in both
 * directions, with backpressure. `request.signal` is aborted when the client disconnects.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";
import type { Fetch } from "../runtime.ts";
import { attachConnection } from "./client_address.ts";
import { afterHost, malformed, smugglesPath, withSentPath } from "./sent_path.ts";

type Incoming = IncomingMessage | Http2ServerRequest;
type Outgoing = ServerResponse | Http2ServerResponse;

/**
 * Hop-by-hop headers. They are omitted, because HTTP/2 throws when one is set, which would crash the process.
 */
const connectionHeaders = new Set([
  "connection",
  "keep-alive",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
  "http2-settings",
]);

/**
 * How long the rest of a body may arrive before its connection is closed. Closing while the client is sending
 * resets the connection, and the client loses the response.
 */
const lingerMs = 500;

/** Maximum bytes of an unread body that are drained, for the same reason. */
export const unwantedBytesMax: number = 4 << 20;

export function answerWith(fetch: Fetch): (incoming: Incoming, outgoing: Outgoing) => void {
  return (incoming, outgoing) => {
    answer(fetch, incoming, outgoing).catch(() => outgoing.destroy());
  };
}

async function answer(fetch: Fetch, incoming: Incoming, outgoing: Outgoing): Promise<void> {
  const left = new AbortController();
  // A broken connection is an error on the request, on the response or on both. Without a handler,
  // each would end the process.
  incoming.on("error", () => left.abort());
  outgoing.on("error", () => left.abort());
  outgoing.on("close", () => {
    if (!outgoing.writableFinished) left.abort();
  });
  const body = incoming.method === "GET" || incoming.method === "HEAD" ? null : new Body(incoming, outgoing);
  const request = newRequest(incoming, body, left.signal);
  if (request !== null) attachConnection(request, incoming.socket);
  const response = request === null ? malformed() : await settle(fetch, request);
  // Whether the connection closes after this response. It must if the client never got "100 Continue",
  // because its next bytes could be either the body or a new request. HTTP/2 closes connections differently.
  const last = incoming.httpVersionMajor === 1 &&
    (body?.awaited === true || response.headers.get("connection") === "close");
  const lingers = last && body !== null && !body.awaited && !incoming.complete;
  await respond(response, incoming, outgoing, last, lingers ? () => body.over(lingerMs) : null);
  body?.drop();
}

async function settle(fetch: Fetch, request: Request): Promise<Response> {
  try {
    return await fetch(request);
  } catch {
    return new Response("Cannot answer: internal error\n", { status: 500 });
  }
}

function newRequest(incoming: Incoming, body: Body | null, signal: AbortSignal): Request | null {
  const headers = new Headers();
  const { rawHeaders, method = "GET" } = incoming;
  let host = "localhost";
  try {
    for (let index = 0; index < rawHeaders.length; index += 2) {
      const name = rawHeaders[index]!.toLowerCase();
      const value = rawHeaders[index + 1]!;
      if (name === "host" || name === ":authority") host = value || host;
      if (!name.startsWith(":") && !connectionHeaders.has(name)) headers.append(name, value);
    }
    if (smugglesPath(host)) return null;
    const path = incoming.url ?? "/";
    const scheme = (incoming.socket as { encrypted?: boolean } | null)?.encrypted ? "https" : "http";
    const url = path.startsWith("/") ? `${scheme}://${host}${path}` : path;
    const request = new Request(url, {
      method,
      headers,
      signal,
      body: body?.stream ?? null,
      ...(body === null ? {} : { duplex: "half" }),
    });
    return withSentPath(request, url.slice(afterHost(url)) || "/");
  } catch {
    return null;
  }
}

/** The body of a request, received no faster than it is read. */
class Body {
  readonly #incoming: Incoming;
  readonly stream: ReadableStream<Uint8Array>;
  /** Null once the body is complete or abandoned. */
  #controller: ReadableStreamDefaultController<Uint8Array> | null = null;
  #unwantedBytes = 0;
  /**
   * Whether the client waits for "100 Continue" before it sends the body. Over HTTP/2 Node sends that itself.
   */
  awaited: boolean;

  constructor(incoming: Incoming, outgoing: Outgoing) {
    this.#incoming = incoming;
    this.awaited = incoming.httpVersionMajor === 1 && incoming.headers.expect !== undefined;
    this.stream = new ReadableStream<Uint8Array>({
      start: (controller) => {
        this.#controller = controller;
      },
      pull: () => {
        if (this.awaited) (outgoing as ServerResponse).writeContinue();
        this.awaited = false;
        incoming.resume();
      },
      cancel: () => this.drop(),
      // `pull` is called whenever the queue has room. With no room, it is called only on a read.
    }, new ByteLengthQueuingStrategy({ highWaterMark: this.awaited ? 0 : 65_536 }));
    incoming.pause();
    incoming.on("data", (chunk: Uint8Array) => this.#onData(chunk));
    incoming.on("end", () => {
      // An HTTP/2 stream that is reset with NO_ERROR ends too, before it closes.
      if (incoming.aborted) return;
      this.#controller?.close();
      this.#controller = null;
    });
    incoming.on("close", () => {
      this.#controller?.error(new Error("Cannot read the request: the client has disconnected"));
      this.#controller = null;
    });
  }

  /** The rest of the body is not needed. It is received and dropped, up to `unwantedBytesMax`. */
  drop(): void {
    this.#controller = null;
    this.#incoming.resume();
  }

  /** Resolves when the body has ended, or after `withinMs`. */
  over(withinMs: number): Promise<void> {
    this.drop();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, withinMs);
      // This event also comes after the end of the body.
      this.#incoming.on("close", () => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  #onData(chunk: Uint8Array): void {
    if (this.#controller === null) {
      this.#unwantedBytes += chunk.byteLength;
      if (this.#unwantedBytes > unwantedBytesMax) this.#incoming.destroy();
      return;
    }
    this.#controller.enqueue(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
    if (this.#controller.desiredSize! <= 0) this.#incoming.pause();
  }
}

/**
 * `last`: close the connection after this response. `beforeEnd`: called when the whole response has been
 * sent; the response ends when it resolves.
 */
async function respond(
  response: Response,
  incoming: Incoming,
  outgoing: Outgoing,
  last: boolean,
  beforeEnd: (() => Promise<void>) | null,
): Promise<void> {
  const headers: Record<string, string | string[]> = {};
  for (const [name, value] of response.headers) {
    if (!connectionHeaders.has(name) && name !== "set-cookie") headers[name] = value;
  }
  const cookies = response.headers.getSetCookie();
  if (cookies.length > 0) headers["set-cookie"] = cookies;
  if (last) headers["connection"] = "close";
  // Both types have this method, but TypeScript cannot combine their overloads.
  (outgoing as ServerResponse).writeHead(response.status, headers);
  const bodiless = incoming.method === "HEAD" || response.status === 204 || response.status === 304;
  if (response.body === null || bodiless) {
    await response.body?.cancel();
    if (beforeEnd !== null) (outgoing as ServerResponse).flushHeaders();
    await beforeEnd?.();
    (outgoing as ServerResponse).end();
    return;
  }
  await send(response.body, outgoing as ServerResponse, beforeEnd);
}

async function send(
  body: ReadableStream<Uint8Array>,
  outgoing: ServerResponse,
  beforeEnd: (() => Promise<void>) | null,
): Promise<void> {
  // The client of a stream should see the status before the first event comes.
  outgoing.flushHeaders?.();
  const reader = body.getReader();
  // A stream that is dropped because its client stalls is not read again.
  reader.closed.catch(() => outgoing.destroy());
  let wake = (): void => {};
  outgoing.on("drain", () => wake());
  outgoing.on("close", () => {
    wake();
    reader.cancel().catch(() => {});
  });
  for (;;) {
    const { done, value } = await reader.read();
    if (outgoing.destroyed || outgoing.closed) return;
    if (done) break;
    if (outgoing.write(value)) continue;
    await new Promise<void>((resolve) => wake = resolve);
    if (outgoing.destroyed || outgoing.closed) return;
  }
  await beforeEnd?.();
  outgoing.end();
}
