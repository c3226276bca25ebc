/** The serving half of a channel: runs a peer's requests, and sends each response as fast as its credit allows. */
import type { Millis } from "../../../core/ids.ts";
import { DecodeError } from "../../codec/bytes.ts";
import type { Clock, Fetch } from "../../runtime.ts";
import { withSentPath } from "../../runtime/sent_path.ts";
import {
  dataBytesMax,
  type Frame,
  frame,
  headFrame,
  initialWindow,
  kinds,
  readRequest,
  readU32,
  type RequestHead,
  type ResponseHead,
} from "./frames.ts";
import type { Outbox } from "./outbox.ts";

/** A large response is one chunk, which stays in memory until it has been sent. Above this total, stalled ones are aborted. */
export const heldBytesMax: number = 128 << 20;
const stalledMs: Millis = 2_000;

/** Serves a request for the services. It must end when the signal aborts. */
export type CallHandler = (request: Uint8Array, signal: AbortSignal) => AsyncIterable<Uint8Array>;

interface Served {
  readonly id: number;
  readonly aborter: AbortController;
  /** Referenced until the end, because Node and Deno stop following the signal of a collected request. */
  request: Request | null;
  reader: ReadableStreamDefaultReader<Uint8Array> | null;
  credit: number;
  /** The size of the chunk that is being sent. */
  heldBytes: number;
  /** Since when it has waited for credit; Infinity while it does not. */
  stalledSince: Millis;
  wake: () => void;
}

export class Responder {
  readonly #outbox: Outbox;
  readonly #clock: Clock;
  readonly #handler: () => Fetch | null;
  readonly #callHandler: () => CallHandler | null;
  readonly #served = new Map<number, Served>();
  readonly #bytesMax: number;
  #heldBytes = 0;
  #isFinished = false;

  /** The handlers are null while the node is starting. */
  constructor(
    outbox: Outbox,
    clock: Clock,
    handler: () => Fetch | null,
    callHandler: () => CallHandler | null = () => null,
    bytesMax: number = heldBytesMax,
  ) {
    this.#bytesMax = bytesMax;
    this.#callHandler = callHandler;
    this.#outbox = outbox;
    this.#clock = clock;
    this.#handler = handler;
  }

  get isBusy(): boolean {
    return this.#served.size > 0;
  }

  /** After `announceClosing`: the peer has all responses, and sends no further requests. */
  get isFinished(): boolean {
    return this.#isFinished;
  }

  announceClosing(): void {
    this.#outbox.push(frame(kinds.closing, 0));
  }

  /** Throws DecodeError. */
  receive({ kind, id, payload }: Frame): void {
    const served = this.#served.get(id);
    if (kind === kinds.finished) this.#isFinished = true;
    else if (kind === kinds.request || kind === kinds.call) {
      if (served !== undefined) throw new DecodeError(`request ${id} is still in progress`);
      if (kind === kinds.call) this.#beginCall(id, readU32(payload, 0), payload.subarray(4));
      else this.#begin(id, readRequest(payload));
    } else if (served === undefined) return;
    else if (kind === kinds.cancel) this.#cancel(served);
    else {
      served.credit += readU32(payload, 0);
      served.wake();
    }
  }

  close(): void {
    for (const served of this.#served.values()) this.#cancel(served);
  }

  #begin(id: number, { head, body }: ReturnType<typeof readRequest>): void {
    const handle = this.#handler();
    if (handle === null) return void this.#outbox.push(frame(kinds.refuse, id));
    const served = this.#add(id);
    this.#serve(served, handle, head, body).catch(() => this.#abort(served));
  }

  #beginCall(id: number, credit: number, request: Uint8Array): void {
    const handle = this.#callHandler();
    if (handle === null) return void this.#outbox.push(frame(kinds.refuse, id));
    const served = this.#add(id);
    served.credit = credit;
    this.#serveCall(served, handle(request, served.aborter.signal)).catch(() => this.#abort(served));
  }

  async #serveCall(served: Served, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    for await (const chunk of chunks) {
      await this.#send(served, chunk);
      if (!this.#isActive(served)) return;
    }
    this.#complete(served, frame(kinds.end, served.id));
  }

  #add(id: number): Served {
    const served: Served = {
      id,
      aborter: new AbortController(),
      request: null,
      reader: null,
      credit: 0,
      heldBytes: 0,
      stalledSince: Infinity,
      wake: () => {},
    };
    this.#served.set(id, served);
    return served;
  }

  async #serve(served: Served, handle: Fetch, request: RequestHead, body: Uint8Array): Promise<void> {
    const response = await handle(served.request = requestOf(request, body, served.aborter.signal));
    if (!this.#isActive(served)) return await response.body?.cancel();
    const head: ResponseHead = [response.status, Object.fromEntries(response.headers)];
    const isShort = Number(head[1]["content-length"] ?? Infinity) <= dataBytesMax;
    if (isShort || response.body === null) {
      const bytes = new Uint8Array(await response.arrayBuffer());
      return this.#complete(served, headFrame(kinds.response, served.id, head, bytes));
    }
    const reader = served.reader = response.body.getReader();
    served.credit = initialWindow(head[1]);
    this.#outbox.push(headFrame(kinds.head, served.id, head));
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      await this.#send(served, next.value);
    }
    this.#complete(served, frame(kinds.end, served.id));
  }

  async #send(served: Served, chunk: Uint8Array): Promise<void> {
    if (!this.#isActive(served)) return;
    this.#hold(served, chunk.byteLength);
    if (this.#heldBytes > this.#bytesMax) this.#abortStalled();
    for (let at = 0; at < chunk.byteLength && this.#isActive(served);) {
      if (served.credit === 0) {
        served.stalledSince = this.#clock.now().mono;
        await new Promise<void>((resolve) => served.wake = resolve);
        served.stalledSince = Infinity;
      } else if (this.#outbox.isFull) await this.#outbox.room();
      else {
        const part = chunk.subarray(at, at + Math.min(served.credit, dataBytesMax));
        this.#outbox.push(frame(kinds.data, served.id, part));
        served.credit -= part.byteLength;
        at += part.byteLength;
      }
    }
    this.#hold(served, 0);
  }

  #hold(served: Served, bytes: number): void {
    this.#heldBytes += bytes - served.heldBytes;
    served.heldBytes = bytes;
  }

  #abortStalled(): void {
    const now = this.#clock.now().mono;
    for (const served of this.#served.values()) {
      if (this.#heldBytes <= this.#bytesMax) return;
      if (served.heldBytes > dataBytesMax && now - served.stalledSince >= stalledMs) this.#abort(served);
    }
  }

  #isActive(served: Served): boolean {
    return this.#served.get(served.id) === served;
  }

  #complete(served: Served, last: Uint8Array): void {
    if (!this.#isActive(served)) return;
    this.#served.delete(served.id);
    this.#outbox.push(last);
  }

  #abort(served: Served): void {
    if (!this.#isActive(served)) return;
    this.#outbox.push(frame(kinds.abort, served.id));
    this.#cancel(served);
  }

  #cancel(served: Served): void {
    this.#served.delete(served.id);
    this.#hold(served, 0);
    served.aborter.abort();
    served.reader?.cancel().catch(() => {});
    served.wake();
  }
}

/** Every node accepts the host name `localhost`. The first node has checked the client's own `Host`. */
function requestOf([method, path, headers]: RequestHead, body: Uint8Array, signal: AbortSignal): Request {
  const content = method === "GET" || method === "HEAD" ? { headers } : {
    headers: { ...headers, "content-length": String(body.byteLength) },
    body: body as Uint8Array<ArrayBuffer>,
  };
  return withSentPath(new Request(`http://localhost${path}`, { method, signal, ...content }), path);
}
