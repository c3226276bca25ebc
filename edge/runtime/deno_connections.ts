/**
 * Runs Deno's HTTP server once for each connection, so that one can be closed. `Deno.serve` keeps a connection and its
 * buffers for as long as the client stalls, even if the response's stream has failed (docs/design/links.md).
 *
 * Deno's `node:http` can close a connection too, but takes five times the CPU time for a request.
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
const internal: { serveHttpOnConnection?: ServeConnection } | undefined = Reflect.get(
  Deno,
  Reflect.get(Deno, "internal"),
);

/** A hosting platform sets it to redirect `Deno.serve`, which needs no permission to read it. */
const addressVariable = "DENO_SERVE_ADDRESS";

/** A response whose stream has failed ends within this time, unless its client stalls. */
const endingMs = 100;
/** The pause after a failure to accept, as when no file descriptor is left. */
const acceptPauseMs = 20;

/** `serveAll` starts a plain `Deno.serve`, for where nothing else will do. */
export function serveConnections(
  address: Address,
  handlers: Handlers,
  serveAll: (address: Address, handlers: Handlers) => DenoServer,
): DenoServer {
  if (internal?.serveHttpOnConnection === undefined || mayBeRedirected()) return serveAll(address, handlers);
  const { host, port, tls } = address;
  const listener = tls === undefined
    ? Deno.listen({ hostname: host, port })
    : Deno.listenTls({ hostname: host, port, ...tls, alpnProtocols: ["h2", "http/1.1"] });
  const connections = new Set<Connection>();
  let isListening = true;
  const bound = { ...address, port: listener.addr.port };
  const free = (): void => {
    if (isListening) listener.close();
    isListening = false;
  };
  /** Resolves to the server that has taken over the port, if any. */
  const accepting = (async (): Promise<DenoServer | null> => {
    while (isListening) {
      const socket = await listener.accept().catch(() => null);
      if (socket === null) {
        if (isListening) await pause();
        continue;
      }
      try {
        const connection = new Connection(socket, handlers);
        connections.add(connection);
        void connection.closed.then(() => connections.delete(connection));
      } catch (error) {
        closeQuietly(socket);
        // Any other error is of this connection alone, as when its client has left.
        if (!(error instanceof TypeError) || !isListening) continue;
        // This Deno has changed its internal function. It frees the port in a later tick.
        free();
        await pause();
        return serveAll(bound, handlers);
      }
    }
    return null;
  })();
  const stop = async (how: "retire" | "cut"): Promise<void> => {
    free();
    const successor = await accepting;
    if (how === "cut") connections.forEach((connection) => connection.close());
    await Promise.all([successor?.[how](), ...[...connections].map(({ closed }) => closed)]);
  };
  return { port: bound.port, retire: () => stop("retire"), cut: () => stop("cut") };
}

/** Reading the variable without the permission would throw or prompt. */
function mayBeRedirected(): boolean {
  return Deno.permissions.querySync?.({ name: "env", variable: addressVariable }).state !== "granted" ||
    Boolean(process.env[addressVariable]);
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, acceptPauseMs));
}

function closeQuietly(socket: Deno.Conn): void {
  try {
    socket.close();
  } catch {
    // Deno's server has taken it.
  }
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
    this.closed = internal!.serveHttpOnConnection!(socket, signal, handle, onError, () => {}).finished.catch(
      () => {},
    );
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
