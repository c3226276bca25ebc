/**
 * Receives a response from undici's `dispatch`. Its `request` would add a stream, which is a large part of the cost of a
 * small request (docs/design/calls.md).
 *
 * An HTTP client of our own on a socket would be faster still. But it would have to parse whatever proxies send, and tracing
 * libraries, which observe undici, would not see its requests. The entry point `/client` uses `fetch` instead: it imports no
 * runtime module, and the global symbol that leads to the dispatcher has an interface that depends on Node's version.
 */
import type { Dispatcher } from "undici";
import { joined } from "../util/text.ts";
import type { Answer } from "./send.ts";

/** The connection is not read while this much waits for the reader. */
const unreadBytesMax = 64 << 10;

export interface Received extends Answer {
  headers(): [name: string, value: string][];
}

type Controller = Dispatcher.DispatchController;
/** By their names in lower case. */
type Fields = Readonly<Record<string, string | string[] | undefined>>;

export class Dispatched implements Dispatcher.DispatchHandler {
  readonly #signal: AbortSignal;
  readonly #resolve: (answer: Received) => void;
  readonly #reject: (error: unknown) => void;
  /** Null until the request has a connection. None of it has been sent before. */
  #controller: Controller | null = null;
  #wake: (() => void) | null = null;
  readonly #unread: Uint8Array[] = [];
  /** Infinity if the reader wants the whole body. */
  #roomBytes = unreadBytesMax;
  #contentLength = NaN;
  #receivedBytes = 0;
  #isComplete = false;
  #failure: { readonly error: Error } | null = null;

  constructor(signal: AbortSignal, resolve: (answer: Received) => void, reject: (error: unknown) => void) {
    this.#signal = signal;
    this.#resolve = resolve;
    this.#reject = reject;
    if (signal.aborted) this.#onAbort();
    else signal.addEventListener("abort", this.#onAbort);
  }

  onRequestStart(controller: Controller): void {
    // The caller has been told that nothing was sent.
    if (this.#failure !== null) controller.abort(this.#failure.error);
    else this.#controller = controller;
  }

  onResponseStart(_: Controller, status: number, fields: Fields): void {
    if (status < 200) return;
    this.#contentLength = Number(fields["content-length"]);
    this.#resolve({
      status,
      header: (name) => headerIn(fields, name),
      headers: () => pairsOf(fields),
      bytes: () => this.#bytes(),
      chunks: () => this.#chunks(),
      discard: () => Promise.resolve(this.#discard()),
    });
  }

  onResponseData(controller: Controller, chunk: Uint8Array): void {
    if (chunk.byteLength > 0) this.#unread.push(chunk);
    this.#wake?.();
    this.#receivedBytes += chunk.byteLength;
    if ((this.#roomBytes -= chunk.byteLength) > 0) return;
    // Paused on the last byte, undici would not complete the response, and would fail it when the server closes the connection.
    if (this.#receivedBytes !== this.#contentLength) controller.pause();
  }

  onResponseEnd(): void {
    this.#isComplete = true;
    this.#end();
  }

  onResponseError(_: Controller | null, error: Error): void {
    this.#failure ??= { error };
    this.#reject(error);
    this.#end();
  }

  #end(): void {
    this.#signal.removeEventListener("abort", this.#onAbort);
    this.#wake?.();
  }

  readonly #onAbort = (): void => {
    if (this.#controller !== null) return this.#controller.abort(this.#signal.reason);
    // A connection may never come. `neverSent` recognizes the code.
    this.onResponseError(
      null,
      Object.assign(new Error("it was aborted before a connection was established"), { code: "NOT_SENT" }),
    );
  };

  async #bytes(): Promise<Uint8Array> {
    while (!this.#isComplete) await this.#more(Infinity);
    // A chunk is a view of a larger buffer.
    return this.#unread.length === 1 ? new Uint8Array(this.#unread[0]!) : joined(this.#unread);
  }

  async *#chunks(): AsyncGenerator<Uint8Array> {
    try {
      while (this.#unread.length > 0 || !this.#isComplete) {
        if (this.#signal.aborted) throw this.#signal.reason;
        if (this.#unread.length > 0) yield joined(this.#unread.splice(0));
        else await this.#more(unreadBytesMax);
      }
    } finally {
      this.#discard();
    }
  }

  #more(roomBytes: number): Promise<void> {
    if (this.#failure !== null) return Promise.reject(this.#failure.error);
    return new Promise((resolve) => {
      this.#wake = resolve;
      this.#roomBytes = roomBytes;
      this.#controller!.resume();
    });
  }

  #discard(): void {
    if (!this.#isComplete) this.#controller!.abort(new Error("its response was discarded"));
  }
}

function headerIn(fields: Fields, name: string): string | null {
  const value = fields[name.toLowerCase()];
  return Array.isArray(value) ? value.join(", ") : value ?? null;
}

function pairsOf(fields: Fields): [string, string][] {
  return Object.entries(fields).flatMap(([name, values = []]) =>
    [values].flat().map((value): [string, string] => [name, value])
  );
}
