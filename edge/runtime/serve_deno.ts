/**
 * The HTTP server on Deno: its own server, because its node:http2 ends the process when a peer closes the
 * connection at the wrong moment.
 */
import type { Fetch, Runtime } from "../runtime.ts";
import { attachConnection } from "./client_address.ts";
import { malformed, smugglesPath } from "./sent_path.ts";
import { type Address, serveWith, within } from "./serve.ts";
import { type Replaceable, replacing } from "./serve_replacing.ts";

/** The longest body that is read after its request has been refused. */
const unwantedBytesMax = 4 << 20;
/** How long that may take. */
const lingerMs = 500;

export const serveHttp: Runtime["serveHttp"] = serveWith(replacing(listen));

function listen({ host, port, tls }: Address, fetch: Fetch): Replaceable {
  const stop = new AbortController();
  /** Ends the streams of a retired server, which can no longer be aborted. */
  const stopStreams = new AbortController();
  let isRetired = false;
  let open = 0;
  let idle = (): void => {};
  const left = (): void => {
    if (--open === 0) idle();
  };
  const server = Deno.serve({
    hostname: host,
    port,
    ...tls,
    signal: stop.signal,
    onListen: () => {},
    onError: () => new Response("Cannot answer: internal error\n", { status: 500 }),
  }, (request, info) => {
    open++;
    info.completed.then(left, left);
    attachConnection(request, info);
    // Deno creates the signal on first use, and it misses an earlier reset. The body shows whether it is still arriving.
    if (request.method !== "GET" && !request.headers.has("content-length") && request.body) {
      void request.signal;
    }
    if (smugglesPath(request.headers.get("host"))) return malformed();
    return answered(request, fetch, tls === undefined ? null : stopStreams.signal);
  });
  return {
    host,
    port: server.addr.port,
    // Deno's server cannot do this. It keeps idle connections until their clients close them.
    closeIdle: () => {},
    // Not with `server.shutdown()`: after that, nothing could end the connections that are still open.
    finish: () => open === 0 ? Promise.resolve() : new Promise((resolve) => idle = resolve),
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
 * timeout. `signal` ends a streamed response.
 */
async function answered(request: Request, fetch: Fetch, signal: AbortSignal | null): Promise<Response> {
  const response = await fetch(request);
  if (
    signal !== null && response.status === 200 && !response.headers.has("content-length") && response.body
  ) {
    return new Response(response.body.pipeThrough(new TransformStream(), { signal }), response);
  }
  if (response.status < 400 || request.bodyUsed) return response;
  const length = Number(request.headers.get("content-length") ?? 0);
  if (length === 0 || length > unwantedBytesMax) return response;
  await within(lingerMs, request.arrayBuffer().catch(() => {}));
  return response;
}
