/**
 * Runs Deno's HTTP server once for each connection, so that one can be closed. `Deno.serve` keeps a connection and its
 * buffers for as long as the client stalls, even if the response's stream has failed (docs/design/links.md).
 */
import process from "node:process";
import { finished } from "node:stream";
import type { Address } from "./serve.ts";
import { isStreamed } from "./streamed.ts";

type Info = Deno.ServeHandlerInfo<Deno.NetAddr>;

export interface Handlers {
  readonly onRequest: (request: Request, info: Info) => Promise<Response>;
  readonly onError: () => Response;
}

export interface DenoServer {
  readonly port: number;
  /** Frees the port, and resolves when all connections have ended. */
  retire(): Promise<void>;
  /** Frees the port, and closes all connections. */
  cut(): Promise<void>;
}

type ServeConnection = (
  socket: Deno.Conn,
  signal: { addEventListener(type: "abort", listener: () => void): void },
  onRequest: Handlers["onRequest"],
  onError: Handlers["onError"],
  onListen: () => void,
) => Deno.HttpServer;

/** It is not a public interface. */
const serveConnection: ServeConnection | undefined = Reflect.get(Deno, Reflect.get(Deno, "internal"))
  ?.serveHttpOnConnection;

/** A response whose stream has failed ends within this time, unless its client stalls. */
const endingMs = 100;
/** The pause after a failure to accept, as when no file descriptor is left. */
const acceptPauseMs = 20;

/** Null if only `Deno.serve` will do. */
export function serveConnections({ host, port, tls }: Address, handlers: Handlers): DenoServer | null {
  // A hosting platform sets the variable to redirect `Deno.serve`.
  if (serveConnection === undefined || process.env["DENO_SERVE_ADDRESS"]) return null;
  const listener = tls === undefined
    ? Deno.listen({ hostname: host, port })
    : Deno.listenTls({ hostname: host, port, ...tls, alpnProtocols: ["h2", "http/1.1"] });
  const connections = new Set<Connection>();
  let isListening = true;
  const accepting = (async () => {
    while (isListening) {
      try {
        const connection = new Connection(await listener.accept(), handlers);
        connections.add(connection);
        void connection.closed.then(() => connections.delete(connection));
      } catch {
        if (isListening) await new Promise((resolve) => setTimeout(resolve, acceptPauseMs));
      }
    }
  })();
  const stop = async (closesAll: boolean): Promise<void> => {
    if (isListening) listener.close();
    isListening = false;
    await accepting;
    if (closesAll) connections.forEach((connection) => connection.close());
    await Promise.all([...connections].map(({ closed }) => closed));
  };
  return { port: listener.addr.port, retire: () => stop(false), cut: () => stop(true) };
}

class Connection {
  readonly closed: Promise<void>;
  #cancel = (): void => {};
  /** The requests in progress. */
  #open = 0;
  /** Those of them whose stream has failed, while Deno still waits for the client. */
  #stuck = 0;

  constructor(socket: Deno.Conn, { onRequest, onError }: Handlers) {
    // Deno's listener throws once the connection is ending. With a real signal, that would be an uncaught error.
    const signal = { addEventListener: (_: string, cancel: () => void) => void (this.#cancel = cancel) };
    const handle: Handlers["onRequest"] = (request, info) => {
      const answer = onRequest(request, info);
      this.#open++;
      answer.then((response) => this.#onResponse(request, response, info), () => this.#onEnd(false));
      return answer;
    };
    this.closed = serveConnection!(socket, signal, handle, onError, () => {}).finished.catch(() => {});
  }

  close(): void {
    try {
      this.#cancel();
    } catch {
      // It has closed.
    }
  }

  #onResponse(request: Request, response: Response, info: Info): void {
    if (!isStreamed(request) || response.body === null) return this.#onEnd(false);
    let state: "open" | "stuck" | "ended" = "open";
    const onEnd = (): void => {
      this.#onEnd(state === "stuck");
      state = "ended";
    };
    info.completed.then(onEnd, onEnd);
    const onStuck = (): void => {
      if (state !== "open") return;
      state = "stuck";
      this.#stuck++;
      this.#closeIfStuck();
    };
    // Deno does not read a stream while its client stalls, and so misses the error.
    finished(response.body as never, (error) => error && Deno.unrefTimer(setTimeout(onStuck, endingMs)));
  }

  #onEnd(wasStuck: boolean): void {
    this.#open--;
    if (wasStuck) this.#stuck--;
    // The response may not have been sent yet.
    if (this.#stuck > 0) Deno.unrefTimer(setTimeout(() => this.#closeIfStuck(), endingMs));
  }

  /** A single stream of HTTP/2 cannot be reset. So its connection stays open while at least half of its requests are alive. */
  #closeIfStuck(): void {
    if (2 * this.#stuck > this.#open) this.close();
  }
}
