/**
 * Moves short requests to one HTTP/2 connection per node, once it has served a batch. A URL does not tell whether a proxy speaks
 * HTTP/2, so the connection is opened in the background, and HTTP/1.1 serves whenever there is none (docs/design/calls.md).
 */
import type { Http2Connection } from "../runtime.ts";
import {
  type Answer,
  type HttpClient,
  isLongLived,
  type Outgoing,
  passByFetch,
  type Send,
  sendBy,
} from "./send.ts";

const connectMs = 5_000;
/** How long an origin stays on HTTP/1.1 after a failed attempt, and after its connection was given up. */
const refusedMs = 60_000;
const retiredMs = 1_000;

type Connect = (origin: string, signal: AbortSignal) => Promise<Http2Connection>;

/** `isDirect`: whether requests to this URL may bypass `client`. */
export function withHttp2(
  client: HttpClient,
  connect: Connect,
  isDirect: (url: string) => boolean,
): HttpClient {
  const origins = new Map<string, Origin>();
  return {
    ...client,
    send(url, outgoing) {
      if (isLongLived(url, outgoing)) return client.send(url, outgoing);
      const name = url.slice(0, url.indexOf("/", "https://".length));
      let origin = origins.get(name);
      if (origin === undefined) origins.set(name, origin = new Origin(name, client.send, connect, isDirect));
      return origin.send(url, outgoing);
    },
    close() {
      for (const origin of origins.values()) origin.close();
      return client.close();
    },
  };
}

class Origin {
  readonly #name: string;
  readonly #http1: Send;
  readonly #connect: Connect;
  readonly #isDirect: (url: string) => boolean;
  /** The last one takes new requests, unless it has been retired. */
  #sessions: Session[] = [];
  #connecting: AbortController | null = null;
  #connectAt = 0;

  constructor(name: string, http1: Send, connect: Connect, isDirect: (url: string) => boolean) {
    this.#name = name;
    this.#http1 = http1;
    this.#connect = connect;
    this.#isDirect = isDirect;
  }

  send(url: string, outgoing: Outgoing): Promise<Answer> {
    const session = this.#sessions.at(-1);
    if (session?.hasRoom) return session.send(url, outgoing);
    return url.endsWith("/v1/batch") ? this.#batchByHttp1(url, outgoing) : this.#http1(url, outgoing);
  }

  close(): void {
    this.#connectAt = Infinity;
    this.#connecting?.abort();
    for (const session of this.#sessions) session.close();
  }

  /** A response to a batch shows that the origin is a node. */
  async #batchByHttp1(url: string, outgoing: Outgoing): Promise<Answer> {
    const answer = await this.#http1(url, outgoing);
    if (answer.status === 200) this.#upgrade(url);
    return answer;
  }

  #upgrade(url: string): void {
    const last = this.#sessions.at(-1);
    if (this.#connecting !== null || last?.isOpen) return;
    const now = performance.now();
    if (now < this.#connectAt || now < (last?.retiredAt ?? -Infinity) + retiredMs) return;
    this.#connectAt = now + refusedMs;
    if (!this.#isDirect(url)) return;
    const connecting = this.#connecting = new AbortController();
    // Unlike `setTimeout`, this does not keep the process alive, except on Deno while it has a listener.
    const timeout = AbortSignal.timeout(connectMs);
    const abort = (): void => connecting.abort();
    timeout.addEventListener("abort", abort);
    void this.#connect(this.#name, connecting.signal).then((connection) => {
      if (connecting.signal.aborted) return connection.close();
      this.#connectAt = 0;
      last?.retire();
      this.#sessions = [
        ...this.#sessions.filter(({ isClosed }) => !isClosed),
        new Session(this.#name, connection),
      ];
    }, () => {
      // The origin speaks only HTTP/1.1, or is down, which its requests will report.
    }).finally(() => {
      timeout.removeEventListener("abort", abort);
      this.#connecting = null;
    });
  }
}

/** A connection and its requests. */
class Session {
  retiredAt: number | null = null;
  isClosed = false;
  readonly #connection: Http2Connection;
  readonly #send: Send;
  #requests = 0;

  constructor(origin: string, connection: Http2Connection) {
    const { via } = connection;
    this.#connection = connection;
    this.#send = typeof via === "function"
      ? (url, outgoing) => via(url.slice(origin.length), outgoing)
      : sendBy(passByFetch(() => via));
  }

  get isOpen(): boolean {
    return this.retiredAt === null && this.#connection.isOpen;
  }

  /** A request beyond the server's limit would wait for a blocked one. The margin is for streams that are closing. */
  get hasRoom(): boolean {
    return this.isOpen && this.#requests < this.#connection.streamsMax / 2;
  }

  async send(url: string, outgoing: Outgoing): Promise<Answer> {
    this.#requests++;
    let answer: Answer;
    try {
      answer = await this.#send(url, outgoing);
    } catch (error) {
      // Also after a timeout: the connection may be dead without having closed.
      this.#ended(true);
      throw error;
    }
    // HTTP/2 has no `Connection: close`, with which a stopping node keeps requests off a connection that it will close.
    if (answer.header("carillon-draining") !== null) this.retire();
    const read = <T>(result: Promise<T>): Promise<T> => {
      result.then(() => this.#ended(false), () => this.#ended(true));
      return result;
    };
    return {
      status: answer.status,
      header: answer.header,
      bytes: () => read(answer.bytes()),
      discard: () => read(answer.discard()),
      chunks: () => this.#chunks(answer),
    };
  }

  /** Takes no further requests, and closes after the last one. */
  retire(): void {
    this.retiredAt ??= performance.now();
    if (this.#requests === 0) this.close();
  }

  close(): void {
    this.retiredAt ??= performance.now();
    if (!this.isClosed) this.#connection.close();
    this.isClosed = true;
  }

  async *#chunks(answer: Answer): AsyncGenerator<Uint8Array> {
    let hasFailed = true;
    try {
      yield* answer.chunks();
      hasFailed = false;
    } finally {
      this.#ended(hasFailed);
    }
  }

  #ended(hasFailed: boolean): void {
    this.#requests--;
    if (hasFailed || this.retiredAt !== null) this.retire();
  }
}
