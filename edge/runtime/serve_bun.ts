/** The HTTP server on Bun: its own server, which needs much less CPU time than node:http2. */
import type { Connection, Fetch, Runtime } from "../runtime.ts";
import { withSentPaths } from "./bun_paths.ts";
import { type Address, headMs, idleMs, serveWith, type WholeBodies } from "./serve.ts";
import { type Replaceable, replacing } from "./serve_replacing.ts";

export const serveHttp: Runtime["serveHttp"] = serveWith(replacing(listen));

/** Bun checks every four seconds, so a lower value would also drop clients that are reading. */
const stalledSeconds = 8;

/**
 * Of one HTTP/2 connection. Bun has no option for it, and `node:http2` would cost every request much more CPU time. Bun can
 * send GOAWAY only to all connections, by replacing the server, which may reset those of other clients.
 */
const bunStreamsMax = 256;

const servers = new Set<Bun.Server<undefined>>();

/** Bun sends every stream that is not complete yet in chunks, and drops its `Content-Length`. */
export const wholeBodies: WholeBodies | null = {
  // A request has an address until its response has been sent or its connection has closed.
  isSending: (request) => [...servers].some((server) => server.requestIP(request) !== null),
  dropIfStalled: (request) => servers.forEach((server) => server.timeout(request, stalledSeconds)),
};

/** Null if the request is not from one of this node's servers, or its connection has closed. */
export function clientAddress(request: Request): string | null {
  return peerOf(request)?.address ?? null;
}

/** Null in the same cases. */
export function connectionOf(request: Request): Connection | null {
  const peer = peerOf(request);
  return peer && { id: `${peer.address} ${peer.port}`, streamsMax: bunStreamsMax };
}

function peerOf(request: Request): Bun.SocketAddress | null {
  for (const server of servers) {
    const peer = server.requestIP(request);
    if (peer !== null) return peer;
  }
  return null;
}

/** `idleSeconds`: how long a connection may wait for its next request. */
export function listen(
  { host, port, tls }: Address,
  fetch: Fetch,
  idleSeconds: number = idleMs / 1_000,
): Replaceable {
  const server = Bun.serve({
    hostname: host,
    port,
    http2: true,
    ...tls && { tls },
    // In development mode Bun prints every stream that ends with an error. Without it, Bun lets other
    // processes listen on the same port unless `reusePort` is off.
    development: false,
    reusePort: false,
    idleTimeout: headMs / 1_000,
    // The routes limit their bodies themselves, and the streams between nodes have no end.
    maxRequestBodySize: Number.MAX_SAFE_INTEGER,
    ...withSentPaths((request) => {
      // Otherwise Bun ends the connection of a request that takes long, even while its body is arriving.
      server.timeout(request, 0);
      const answer = fetch(request);
      return answer instanceof Promise
        ? answer.then((response) => finished(request, response))
        : finished(request, answer);
    }),
    error: () => new Response("Cannot answer: internal error\n", { status: 500 }),
  });
  servers.add(server);
  let stopped: Promise<void> | undefined;
  const finished = (request: Request, response: Response): Response => {
    // Bun adds this header to all responses except those to HEAD.
    if (request.method === "HEAD") response.headers.set("date", new Date().toUTCString());
    if (!isStream(request, response)) server.timeout(request, idleSeconds);
    return response;
  };
  return {
    host,
    port: server.port!,
    closeIdle: () => void server.closeIdleConnections(),
    finish: () => stopped ??= server.stop(),
    async retire(): Promise<void> {
      await (stopped ??= server.stop());
      servers.delete(server);
    },
    cut(): Promise<void> {
      servers.delete(server);
      return server.stop(true);
    },
  };
}

/** Streams may be idle for a long time. Every other response has a length, another status, or no body. */
function isStream(request: Request, response: Response): boolean {
  return response.status === 200 && request.method !== "HEAD" && !response.headers.has("content-length");
}
