/**
 * A server for gRPC and HTTP/1.1 on one port. gRPC needs trailers, which the fetch API lacks, so this is built on
 * node:http2 on every runtime.
 */
import { X509Certificate } from "node:crypto";
import { createServer as createHttp1, type IncomingMessage, type ServerResponse } from "node:http";
import {
  createServer as createHttp2,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from "node:http2";
import { type AddressInfo, createServer, type Socket } from "node:net";
import type { Readable, Writable } from "node:stream";
import { createServer as createTls, type Server as TlsServer, type TLSSocket } from "node:tls";
import type { HttpServer, PemPair } from "../runtime.ts";
import { cannotListen } from "./listen.ts";
import type { Address } from "./serve.ts";
import { peek } from "./serve_node.ts";
import { isSignedBy, splitPem } from "./x509.ts";

type Fields = Readonly<Record<string, string>>;

/** One request and its response. Once it is closed, everything that is sent is dropped. */
export interface Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  /** The common name of the client's verified certificate, if it has one. */
  readonly commonName: string | null;
  header(name: string): string | undefined;
  address(): string | null;
  /** The next part of the body; null at its end. Rejects if the exchange is closed before that. */
  read(): Promise<Uint8Array | null>;
  /** Calls back when the exchange has ended, for whatever reason, which may be now. */
  whenClosed(callback: () => void): void;
  /** Sends the head. `isLast`: nothing follows it. */
  respond(status: number, headers: Fields, isLast?: boolean): void;
  /** Resolves when more may be written. A client that does not read is cut off. */
  write(bytes: Uint8Array): Promise<void>;
  /** Trailers are sent only over HTTP/2. */
  end(bytes?: Uint8Array, trailers?: Fields): void;
}

export interface RpcAddress extends Address {
  /** With `tls`: every client must present a certificate of one of these CAs. */
  readonly clientCa?: string | undefined;
}

export interface RpcServer extends HttpServer {
  /** Stops listening, and asks clients to send further requests elsewhere. */
  drain(): void;
  /** Replaces `clientCa`. If that withdraws a CA, all connections are closed, so that their clients are verified again. */
  changeClientCa(pem: string): void;
}

const windowBytes = 1 << 20;
const unreadBytesMax = 64 << 10;
const headMs = 10_000;
const idleMs = 240_000;
const stalledMs = 30_000;
const done = Promise.resolve();

export async function serveRpc(address: RpcAddress, serve: (exchange: Exchange) => void): Promise<RpcServer> {
  const http1 = createHttp1({
    requestTimeout: 0,
    headersTimeout: headMs,
    connectionsCheckingInterval: headMs / 4,
    keepAliveTimeout: idleMs,
  }, (request, response) => serve(new Http1Exchange(request, response)));
  // It never listens itself. Without these, Node would not track its connections, and Deno would not keep them alive.
  Object.defineProperty(http1, "listening", { get: () => server.listening });
  http1.emit("listening");
  const http2 = createHttp2({
    settings: { initialWindowSize: windowBytes, maxConcurrentStreams: 1_024 },
    // In megabytes. With the default, one large response makes the connection refuse new streams.
    maxSessionMemory: 512,
  });
  const sessions = new Set<ServerHttp2Session>();
  http2.on("sessionError", () => {}).on("session", (session) => {
    const peer = { commonName: commonNameOf(session.socket), address: session.socket.remoteAddress ?? null };
    session.setLocalWindowSize(windowBytes * 4);
    sessions.add(session);
    session.on("close", () => sessions.delete(session));
    // Open streams continue, and clients reconnect for new ones.
    session.setTimeout(idleMs, () => session.close());
    session.on("stream", (stream, headers) => serve(new Http2Exchange(stream, headers, peer)));
  });
  const dispatch = (socket: Socket, isHttp2: boolean): void => {
    socket.setTimeout(0);
    socket.removeAllListeners("timeout");
    (isHttp2 ? http2 : http1).emit("connection", socket);
  };
  let { tls, clientCa } = address;
  /** Null until a CA is withdrawn; then the fingerprints of the certificates that full handshakes have verified since. */
  let verified: Set<string> | null = null;
  // Deno resumes the TLS sessions of any server of the process.
  const isStillTrusted = (socket: TLSSocket): boolean => {
    if (verified === null) return true;
    const certificate = new X509Certificate(socket.getPeerCertificate().raw);
    if (splitPem(clientCa!).some((ca) => isSignedBy(certificate, ca))) return true;
    if (!socket.isSessionReused()) verified.add(certificate.fingerprint256);
    return verified.has(certificate.fingerprint256);
  };
  // A change makes a new server, because the old one would resume its TLS sessions without verifying them.
  const newSecure = (): TlsServer | undefined =>
    tls && createTls({
      ...tls,
      ...clientCa !== undefined && { ca: clientCa, requestCert: true, rejectUnauthorized: true },
      ALPNProtocols: ["h2", "http/1.1"],
      handshakeTimeout: headMs,
    }, (socket) => {
      socket.on("error", () => socket.destroy());
      if (address.clientCa !== undefined && !(certify(socket) && isStillTrusted(socket))) {
        return void socket.destroy();
      }
      if (socket.alpnProtocol === "h2") return dispatch(socket, true);
      socket.setTimeout(headMs, () => socket.destroy());
      // Some gRPC clients do not use ALPN.
      peek(socket, (isHttp2) => dispatch(socket, isHttp2));
    }).on("tlsClientError", (_, socket) => socket.destroy());
  let secure = newSecure();

  const open = new Set<Socket>();
  const server = createServer({ noDelay: true, keepAlive: true, keepAliveInitialDelay: 60_000 }, (socket) => {
    open.add(socket);
    socket.on("close", () => open.delete(socket));
    socket.on("error", () => socket.destroy());
    if (secure !== undefined) return void secure.emit("connection", socket);
    socket.setTimeout(headMs, () => socket.destroy());
    peek(socket, (isHttp2) => dispatch(socket, isHttp2));
  });
  try {
    await new Promise<void>((resolve, reject) => {
      server.on("error", reject).listen(address.port, address.host, resolve);
    });
  } catch (error) {
    http1.close(() => {});
    throw cannotListen(address, error);
  }
  const closed = new Promise<void>((resolve) => server.once("close", resolve));
  const drain = (): void => {
    if (server.listening) server.close();
    for (const session of sessions) session.close();
    http1.closeIdleConnections();
  };
  return {
    host: address.host,
    port: (server.address() as AddressInfo).port,
    ...secure && {
      changeCertificate: (pair: PemPair) =>
        done.then(() => {
          tls = pair;
          secure = newSecure();
        }),
    },
    changeClientCa(pem: string): void {
      const keepsAll = splitPem(clientCa!).every((one) => pem.includes(one));
      clientCa = pem;
      secure = newSecure();
      if (keepsAll) return;
      verified = new Set();
      for (const session of sessions) session.destroy();
      for (const socket of open) socket.destroy();
    },
    drain,
    async close(): Promise<void> {
      drain();
      http1.close(() => {});
      for (const session of sessions) session.destroy();
      for (const socket of open) socket.destroy();
      await closed;
    },
  };
}

/** Set after the handshake. Later, some runtimes no longer have the certificate. */
type Certified = Socket & { commonName?: string };

function commonNameOf(socket: Certified): string | null {
  return socket.commonName ?? null;
}

/** Deno also calls a client without a certificate authorized. */
function certify(socket: TLSSocket & Certified): boolean {
  const certificate = socket.authorized ? socket.getPeerCertificate() : null;
  if (typeof certificate?.subject?.CN === "string") socket.commonName = certificate.subject.CN;
  return certificate?.raw !== undefined;
}

/** The bodies of an exchange, with backpressure in both directions. */
abstract class Bodies {
  #isClosed = false;
  readonly #input: Readable;
  readonly #output: Writable;
  readonly #unread: Uint8Array[] = [];
  #unreadBytes = 0;
  #isComplete = false;
  #wakeReader: (() => void) | null = null;
  #wakeWriters: (() => void) | null = null;
  #drained: Promise<void> | null = null;

  constructor(input: Readable, output: Writable) {
    this.#input = input;
    this.#output = output;
    input.on("data", (chunk: Uint8Array) => {
      this.#unread.push(chunk);
      if ((this.#unreadBytes += chunk.length) > unreadBytesMax) input.pause();
      this.#wakeReader?.();
    }).on("end", () => {
      this.#isComplete = true;
      this.#wakeReader?.();
    });
    // An error means that the client is gone, and is followed by `close`.
    input.on("error", () => {});
    output.on("close", () => {
      this.#isClosed = true;
      this.#wakeReader?.();
      this.#wakeWriters?.();
    });
  }

  whenClosed(callback: () => void): void {
    if (this.#isClosed) callback();
    else this.#output.once("close", callback);
  }

  async read(): Promise<Uint8Array | null> {
    while (this.#unread.length === 0) {
      if (this.#isComplete) return null;
      if (this.#isClosed) throw new ClientGone();
      await new Promise<void>((resolve) => this.#wakeReader = resolve);
    }
    const chunk = this.#unread.shift()!;
    const wasPaused = this.#unreadBytes > unreadBytesMax;
    if ((this.#unreadBytes -= chunk.length) <= unreadBytesMax && wasPaused) this.#input.resume();
    return chunk;
  }

  write(bytes: Uint8Array): Promise<void> {
    if (!this.isWritable || this.#output.write(bytes)) return done;
    return this.#drained ??= new Promise((resolve) => {
      const timer = setTimeout(() => this.#output.destroy(), stalledMs);
      const wake = this.#wakeWriters = (): void => {
        clearTimeout(timer);
        this.#output.off("drain", wake);
        this.#drained = this.#wakeWriters = null;
        resolve();
      };
      this.#output.on("drain", wake);
    });
  }

  protected get isWritable(): boolean {
    return !this.#isClosed && !this.#output.destroyed && !this.#output.writableEnded;
  }

  /** Discards the rest of the request, so that a client that is still sending gets to read the response. */
  protected discard(): void {
    if (!this.#isComplete) this.#input.removeAllListeners("data").resume();
  }
}

export class ClientGone extends Error {}

class Http2Exchange extends Bodies implements Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly commonName: string | null;
  readonly #stream: ServerHttp2Stream;
  readonly #headers: IncomingHttpHeaders;
  readonly #address: string | null;

  constructor(
    stream: ServerHttp2Stream,
    headers: IncomingHttpHeaders,
    peer: { readonly commonName: string | null; readonly address: string | null },
  ) {
    super(stream, stream);
    this.method = headers[":method"] ?? "";
    this.path = headers[":path"] ?? "";
    this.authority = headers[":authority"] ?? "";
    this.commonName = peer.commonName;
    this.#stream = stream;
    this.#headers = headers;
    this.#address = peer.address;
  }

  header(name: string): string | undefined {
    return this.#headers[name]?.toString();
  }

  address(): string | null {
    return this.#address;
  }

  protected override get isWritable(): boolean {
    return super.isWritable && !this.#stream.closed;
  }

  respond(status: number, headers: Fields, isLast = false): void {
    if (!this.isWritable) return;
    const options = isLast ? { endStream: true } : { waitForTrailers: true };
    this.#stream.respond({ ":status": status, ...headers }, options);
    if (isLast) this.discard();
  }

  end(bytes?: Uint8Array, trailers: Fields = {}): void {
    if (!this.isWritable) return;
    const stream = this.#stream;
    stream.once("wantTrailers", () => {
      if (!stream.destroyed && !stream.closed) stream.sendTrailers(trailers);
    });
    stream.end(bytes);
    this.discard();
  }
}

class Http1Exchange extends Bodies implements Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly commonName: string | null;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;

  constructor(request: IncomingMessage, response: ServerResponse) {
    super(request, response);
    this.method = request.method ?? "";
    this.path = request.url ?? "";
    this.authority = request.headers.host ?? "";
    this.commonName = commonNameOf(request.socket);
    this.#request = request;
    this.#response = response;
    response.on("error", () => {});
  }

  header(name: string): string | undefined {
    return this.#request.headers[name]?.toString();
  }

  address(): string | null {
    return this.#request.socket.remoteAddress ?? null;
  }

  respond(status: number, headers: Fields, isLast = false): void {
    if (!this.isWritable) return;
    this.#response.writeHead(status, headers);
    if (isLast) this.end();
  }

  end(bytes?: Uint8Array): void {
    if (!this.isWritable) return;
    this.#response.end(bytes);
    this.discard();
  }
}
