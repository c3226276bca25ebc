/**
 * One HTTP request and its response on the simulated network. It fails with the errors of real sockets, because the
 * client decides by them whether a write may have been applied. Each call has its own pipes, so calls overtake each other.
 */
import type { NodeId } from "../../core/ids.ts";
import { notSent } from "../../edge/requests/failure.ts";
import type { Outgoing } from "../../edge/requests/send.ts";
import type { Machine } from "./machine.ts";
import type { Network, Socket } from "./network.ts";
import { Pipe } from "./pipe.ts";
import type { Port } from "./port.ts";

/** Bytes of a response that the client has not read, at which the server gets backpressure. */
export const windowBytes = 256 << 10;
const headBytes = 200;
const utf8 = new TextEncoder();

/** The process that sends requests. */
export interface Caller {
  readonly id: NodeId;
  /** Runs `act` now, or later if the process is paused, or never if it has ended. */
  now(act: () => void): void;
  /** Its established connections, by origin. */
  readonly connections: Map<string, Port>;
}

export interface Head {
  readonly status: number;
  readonly headers: Headers | Readonly<Record<string, string>>;
}

export class HttpCall implements Socket {
  readonly url: string;
  readonly method: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array | null;
  readonly response: Promise<Response>;
  silentAt: NodeId | null = null;
  readonly #network: Network;
  readonly #caller: Caller;
  readonly #machine: Machine;
  readonly #address: URL;
  readonly #signal: AbortSignal;
  readonly #out: Pipe;
  readonly #back: Pipe;
  #client: "connecting" | "sent" | "ended" = "connecting";
  #resolve!: (response: Response) => void;
  #reject!: (error: unknown) => void;
  #stream: ReadableStreamDefaultController<Uint8Array> | null = null;
  /** The port, while it serves this call. */
  #port: Port | null = null;
  readonly #closings: (() => void)[] = [];
  /** Bytes that the server has written, and of which it does not know that the client has read them. */
  #unread = 0;
  /** Bytes that have arrived since the client last made room for more. */
  #arrived = 0;
  #onRoom: (() => void) | null = null;

  constructor(network: Network, caller: Caller, machine: Machine, url: string, outgoing: Outgoing) {
    const { method, headers, body, signal } = outgoing;
    this.#network = network;
    this.#caller = caller;
    this.#machine = machine;
    this.#address = new URL(url);
    this.#signal = signal;
    this.#out = new Pipe(network, caller.id, machine.id);
    this.#back = new Pipe(network, machine.id, caller.id);
    this.url = url;
    this.method = method;
    // The server may keep or change the bytes that it receives.
    this.body = typeof body === "string"
      ? utf8.encode(body)
      : body === undefined
      ? null
      : new Uint8Array(body);
    this.headers = {
      host: this.#address.host,
      ...headers,
      ...this.body && { "content-length": String(this.body.byteLength) },
    };
    this.response = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    signal.addEventListener("abort", this.#abort);
    const kept = caller.connections.get(this.#address.origin);
    if (kept?.seemsOpen) this.#send(kept);
    else this.#connect();
  }

  get from(): NodeId {
    return this.#caller.id;
  }

  // ── The server's side ────────────────────────────────────────────────────────────────────────────────────

  /** Resolves in a later event, at the same time. */
  nextEvent(): Promise<void> {
    return this.#network.loop.sleep(0);
  }

  /** Sends a whole response. */
  reply(head: Head, body: Uint8Array | null): void {
    if (this.#port === null) return;
    if (body !== null && this.#network.buggify.strikes("split-chunk") !== null) {
      this.respond(head);
      void this.write(body);
      return this.end();
    }
    this.#toClient(headBytes + (body?.byteLength ?? 0), () => {
      this.#finish();
      this.#resolve(new Response(body as Uint8Array<ArrayBuffer> | null, head));
    });
    this.#closeServer();
  }

  /** Sends the head of a response whose body follows. */
  respond(head: Head): void {
    if (this.#port === null) return;
    this.#toClient(headBytes, () => {
      const body = new ReadableStream<Uint8Array>({
        start: (stream) => void (this.#stream = stream),
        pull: () => this.#makeRoom(),
        cancel: () => this.#leave(),
      }, { highWaterMark: 0 });
      this.#resolve(new Response(body, head));
    });
  }

  /** Resolves when more may be written, or the call is closed. */
  write(bytes: Uint8Array): Promise<void> {
    if (this.#port === null) return Promise.resolve();
    const at = Math.floor((this.#network.buggify.strikes("split-chunk") ?? 0) * bytes.byteLength);
    for (const part of [new Uint8Array(bytes.subarray(0, at)), new Uint8Array(bytes.subarray(at))]) {
      if (part.byteLength === 0) continue;
      this.#toClient(part.byteLength, () => {
        this.#arrived += part.byteLength;
        this.#stream!.enqueue(part);
      });
    }
    this.#unread += bytes.byteLength;
    return this.#unread < windowBytes ? Promise.resolve() : new Promise((resolve) => this.#onRoom = resolve);
  }

  end(): void {
    if (this.#port === null) return;
    this.#toClient(0, () => {
      this.#finish();
      this.#stream!.close();
    });
    this.#closeServer();
  }

  /** Closes the connection, although the response is not complete. */
  cut(): void {
    if (this.#port === null) return;
    this.#sendReset();
    this.#closeServer();
  }

  /** Calls back when the server's side has ended, for whatever reason, which may be now. */
  whenClosed(callback: () => void): void {
    if (this.#port === null) callback();
    else this.#closings.push(callback);
  }

  #closeServer(): void {
    if (this.#port === null) return;
    this.#port = null;
    this.#onRoom?.();
    for (const callback of this.#closings.splice(0)) callback();
  }

  #closeServerSoon(): void {
    this.#port?.incarnation.after(0, () => this.#closeServer());
  }

  // ── The network's side ───────────────────────────────────────────────────────────────────────────────────

  joins(a: NodeId, b: NodeId): boolean {
    return this.touches(a) && this.touches(b);
  }

  touches(machine: NodeId): boolean {
    return this.#caller.id === machine || this.#machine.id === machine;
  }

  reset(): void {
    // The connection is not established yet, and its handshake is retransmitted.
    if (this.#client === "connecting") return;
    this.#out.end();
    this.#back.end();
    this.#closeServerSoon();
    this.#network.loop.queue.after(0, () => this.#caller.now(() => this.#fail(resetError())));
  }

  hangUp(machine: NodeId): void {
    if (machine === this.#caller.id) return this.#leave();
    if (this.#client === "connecting" && this.silentAt === null) return;
    this.silentAt = null;
    if (this.#client === "connecting") return this.#connect();
    this.#port = null;
    this.#out.end();
    this.#sendReset();
  }

  goSilent(machine: NodeId): void {
    if (machine === this.#caller.id) return this.#finish();
    if (this.#client === "connecting") return;
    this.silentAt = machine;
    this.#port = null;
    this.#out.end();
  }

  // ── The client's side ────────────────────────────────────────────────────────────────────────────────────

  /** The operating system completes the handshake, so a paused process accepts connections too. */
  #connect(): void {
    const { origin, host, port: number } = this.#address;
    this.#out.send(0, () => {
      if (!this.#machine.powered) return void (this.silentAt = this.#machine.id);
      const port = this.#machine.incarnation?.ports.get(Number(number || 80));
      this.#toClient(0, () => {
        if (port === undefined) return this.#fail(socketError("connect", "ECONNREFUSED", host));
        this.#caller.connections.set(origin, port);
        this.#send(port);
      });
    });
  }

  #send(port: Port): void {
    this.#client = "sent";
    this.#out.send(headBytes + (this.body?.byteLength ?? 0), () => {
      if (!this.#machine.powered) return void (this.silentAt = this.#machine.id);
      if (!port.isOpen) return this.#sendReset();
      this.#port = port;
      port.incarnation.now(() => port.accept(this));
    });
  }

  #sendReset(): void {
    this.#toClient(0, () => this.#fail(resetError()));
  }

  #toClient(bytes: number, arrive: () => void): void {
    this.#back.send(bytes, () => this.#caller.now(() => this.#client !== "ended" && arrive()));
  }

  /** The client has read all that has arrived. Like TCP, it reports that only once it makes a difference. */
  #makeRoom(): void {
    const bytes = this.#arrived;
    if (bytes < windowBytes / 2) return;
    this.#arrived = 0;
    this.#out.send(0, () =>
      this.#port?.incarnation.now(() => {
        this.#unread -= bytes;
        if (this.#unread < windowBytes) this.#onRoom?.();
      }));
  }

  readonly #abort = (): void => {
    const isSent = this.#client === "sent";
    this.#fail(isSent ? this.#signal.reason : notSent("it has not accepted the connection"));
    // What was sent is still on its way, and may be executed long after this.
    if (isSent) this.#leave();
  };

  #leave(): void {
    this.#finish();
    this.#out.send(0, () => this.#closeServerSoon());
  }

  #fail(error: unknown): void {
    if (this.#client === "ended") return;
    this.#finish();
    this.#caller.connections.delete(this.#address.origin);
    if (this.#stream === null) this.#reject(error);
    else this.#stream.error(error);
  }

  #finish(): void {
    this.#client = "ended";
    this.#signal.removeEventListener("abort", this.#abort);
    this.#network.forget(this);
  }
}

/** An error of Node's `fetch`. */
export function socketError(syscall: string, code: string, address: string = ""): Error {
  const cause = Object.assign(new Error(`${syscall} ${code} ${address}`.trimEnd()), { code, syscall });
  return new TypeError("fetch failed", { cause });
}

function resetError(): Error {
  return socketError("read", "ECONNRESET");
}
