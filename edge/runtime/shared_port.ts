/**
 * HTTP/1.1 and HTTP/2 on one port, from the `node:` builtins. They have a server for each, so a TCP server gives each
 * connection to the right one, by its first bytes.
 */
import { Buffer } from "node:buffer";
import { createServer as createHttp1, type RequestListener, type Server as Http1Server } from "node:http";
import { createServer as createHttp2, type Http2Server, type ServerHttp2Session } from "node:http2";
import { type AddressInfo, createServer, type Server, type ServerOpts, type Socket } from "node:net";
import {
  createServer as createTls,
  type Server as TlsServer,
  type TlsOptions,
  type TLSSocket,
} from "node:tls";
import { deferEnding } from "./http2_deno.ts";
import { type Address, headMs, idleMs } from "./serve.ts";

/** Every HTTP/2 connection begins with this, and no HTTP/1.1 request does. */
const preface = "PRI * HTTP/2.0";
const windowBytes = 1 << 20;
/**
 * These would hang or reset all calls of a connection, including its keep-alives. They are out of reach, so that admission
 * control refuses the surplus first, with an error.
 */
const maxConcurrentStreams = 2 ** 31 - 1;
const maxSessionMemoryMb = 4_000;
/**
 * A client that cancels streams faster loses its connection. The default is 1000 and then 33 a second, which a program
 * exceeds by closing its watches. Deno ignores these options.
 */
const resets = { streamResetBurst: 100_000, streamResetRate: 10_000 };

export interface SharedPortOptions {
  /** For HTTP/1.1. The caller listens for the requests of `http2` itself. */
  readonly onRequest: RequestListener;
  /** Further connections are closed immediately. */
  readonly connectionsMax?: number;
  readonly tcp?: ServerOpts;
}

export class SharedPort {
  readonly http1: Http1Server;
  readonly http2: Http2Server;
  /** Resolves when the port is free and all connections have ended. */
  readonly closed: Promise<void>;
  readonly #tcp: Server;
  readonly #sockets = new Set<Socket>();
  /** Each with the function that destroys it. */
  readonly #sessions = new Map<ServerHttp2Session, () => void>();
  #secure: TlsServer | null = null;

  constructor({ onRequest, connectionsMax = Infinity, tcp }: SharedPortOptions) {
    // No timeout for whole requests: an upload may be long, and a stream between nodes has no end.
    this.http1 = createHttp1({
      requestTimeout: 0,
      headersTimeout: headMs,
      connectionsCheckingInterval: headMs / 4,
      keepAliveTimeout: idleMs,
    }, onRequest);
    // It never listens itself. Without these, Node would not end slow connections, and Deno would not keep any alive.
    Object.defineProperty(this.http1, "listening", { get: () => this.#tcp.listening });
    this.http1.emit("listening");
    this.http2 = createHttp2({
      settings: { initialWindowSize: windowBytes, maxConcurrentStreams },
      maxSessionMemory: maxSessionMemoryMb,
      ...resets,
    });
    this.http2.on("sessionError", () => {}).on("session", (session) => {
      session.setLocalWindowSize(windowBytes * 4);
      this.#sessions.set(session, deferEnding(session));
      session.on("close", () => this.#sessions.delete(session));
      // Open streams continue, and clients reconnect for new ones.
      session.setTimeout(idleMs, () => session.close());
    });
    this.#tcp = createServer({ noDelay: true, ...tcp }, (socket) => {
      if (this.#sockets.size >= connectionsMax) return void socket.destroy();
      this.#sockets.add(socket);
      socket.on("close", () => this.#sockets.delete(socket));
      socket.on("error", () => socket.destroy());
      if (this.#secure === null) this.accept(socket);
      else this.#secure.emit("connection", socket);
    });
    this.closed = new Promise((resolve) => this.#tcp.once("close", resolve));
  }

  /** Resolves to the port as bound. */
  async listen({ host, port }: Address): Promise<number> {
    try {
      await new Promise<void>((resolve, reject) => this.#tcp.on("error", reject).listen(port, host, resolve));
    } catch (error) {
      this.http1.close(() => {});
      throw error;
    }
    return (this.#tcp.address() as AddressInfo).port;
  }

  /** From now on, new connections begin with a TLS handshake. `onSecure` must then pass each on, or destroy it. */
  useTls(options: TlsOptions, onSecure: (socket: TLSSocket) => void): TlsServer {
    const all = { ...options, ALPNProtocols: ["h2", "http/1.1"], handshakeTimeout: headMs };
    return this.#secure = createTls(all, (socket) => onSecure(socket.on("error", () => socket.destroy())))
      .on("tlsClientError", (_, socket) => socket.destroy());
  }

  /** Passes the connection on as soon as its first bytes show the protocol. They are put back for its server. */
  accept(socket: Socket): void {
    let seen: Buffer = Buffer.alloc(0);
    const look = (): void => {
      const chunk: Buffer | null = socket.read();
      if (chunk === null) return;
      seen = seen.byteLength === 0 ? chunk : Buffer.concat([seen, chunk]);
      const start = seen.toString("latin1", 0, preface.length);
      if (start.length < preface.length && preface.startsWith(start)) return;
      socket.off("readable", look);
      socket.unshift(seen);
      socket.setTimeout(0);
      socket.removeAllListeners("timeout");
      (start === preface ? this.http2 : this.http1).emit("connection", socket);
    };
    socket.setTimeout(headMs, () => socket.destroy());
    socket.on("readable", look);
  }

  /** Stops listening, and closes the connections that have no request in progress. */
  drain(): void {
    if (this.#tcp.listening) this.#tcp.close();
    for (const session of this.#sessions.keys()) session.close();
    this.http1.closeIdleConnections();
  }

  /** Closes all connections, and tells the clients of HTTP/2 first. */
  disconnectAll(): void {
    for (const destroy of this.#sessions.values()) destroy();
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Stops listening, and closes all connections immediately. */
  close(): Promise<void> {
    if (this.#tcp.listening) this.#tcp.close();
    // Stops its timer for slow connections. The callback swallows the "not listening" error.
    this.http1.close(() => {});
    for (const socket of this.#sockets) socket.destroy();
    return this.closed;
  }
}
