/** A TCP port that a simulated process listens on, and the HTTP server behind it. */
import { CarillonError } from "../../core/errors.ts";
import type { Millis } from "../../core/ids.ts";
import type { Fetch, HttpServer } from "../../edge/runtime.ts";
import { afterHost, withSentPath } from "../../edge/runtime/sent_path.ts";
import { type HttpCall, windowBytes } from "./http_call.ts";
import type { Incarnation } from "./machine.ts";

const firstFreePort = 50_000;
/** For this long after a port has closed, clients still send requests on their connections to it. */
const noticeMs = 1;

export class Port implements HttpServer {
  readonly incarnation: Incarnation;
  readonly host: string;
  readonly port: number;
  /** Null if the server does not use the fetch API. Links open their streams through it. */
  readonly fetch: Fetch | null;
  readonly #serve: (call: HttpCall) => void;
  readonly #calls = new Set<HttpCall>();
  #closedAt: Millis | null = null;
  #onIdle: (() => void) | null = null;

  /** Throws `config` if the port is in use. */
  constructor(
    incarnation: Incarnation,
    address: { readonly host: string; readonly port: number },
    server: { readonly fetch: Fetch } | { readonly serve: (call: HttpCall) => void },
  ) {
    const { ports, machine: { loop } } = incarnation;
    if (ports.has(address.port)) {
      throw new CarillonError("config", `Cannot listen on ${address.host}:${address.port}: it is in use`);
    }
    this.incarnation = incarnation;
    this.host = address.host;
    this.port = address.port || Math.max(firstFreePort, ...ports.keys()) + 1;
    this.fetch = "fetch" in server ? server.fetch : null;
    this.#serve = "serve" in server
      ? server.serve
      : (call) => void serveFetch(call, server.fetch).catch((error) => loop.fail(error));
    ports.set(this.port, this);
    incarnation.onEnd(() => this.stopListening());
  }

  get isOpen(): boolean {
    return this.#closedAt === null;
  }

  /** Whether a client takes its connection to this port for open. A machine without power closes nothing. */
  get seemsOpen(): boolean {
    const { powered, loop } = this.incarnation.machine;
    return this.#closedAt === null || !powered || loop.queue.now < this.#closedAt + noticeMs;
  }

  accept(call: HttpCall): void {
    if (!this.isOpen) return call.cut();
    this.#calls.add(call);
    call.whenClosed(() => {
      this.#calls.delete(call);
      if (this.#calls.size === 0) this.#onIdle?.();
    });
    this.#serve(call);
  }

  stopListening(): void {
    if (!this.isOpen) return;
    this.#closedAt = this.incarnation.machine.loop.queue.now;
    this.incarnation.ports.delete(this.port);
  }

  async close(withinMs: Millis = 0): Promise<void> {
    if (withinMs > 0 && this.#calls.size > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
        this.incarnation.after(withinMs, resolve);
      });
    }
    this.stopListening();
    for (const call of [...this.#calls]) call.cut();
  }
}

async function serveFetch(call: HttpCall, fetch: Fetch): Promise<void> {
  const { url, method, headers } = call;
  const gone = new AbortController();
  let onClose: (() => void) | null = () => gone.abort();
  call.whenClosed(() => onClose?.());
  const body = call.body as Uint8Array<ArrayBuffer> | null;
  const request = new Request(url, { method, headers, body, signal: gone.signal });
  const response = await fetch(withSentPath(request, url.slice(afterHost(url))));
  // Engines differ in how many microtasks a read takes, so each response is read in an event of its own.
  await call.nextEvent();
  const reader = response.body?.getReader();
  const cancel = (): void => void reader?.cancel().catch(() => {});
  if (reader === undefined || method === "HEAD" || gone.signal.aborted) {
    onClose = null;
    cancel();
    return call.reply({ status: response.status, headers: response.headers }, null);
  }
  onClose = () => {
    gone.abort();
    cancel();
  };
  const head = { status: response.status, headers: response.headers };
  const length = Number(response.headers.get("content-length") ?? Infinity);
  try {
    let next = length <= windowBytes ? await reader.read() : null;
    if (next?.value?.byteLength === length) {
      onClose = null;
      call.reply(head, new Uint8Array(next.value));
      return void await reader.read();
    }
    call.respond(head);
    for (next ??= await reader.read(); !next.done; next = await reader.read()) await call.write(next.value);
    onClose = null;
    call.end();
  } catch {
    call.cut();
  }
}
