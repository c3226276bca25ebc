/**
 * A server for gRPC and HTTP/1.1 on one port. gRPC needs trailers, which the fetch API lacks, so this is built on
 * node:http2 on every runtime.
 */
import { X509Certificate } from "node:crypto";
import type { IncomingMessage, ServerResponse } from "node:http";
import type { IncomingHttpHeaders, ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import type { Readable, Writable } from "node:stream";
import type { TLSSocket } from "node:tls";
import type { HttpServer, PemPair } from "../runtime.ts";
import { openFilesMax } from "./files.ts";
import { cannotListen } from "./listen.ts";
import type { Address } from "./serve.ts";
import { SharedPort } from "./shared_port.ts";
import { isSignedBy, splitPem } from "./x509.ts";

type Fields = Readonly<Record<string, string>>;

/** One request and its response. Once it is closed, everything that is sent is dropped. */
export interface Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  /** The common name of the client's verified certificate, if it has one. */
  readonly commonName: string | null;
  /** The same object for all exchanges of a connection. */
  readonly connection: object;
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
  /** The write that waits for the client; null if none does. */
  readonly blocked: object | null;
  /** Closes it immediately, and discards what has not been sent. */
  abort(): void;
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

const unreadBytesMax = 64 << 10;
const stalledMs = 30_000;
/** How long a client may leave its half of an HTTP/2 stream open after the response. Nothing counts such a stream. */
const halfOpenMs = 10_000;
const done = Promise.resolve();

export async function serveRpc(address: RpcAddress, serve: (exchange: Exchange) => void): Promise<RpcServer> {
  const server = new SharedPort({
    onRequest: (request, response) => serve(new Http1Exchange(request, response)),
    // gRPC clients keep idle connections. The HTTP port needs files too, for its renewals.
    connectionsMax: openFilesMax() * 3 / 4,
    tcp: { keepAlive: true, keepAliveInitialDelay: 60_000 },
  });
  server.http2.on("session", (session) => {
    const peer = { commonName: commonNameOf(session.socket), address: session.socket.remoteAddress ?? null };
    session.on("stream", (stream, headers) => serve(new Http2Exchange(stream, headers, peer)));
  });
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
  const onSecure = (socket: TLSSocket): void => {
    if (clientCa !== undefined && !(certify(socket) && isStillTrusted(socket))) socket.destroy();
    else if (socket.alpnProtocol === "h2") server.http2.emit("connection", socket);
    // Some gRPC clients do not use ALPN.
    else server.accept(socket);
  };
  // A change makes a new TLS server, because the old one would resume its sessions without verifying them.
  const renewTls = (): void => {
    const clients = clientCa !== undefined && { ca: clientCa, requestCert: true, rejectUnauthorized: true };
    if (tls !== undefined) server.useTls({ ...tls, ...clients }, onSecure);
  };
  renewTls();
  return {
    host: address.host,
    port: await server.listen(address).catch((error) => {
      throw cannotListen(address, error);
    }),
    ...tls && {
      changeCertificate: (pair: PemPair) =>
        done.then(() => {
          tls = pair;
          renewTls();
        }),
    },
    changeClientCa(pem: string): void {
      const keepsAll = splitPem(clientCa!).every((one) => pem.includes(one));
      clientCa = pem;
      renewTls();
      if (keepsAll) return;
      verified = new Set();
      server.disconnectAll();
    },
    drain: () => server.drain(),
    close(): Promise<void> {
      server.drain();
      server.disconnectAll();
      return server.close();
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

  get blocked(): object | null {
    return this.#drained;
  }

  abort(): void {
    this.#output.destroy();
  }

  protected get isWritable(): boolean {
    return !this.#isClosed && !this.#output.destroyed && !this.#output.writableEnded;
  }

  /**
   * Discards the rest of the request, so that a client that is still sending gets to read the response. The exchange is
   * closed if that takes longer than `withinMs`.
   */
  protected discard(withinMs?: number): void {
    if (this.#isComplete) return;
    this.#input.removeAllListeners("data").resume();
    if (withinMs === undefined) return;
    const timer = setTimeout(() => this.#output.destroy(), withinMs);
    this.whenClosed(() => clearTimeout(timer));
  }
}

export class ClientGone extends Error {}

class Http2Exchange extends Bodies implements Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly commonName: string | null;
  readonly connection: object;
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
    this.connection = peer;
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
    const options = isLast ? { endStream: true } : { waitForTrailers: true, sendDate: false };
    this.#stream.respond({ ":status": status, ...headers }, options);
    if (isLast) this.discard(halfOpenMs);
  }

  end(bytes?: Uint8Array, trailers: Fields = {}): void {
    if (!this.isWritable) return;
    const stream = this.#stream;
    const sendTrailers = (): void => {
      if (!stream.destroyed && !stream.closed) stream.sendTrailers(trailers);
    };
    // If the trailers were sent from the event itself, Bun would make a system call for each response.
    stream.once("wantTrailers", () => queueMicrotask(sendTrailers));
    stream.end(bytes);
    this.discard(halfOpenMs);
  }
}

class Http1Exchange extends Bodies implements Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly commonName: string | null;
  readonly connection: object;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;

  constructor(request: IncomingMessage, response: ServerResponse) {
    super(request, response);
    this.method = request.method ?? "";
    this.path = request.url ?? "";
    this.authority = request.headers.host ?? "";
    this.commonName = commonNameOf(request.socket);
    this.connection = request.socket;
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
