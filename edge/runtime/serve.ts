/** Shared by the HTTP servers of all runtimes: handling of file descriptor shortage, and graceful shutdown. */
import type { Fetch, HttpEvents, HttpServer, PemPair, Runtime } from "../runtime.ts";
import { reserveFiles } from "./files.ts";
import { cannotListen } from "./listen.ts";

export interface Address {
  readonly host: string;
  readonly port: number;
  readonly tls?: PemPair;
}

/** What differs between the servers of the runtimes. */
export interface Listener extends Omit<Address, "tls">, Pick<HttpServer, "changeCertificate"> {
  /** Closes connections that have no request in progress. */
  closeIdle(): void;
  /**
   * Resolves once every request in progress has its response. If the runtime can, each connection is closed
   * as soon as it is idle.
   */
  finish(): Promise<void>;
  /** Stops listening and closes all connections immediately, even while `finish` is waiting. */
  cut(): Promise<void>;
}

/**
 * For a server that sends `Content-Length` only with a body that it gets in one piece, and so cannot show by
 * backpressure how far the client has read.
 */
export interface WholeBodies {
  /** Whether a server of `serveHttp` has got this request, and has not sent all of its response. */
  isSending(request: Request): boolean;
  /** Closes the connection once its client has read nothing for some seconds. */
  dropIfStalled(request: Request): void;
}

/** The timeout for the first bytes of a connection, and for the headers of each request. */
export const headMs = 10_000;
/**
 * The keep-alive timeout. It exceeds the usual minute of proxies, so that the proxy closes first: a close by
 * the node could race with a request.
 */
export const idleMs = 240_000;

/** How long after a request the number of open files is checked. */
const filesPollMs = 250;
/** When files run short again within this time, that is not reported again. */
const episodeMs = 60_000;

/** Without a new request for this long, clients have stopped sending. */
const quietMs = 300;
/** The maximum share of the shutdown timeout spent waiting for that. */
const quietShare = 1 / 4;

export function serveWith(
  listen: (address: Address, fetch: Fetch) => Listener | Promise<Listener>,
): Runtime["serveHttp"] {
  return async (address: Address, fetch: Fetch, events?: HttpEvents): Promise<HttpServer> => {
    let requests = 0;
    let listener: Listener;
    const files = new FilesWatch(() => listener.closeIdle(), events);
    const counted: Fetch = (request) => {
      requests++;
      files.look();
      return fetch(request);
    };
    try {
      listener = await listen(address, counted);
    } catch (error) {
      throw cannotListen(address, error);
    }
    return {
      host: listener.host,
      port: listener.port,
      ...listener.changeCertificate && { changeCertificate: listener.changeCertificate.bind(listener) },
      async close(withinMs = 0): Promise<void> {
        if (withinMs > 0) {
          const until = performance.now() + withinMs;
          await quiet(() => requests, withinMs * quietShare);
          await within(until - performance.now(), listener.finish());
        }
        files.close();
        await listener.cut();
      },
    };
  };
}

/** Closes idle connections when file descriptors run short. Does nothing while no requests arrive. */
class FilesWatch {
  readonly #closeIdle: () => void;
  readonly #events: HttpEvents | undefined;
  #timer: ReturnType<typeof setTimeout> | null = null;
  #shortAt = -Infinity;

  constructor(closeIdle: () => void, events: HttpEvents | undefined) {
    this.#closeIdle = closeIdle;
    this.#events = events;
    reserveFiles();
  }

  /** Checks the files a little later, when the connection of the current request may be idle. */
  look(): void {
    this.#timer ??= setTimeout(() => this.#look(), filesPollMs);
  }

  close(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  #look(): void {
    this.#timer = null;
    if (reserveFiles()) return;
    const now = performance.now();
    if (now - this.#shortAt > episodeMs) this.#events?.onFilesShort();
    this.#shortAt = now;
    this.#closeIdle();
    this.look();
  }
}

/**
 * Waits until no new requests arrive. Closing a port resets connections that are not yet accepted, although
 * their clients may have sent a request. So the server keeps listening while the stopping node refuses
 * requests and clients fail over.
 */
async function quiet(requests: () => number, withinMs: number): Promise<void> {
  const until = performance.now() + withinMs;
  for (let seen = 0; seen !== requests() && performance.now() < until;) {
    seen = requests();
    await new Promise((resolve) => setTimeout(resolve, quietMs));
  }
}

/** Resolves when `done` does, or after `ms`. */
export async function within(ms: number, done: Promise<unknown>): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  await Promise.race([done, new Promise((resolve) => timer = setTimeout(resolve, Math.max(0, ms)))]);
  clearTimeout(timer);
}
