/**
 * Receives a response from undici's `dispatch`. Its `request` would add a stream, and decode every header, which together
 * cost as much as the rest of a small request (docs/design/calls.md).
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

/** Names and values alternate. */
type RawHeaders = readonly { readonly length: number; toString(encoding: "latin1"): string }[];

export class Dispatched implements Dispatcher.DispatchHandler {
  readonly #signal: AbortSignal;
  readonly #resolve: (answer: Received) => void;
  readonly #reject: (error: unknown) => void;
  /** Null until the request has a connection. None of it has been sent before. */
  #abort: ((error: Error) => void) | null = null;
  #resume: (() => void) | null = null;
  #wake: (() => void) | null = null;
  readonly #unread: Uint8Array[] = [];
  /** Infinity if the reader wants the whole body. */
  #roomBytes = unreadBytesMax;
  #raw: RawHeaders = [];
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

  onConnect(abort: (error: Error) => void): void {
    // The caller has been told that nothing was sent.
    if (this.#failure !== null) abort(this.#failure.error);
    else this.#abort = abort;
  }

  onHeaders(status: number, raw: RawHeaders, resume: () => void): boolean {
    if (status < 200) return true;
    this.#resume = resume;
    this.#raw = raw;
    this.#resolve({
      status,
      header: (name) => headerIn(raw, name),
      headers: () => pairsOf(raw),
      bytes: () => this.#bytes(),
      chunks: () => this.#chunks(),
      discard: () => Promise.resolve(this.#discard()),
    });
    return true;
  }

  /** Returns false to pause the connection. */
  onData(chunk: Uint8Array): boolean {
    if (chunk.byteLength > 0) this.#unread.push(chunk);
    this.#wake?.();
    this.#receivedBytes += chunk.byteLength;
    if ((this.#roomBytes -= chunk.byteLength) > 0) return true;
    // Paused on the last byte, undici would not complete the response, and would fail it when the server closes the connection.
    return this.#receivedBytes === Number(headerIn(this.#raw, "content-length"));
  }

  onComplete(): void {
    this.#isComplete = true;
    this.#end();
  }

  onError(error: Error): void {
    this.#failure ??= { error };
    this.#reject(error);
    this.#end();
  }

  #end(): void {
    this.#signal.removeEventListener("abort", this.#onAbort);
    this.#wake?.();
  }

  readonly #onAbort = (): void => {
    if (this.#abort !== null) return this.#abort(this.#signal.reason);
    // A connection may never come. `neverSent` recognizes the code.
    this.onError(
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
      this.#resume!();
    });
  }

  #discard(): void {
    if (!this.#isComplete) this.#abort!(new Error("its response was discarded"));
  }
}

function headerIn(raw: RawHeaders, name: string): string | null {
  let found: string | null = null;
  for (let at = 0; at < raw.length; at += 2) {
    if (raw[at]!.length !== name.length) continue;
    if (raw[at]!.toString("latin1").toLowerCase() !== name.toLowerCase()) continue;
    const value = raw[at + 1]!.toString("latin1");
    found = found === null ? value : `${found}, ${value}`;
  }
  return found;
}

function pairsOf(raw: RawHeaders): [string, string][] {
  return Array.from(
    { length: raw.length / 2 },
    (_, at) => [raw[2 * at]!.toString("latin1"), raw[2 * at + 1]!.toString("latin1")],
  );
}
