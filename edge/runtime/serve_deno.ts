/**
 * The HTTP server on Deno: its own server, because its node:http2 ends the process when a peer closes the
 * connection at the wrong moment.
 */
import type { Fetch, Runtime } from "../runtime.ts";
import { attachConnection } from "./client_address.ts";
import { type DenoServer, type Handlers, serveConnections } from "./deno_connections.ts";
import { lacksLength, watchForReset } from "./resets_deno.ts";
import { malformed, smugglesPath } from "./sent_path.ts";
import { type Address, serveWith, within } from "./serve.ts";
import { type Replaceable, replacing } from "./serve_replacing.ts";

/** The longest body that is read after its request has been refused. */
const unwantedBytesMax = 4 << 20;
/** How long that may take. */
const lingerMs = 500;
const discardedBytes = 64 << 10;

export const serveHttp: Runtime["serveHttp"] = serveWith(replacing(listen));

function listen(address: Address, fetch: Fetch): Replaceable {
  let open = 0;
  let idle = (): void => {};
  const left = (): void => {
    if (--open === 0) idle();
  };
  const handlers: Handlers = {
    onRequest(request, info): Promise<Response> {
      open++;
      info.completed.then(left, left);
      attachConnection(request, info);
      if (lacksLength(request)) watchForReset(request, true);
      if (smugglesPath(request.headers.get("host"))) return Promise.resolve(malformed());
      return answered(request, fetch);
    },
    onError: () => new Response("Cannot answer: internal error\n", { status: 500 }),
  };
  return {
    host: address.host,
    ...serveConnections(address, handlers, serveAll),
    // Deno does not show when it has sent a response. It keeps idle connections until their clients close them.
    closeIdle: () => {},
    // Not with `server.shutdown()`: after that, nothing could end the connections that are still open.
    finish: () => open === 0 ? Promise.resolve() : new Promise((resolve) => idle = resolve),
  };
}

/** One `Deno.serve` for all connections, which cannot close that of a stalled client. */
function serveAll({ host, port, tls }: Address, { onRequest, onError }: Handlers): DenoServer {
  const stop = new AbortController();
  /** Ends the streams of a retired server, which can no longer be aborted. */
  const stopStreams = new AbortController();
  let isRetired = false;
  const server = Deno.serve(
    { hostname: host, port, ...tls, signal: stop.signal, onListen: () => {}, onError },
    tls === undefined ? onRequest : async (request, info) => {
      const response = await onRequest(request, info);
      if (response.status !== 200 || response.headers.has("content-length") || !response.body) {
        return response;
      }
      const { signal } = stopStreams;
      return new Response(response.body.pipeThrough(new TransformStream(), { signal }), response);
    },
  );
  return {
    port: server.addr.port,
    retire(): Promise<void> {
      isRetired = true;
      server.unref();
      return server.shutdown();
    },
    async cut(): Promise<void> {
      if (isRetired) return stopStreams.abort();
      stop.abort();
      await server.finished;
    },
  };
}

/**
 * Handles a request. If it is refused before its body has arrived, Deno closes the connection, and the reset
 * discards the response before the client reads it. So the rest of a short body is drained first, with a
 * timeout.
 */
async function answered(request: Request, fetch: Fetch): Promise<Response> {
  const response = await fetch(request);
  if (response.status < 400 || request.bodyUsed) return response;
  const length = Number(request.headers.get("content-length") ?? 0);
  if (length === 0 || length > unwantedBytesMax) return response;
  await within(lingerMs, discard(request).catch(() => {}));
  return response;
}

/** The budget does not count a refused body, so it passes through one small buffer. */
async function discard({ body }: Request): Promise<void> {
  const reader = body!.getReader({ mode: "byob" });
  for (let buffer = new ArrayBuffer(discardedBytes);;) {
    const { done, value } = await reader.read(new Uint8Array(buffer));
    if (done) return;
    buffer = value.buffer;
  }
}
