/** A client's HTTP/2 connection on node:http2, for Bun and Node. */
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from "node:http2";
import type { ClientRequest, ClientResponse, Http2Connection } from "../runtime.ts";
import { joined } from "../util/text.ts";

const windowBytes = 4 << 20;
/** Each frame is an event, and the default is 16 KiB. */
const frameBytes = 1 << 20;
/** An unused connection is closed long before a node, a proxy or a NAT would drop it. */
const idleMs = 5_000;

export function connectHttp2(
  origin: string,
  ca: string | undefined,
  signal: AbortSignal,
): Promise<Http2Connection> {
  return new Promise((resolve, reject) => {
    const session = connect(origin, {
      settings: { enablePush: false, initialWindowSize: windowBytes, maxFrameSize: frameBytes },
      // In megabytes. Beyond it new streams fail, and the default is reached by ten large values.
      maxSessionMemory: 1_024,
      ...ca && { ca },
    });
    const abort = (): void => session.destroy();
    signal.addEventListener("abort", abort);
    session.unref();
    // Later errors reach the requests through their streams.
    session.on("error", reject);
    session.on("close", () => reject(new Error("the connection closed before the server's settings")));
    session.once("remoteSettings", () => {
      signal.removeEventListener("abort", abort);
      if (session.destroyed) return;
      session.setLocalWindowSize(windowBytes * 4);
      resolve(new Connection(session, new URL(origin).host));
    });
  });
}

class Connection implements Http2Connection {
  readonly #session: ClientHttp2Session;
  readonly #host: string;
  readonly #idle: ReturnType<typeof setTimeout>;
  #streams = 0;
  /** After GOAWAY, the server executes no stream with a higher id. */
  #lastStreamId = Infinity;

  constructor(session: ClientHttp2Session, host: string) {
    this.#session = session;
    this.#host = host;
    session.on("goaway", (_, lastStreamId) => this.#lastStreamId = lastStreamId);
    this.#idle = setTimeout(() => this.#streams === 0 && this.close(), idleMs).unref();
  }

  get isOpen(): boolean {
    return this.#lastStreamId === Infinity && !this.#session.closed && !this.#session.destroyed;
  }

  get streamsMax(): number {
    return this.#session.remoteSettings.maxConcurrentStreams ?? 100;
  }

  readonly via = (path: string, { method, headers, body, signal }: ClientRequest): Promise<ClientResponse> =>
    new Promise((resolve, reject) => {
      if (signal.aborted) throw notSent("it was aborted before it was sent");
      const bytes = typeof body === "string" ? utf8.encode(body) : body;
      const stream = this.#session.request({
        ...headers,
        ...bytes !== undefined && { "content-length": bytes.byteLength },
        ":method": method,
        // Node itself would leave out the brackets of an IPv6 address.
        ":authority": this.#host,
        ":path": path,
      }, { endStream: bytes === undefined });
      const received = new Body(stream);
      const fail = (error: unknown): void => {
        const isRefused = stream.rstCode === constants.NGHTTP2_REFUSED_STREAM ||
          (stream.id ?? 0) > this.#lastStreamId ||
          (error as { code?: unknown } | null)?.code === "ERR_HTTP2_GOAWAY_SESSION";
        reject(isRefused ? notSent("the server has refused the stream", "REFUSED_STREAM") : error);
        received.fail(error);
      };
      const abort = (): void => {
        fail(signal.reason);
        stream.close(constants.NGHTTP2_CANCEL);
      };
      signal.addEventListener("abort", abort);
      if (this.#streams++ === 0) this.#session.ref();
      stream.on("error", fail).on("close", () => {
        signal.removeEventListener("abort", abort);
        if (!received.isComplete) fail(new Error("the connection closed before the end of the response"));
        if (--this.#streams > 0 || this.#session.destroyed) return;
        this.#session.unref();
        this.#idle.refresh();
      }).on("response", (head) => {
        received.expect(method === "HEAD" ? 0 : Number(head["content-length"] ?? NaN));
        resolve({
          status: Number(head[":status"]),
          header: (name) => head[name.toLowerCase()]?.toString() ?? null,
          bytes: () => received.bytes(),
          chunks: () => received.chunks(),
          discard: () => Promise.resolve(received.cancel()),
        });
      });
      if (bytes !== undefined) stream.end(bytes);
    });

  close(): void {
    clearTimeout(this.#idle);
    this.#session.destroy();
  }
}

/** The body of a response, received without backpressure: streams use other connections. */
class Body {
  isComplete = false;
  readonly #stream: ClientHttp2Stream;
  #chunks: Uint8Array[] = [];
  /** NaN without a `Content-Length`. */
  #missing: number | null = null;
  #failure: { readonly error: unknown } | null = null;
  #wake = (): void => {};

  constructor(stream: ClientHttp2Stream) {
    this.#stream = stream;
    stream.on("data", (chunk: Uint8Array) => {
      this.#chunks.push(chunk);
      this.#missing! -= chunk.byteLength;
      this.#wake();
    }).on("end", () => {
      // The event also comes when the connection breaks.
      this.isComplete = this.#missing === 0 || Number.isNaN(this.#missing) && !stream.rstCode;
      this.#wake();
    });
  }

  expect(bytes: number): void {
    this.#missing = bytes;
  }

  fail(error: unknown): void {
    this.#failure ??= { error };
    this.#wake();
  }

  cancel(): void {
    if (!this.isComplete) this.#stream.close(constants.NGHTTP2_CANCEL);
  }

  async bytes(): Promise<Uint8Array> {
    while (!this.isComplete) await this.#change();
    // A single chunk may be a view of a larger buffer.
    return this.#chunks.length === 1 ? new Uint8Array(this.#chunks[0]!) : joined(this.#chunks);
  }

  async *chunks(): AsyncGenerator<Uint8Array> {
    try {
      while (this.#chunks.length > 0 || !this.isComplete) {
        if (this.#chunks.length > 0) yield joined(this.#chunks.splice(0));
        else await this.#change();
      }
    } finally {
      this.cancel();
    }
  }

  #change(): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure.error);
    return new Promise((resolve) => this.#wake = resolve);
  }
}

const utf8 = new TextEncoder();

/** The client recognizes these codes: the server has executed nothing. */
function notSent(reason: string, code: string = "NOT_SENT"): Error {
  return Object.assign(new Error(reason), { code });
}
