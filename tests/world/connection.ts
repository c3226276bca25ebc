/** One stream between two processes: bytes in one direction, a response and its end in the other. */
import type { NodeId } from "../../core/ids.ts";
import type { OutgoingStream, OutgoingStreamEvents } from "../../edge/runtime.ts";
import type { Incarnation, Machine } from "./machine.ts";
import type { Network, Socket } from "./network.ts";
import { Pipe } from "./pipe.ts";

/** Bytes in flight at which a sender gets backpressure. */
const windowBytes = 256 << 10;

type Reading = (result: { readonly done: boolean; readonly value: Uint8Array | undefined }) => void;

export class Connection implements Socket {
  readonly stream: OutgoingStream;
  silentAt: NodeId | null = null;
  readonly #network: Network;
  readonly #client: Incarnation;
  readonly #machine: Machine;
  #server: Incarnation | null = null;
  readonly #out: Pipe;
  readonly #back: Pipe;
  readonly #events: OutgoingStreamEvents;
  /** Whether the client sees the stream as open, and whether it has been notified of the close. */
  #open = true;
  #told = false;
  #pending = 0;
  #full = false;
  /** The server's side of the body. */
  readonly #arrived: Uint8Array[] = [];
  #reading: Reading | null = null;
  #ended = false;

  constructor(
    network: Network,
    client: Incarnation,
    machine: Machine,
    request: { readonly url: string; readonly headers: Readonly<Record<string, string>> },
    events: OutgoingStreamEvents,
  ) {
    this.#network = network;
    this.#client = client;
    this.#machine = machine;
    this.#events = events;
    this.#out = new Pipe(network, client.machine.id, machine.id);
    this.#back = new Pipe(network, machine.id, client.machine.id);
    this.stream = { write: (bytes) => this.#write(bytes), close: () => this.#close() };
    this.#out.send(200, () => this.#request(request));
  }

  joins(a: NodeId, b: NodeId): boolean {
    return this.touches(a) && this.touches(b);
  }

  touches(machine: NodeId): boolean {
    return this.#client.machine.id === machine || this.#machine.id === machine;
  }

  reset(): void {
    this.#out.end();
    this.#back.end();
    this.#endBody();
    this.#tell("the connection broke");
  }

  hangUp(machine: NodeId): void {
    if (machine === this.#client.machine.id) {
      this.#out.send(0, () => this.#endBody());
      this.#network.forget(this);
    } else {
      this.#out.end();
      this.#back.send(40, () => this.#tell("the connection was reset"));
    }
  }

  goSilent(machine: NodeId): void {
    this.silentAt = machine;
    if (machine === this.#client.machine.id) this.#network.forget(this);
    else this.#out.end();
  }

  // ── The client's side ────────────────────────────────────────────────────────────────────────────────────

  #write(bytes: Uint8Array): boolean {
    if (!this.#open) return false;
    this.#pending += bytes.byteLength;
    const isFull = this.#pending >= windowBytes || this.#network.buggify.strikes("early-full") !== null;
    // A keep-alive that is written meanwhile must not cancel the drain that another writer waits for.
    this.#full ||= isFull;
    this.#out.send(bytes.byteLength, () => this.#arrive(bytes));
    return !isFull;
  }

  #close(): void {
    if (!this.#open) return;
    this.#open = false;
    // After everything that was written, the server sees the body end.
    this.#out.send(0, () => this.#endBody());
    this.#tell("closed here");
  }

  #tell(reason: string): void {
    if (this.#told) return;
    this.#told = true;
    this.#open = false;
    this.#network.forget(this);
    this.#client.after(0, () => this.#events.onClose(reason));
  }

  /** The server has taken this many bytes, so there may be room again. */
  #taken(bytes: number): void {
    this.#pending -= bytes;
    if (!this.#full || this.#pending > 0) return;
    this.#full = false;
    this.#back.send(0, () =>
      this.#client.now(() => {
        if (this.#open) this.#events.onDrain();
      }));
  }

  // ── The server's side ────────────────────────────────────────────────────────────────────────────────────

  #request(
    { url, headers }: { readonly url: string; readonly headers: Readonly<Record<string, string>> },
  ): void {
    const server = this.#machine.incarnation;
    const port = server?.ports.get(Number(new URL(url).port));
    if (server === null || port === undefined) {
      // A machine without power does not refuse the connection; it stays silent.
      if (server !== null || this.#machine.powered) {
        this.#back.send(40, () => this.#tell("connection refused"));
      } else this.silentAt = this.#machine.id;
      return;
    }
    this.#server = server;
    server.now(() => {
      const reader = { read: () => this.#read(), cancel: () => Promise.resolve(this.#endBody()) };
      // A real stream's timing differs between runtimes, and a link needs only a reader.
      const request = Object.defineProperty(new Request(url, { method: "POST", headers }), "body", {
        value: { getReader: () => reader },
      });
      const response = port.isOpen ? port.fetch?.(request) : null;
      if (response instanceof Response) this.#answer(response);
      else void response?.then((late) => server.now(() => this.#answer(late)));
    });
  }

  #answer(response: Response): void {
    const late = this.#network.buggify.strikes("late-answer");
    if (late === null) return this.#sendAnswer(response);
    this.#server!.after(late * 500, () => this.#sendAnswer(response));
  }

  #sendAnswer(response: Response): void {
    this.#back.send(100, () =>
      this.#client.now(() => {
        if (!this.#open) return;
        this.#events.onAnswer?.(response.status, (name) => response.headers.get(name));
        if (response.status !== 200) this.#tell(`the peer answered ${response.status}`);
        else this.#events.onOpen();
        if (!this.#open || this.#network.buggify.strikes("stillborn-stream") === null) return;
        this.#network.breaks.push([this.#client.machine.id, this.#machine.id]);
        this.reset();
      }));
    if (response.status === 200) void this.#awaitEnd(response.body!.getReader());
  }

  async #awaitEnd(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<void> {
    const { onBytes } = this.#events;
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      const bytes = next.value;
      if (onBytes === undefined || this.#server?.alive !== true) continue;
      this.#back.send(bytes.byteLength, () => this.#client.now(() => this.#open && onBytes(bytes)));
    }
    if (this.#server?.alive === true) this.#back.send(0, () => this.#tell("the peer ended the stream"));
  }

  #arrive(bytes: Uint8Array): void {
    this.#server?.now(() => {
      if (this.#ended) return;
      this.#keep(bytes);
      if (this.#network.buggify.strikes("held-chunk") === null) this.#hand();
      // If no more bytes follow, deliver the held ones after a short delay.
      else this.#server!.after(5, () => this.#hand());
    });
  }

  #keep(bytes: Uint8Array): void {
    const cut = this.#network.buggify.strikes("split-chunk");
    const at = cut === null ? 0 : Math.floor(cut * bytes.byteLength);
    if (at > 0) this.#arrived.push(bytes.subarray(0, at), bytes.subarray(at));
    else this.#arrived.push(bytes);
  }

  #read(): Promise<{ readonly done: boolean; readonly value: Uint8Array | undefined }> {
    return new Promise((resolve) => {
      this.#reading = resolve;
      this.#hand();
    });
  }

  #hand(): void {
    if (this.#reading === null) return;
    const value = this.#arrived.shift();
    if (value === undefined && !this.#ended) return;
    const reading = this.#reading;
    this.#reading = null;
    if (value !== undefined) this.#taken(value.byteLength);
    reading({ done: value === undefined, value });
  }

  /** Ends the request body in a separate event. */
  #endBody(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#server?.after(0, () => {
      this.#arrived.length = 0;
      this.#hand();
    });
  }
}
