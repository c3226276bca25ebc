/**
 * The HTTP server on Node, for HTTP/1.1 and HTTP/2 on one port. Node has a server for each, so a TCP server gives
 * each connection to the right one: by its first bytes, or with TLS by the result of ALPN.
 */
import { Buffer } from "node:buffer";
import { createServer as createHttp1 } from "node:http";
import { createServer as createHttp2, type ServerHttp2Session } from "node:http2";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { createServer as createTls } from "node:tls";
import type { Fetch, PemPair, Runtime } from "../runtime.ts";
import { answerWith } from "./fetch_adapter.ts";
import { type Address, type Listener, serveWith } from "./serve.ts";

/** Every HTTP/2 connection begins with this, and no HTTP/1.1 request does. */
const preface = "PRI * HTTP/2.0";
const windowBytes = 1 << 20;
/** The timeout for the first bytes of a connection, and for the headers of each request. */
const headMs = 10_000;
/**
 * The keep-alive timeout. It exceeds the usual minute of proxies, so that the proxy closes first: a close by
 * the node could race with a request.
 */
const idleMs = 240_000;
const idlePollMs = 20;

export const serveHttp: Runtime["serveHttp"] = serveWith(listen);

async function listen(address: Address, fetch: Fetch): Promise<Listener> {
  const answer = answerWith(fetch);
  // No time-out for whole requests: an upload may be long, and a stream between nodes has no end.
  const http1 = createHttp1({
    requestTimeout: 0,
    headersTimeout: headMs,
    connectionsCheckingInterval: headMs / 4,
    keepAliveTimeout: idleMs,
    noDelay: true,
  }, answer);
  // Without this handler, Node asks for the body before the application has seen the request.
  http1.on("checkContinue", answer);
  // This server never listens itself. Without the event it would not keep a list of its connections, and
  // would not end those that are too slow.
  http1.emit("listening");
  const http2 = createHttp2(
    // Beyond `maxSessionMemory`, in megabytes, new streams are reset. The default is reached by ten large values.
    { settings: { initialWindowSize: windowBytes, maxConcurrentStreams: 256 }, maxSessionMemory: 256 },
    answer,
  );
  const sessions = new Set<ServerHttp2Session>();
  http2.on("session", (session) => {
    session.setLocalWindowSize(windowBytes * 4);
    sessions.add(session);
    session.on("close", () => sessions.delete(session));
    // `close` lets requests in progress finish.
    session.setTimeout(idleMs, () => session.close());
  });
  http2.on("sessionError", () => {});
  const open = new Set<Socket>();
  const secure = address.tls && createTls(
    { ...address.tls, ALPNProtocols: ["h2", "http/1.1"], handshakeTimeout: headMs },
    (socket) => {
      socket.on("error", () => socket.destroy());
      // As without TLS, a client must send its first bytes in time.
      socket.setTimeout(headMs, () => socket.destroy());
      socket.once("readable", () => {
        socket.setTimeout(0);
        socket.removeAllListeners("timeout");
        (socket.alpnProtocol === "h2" ? http2 : http1).emit("connection", socket);
      });
    },
  ).on("tlsClientError", (_, socket) => socket.destroy());

  const server = createServer({ noDelay: true, pauseOnConnect: false }, (socket) => {
    open.add(socket);
    socket.on("close", () => open.delete(socket));
    socket.on("error", () => socket.destroy());
    if (secure !== undefined) return void secure.emit("connection", socket);
    socket.setTimeout(headMs, () => socket.destroy());
    peek(socket, (isHttp2) => {
      socket.setTimeout(0);
      (isHttp2 ? http2 : http1).emit("connection", socket);
    });
  });
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject);
    server.listen(address.port, address.host, () => {
      server.off("error", reject);
      server.on("error", () => {});
      resolve();
    });
  });
  const closed = new Promise<void>((resolve) => server.once("close", resolve));
  return {
    host: address.host,
    port: (server.address() as AddressInfo).port,
    ...secure && {
      changeCertificate: (pair: PemPair) => Promise.resolve().then(() => secure.setSecureContext(pair)),
    },
    closeIdle: () => http1.closeIdleConnections(),
    async finish(): Promise<void> {
      server.close();
      for (const session of sessions) session.close();
      // A connection is idle once its request has been answered.
      const look = setInterval(() => http1.closeIdleConnections(), idlePollMs);
      http1.closeIdleConnections();
      await closed;
      clearInterval(look);
    },
    async cut(): Promise<void> {
      server.close();
      // Stops its timer for slow connections. The callback swallows the "not listening" error.
      http1.close(() => {});
      for (const socket of open) socket.destroy();
      await closed;
    },
  };
}

/**
 * Calls `told` as soon as the first bytes show the protocol. The bytes are put back, so that the right server
 * reads them.
 */
export function peek(socket: Socket, told: (isHttp2: boolean) => void): void {
  let seen: Buffer = Buffer.alloc(0);
  const look = (): void => {
    const chunk: Buffer | null = socket.read();
    if (chunk === null) return;
    seen = seen.byteLength === 0 ? chunk : Buffer.concat([seen, chunk]);
    const start = seen.toString("latin1", 0, preface.length);
    if (start.length < preface.length && preface.startsWith(start)) return;
    socket.off("readable", look);
    socket.unshift(seen);
    told(start === preface);
  };
  socket.on("readable", look);
}
