/** The calling half of a channel: sends requests, and turns frames into responses. */
import { DecodeError } from "../../codec/bytes.ts";
import { notSent } from "../../requests/failure.ts";
import type { Outgoing } from "../../requests/send.ts";
import {
  callFrame,
  creditFrame,
  type Frame,
  frame,
  headFrame,
  initialWindow,
  kinds,
  readResponse,
  type ResponseHead,
} from "./frames.ts";
import { type Growth, IncomingBody } from "./incoming_body.ts";
import type { Outbox, Queued } from "./outbox.ts";

export const growthBytesMax: number = 32 << 20;

export function abortedBeforeSending({ reason }: AbortSignal): Error {
  return notSent(reason instanceof Error ? reason.message : "the request was cancelled");
}

interface Call {
  readonly id: number;
  readonly queued: Queued;
  readonly signal: AbortSignal;
  readonly onAbort: () => void;
  readonly resolve: (response: Response) => void;
  readonly reject: (error: unknown) => void;
  /** Null until the head of a streamed response has arrived. */
  body: IncomingBody | null;
}

export class Caller {
  readonly #outbox: Outbox;
  readonly #calls = new Map<number, Call>();
  readonly #growth: Growth;
  #lastId = 0;
  /** Why no further requests are sent; null while they are. */
  #refusal: string | null = null;
  #owesFinished = false;

  constructor(outbox: Outbox, growthBytes: number = growthBytesMax) {
    this.#growth = { spareBytes: growthBytes };
    this.#outbox = outbox;
  }

  /** Rejects with `notSent` unless the request may have reached the peer. A truncated body ends with an error. */
  send(path: string, { method, headers, body, signal }: Outgoing): Promise<Response> {
    if (this.#refusal !== null) return Promise.reject(notSent(this.#refusal));
    if (signal.aborted) return Promise.reject(abortedBeforeSending(signal));
    return new Promise((resolve, reject) => {
      const id = this.#nextId();
      const queued = this.#outbox.push(headFrame(kinds.request, id, [method, path, headers], body));
      const onAbort = (): void => this.#cancel(call);
      const call: Call = { id, queued, signal, onAbort, resolve, reject, body: null };
      this.#calls.set(id, call);
      signal.addEventListener("abort", onAbort);
    });
  }

  get isBusy(): boolean {
    return this.#calls.size > 0;
  }

  /** Sends a request to the peer's services. Throws `notSent`, and reading fails with it, as `send` rejects. */
  call(request: Uint8Array, window: number, signal: AbortSignal): IncomingBody {
    if (this.#refusal !== null) throw notSent(this.#refusal);
    if (signal.aborted) throw abortedBeforeSending(signal);
    const id = this.#nextId();
    const queued = this.#outbox.push(callFrame(id, window, request));
    const onAbort = (): void => this.#cancel(call);
    const call: Call = { id, queued, signal, onAbort, resolve: () => {}, reject: () => {}, body: null };
    this.#calls.set(id, call);
    signal.addEventListener("abort", onAbort);
    return call.body = this.#bodyOf(call, window);
  }

  /** Throws DecodeError. */
  receive({ kind, id, payload }: Frame): void {
    if (kind === kinds.closing) return this.#onClosing();
    const call = this.#calls.get(id);
    // Frames of a cancelled request may still be in flight.
    if (call === undefined) return;
    const { body } = call;
    if (kind === kinds.abort) this.#fail(call, new Error("it has aborted its response"));
    else if (body !== null && kind === kinds.data) body.push(payload);
    else if (body !== null && kind === kinds.end) {
      this.#remove(call);
      body.end("complete");
    } else if (body === null && kind === kinds.response) {
      const { head, body } = readResponse(payload);
      call.resolve(responseOf(body.byteLength === 0 ? null : body as Uint8Array<ArrayBuffer>, head));
      this.#remove(call);
    } else if (body === null && kind === kinds.head) this.#onHead(call, readResponse(payload).head);
    else if (kind === kinds.refuse) this.#fail(call, notSent("it is still starting"));
    else throw new DecodeError(`a frame of kind ${kind} is unexpected`);
  }

  close(): void {
    const reason = this.#refusal = "the link to it broke";
    for (const call of this.#calls.values()) {
      this.#fail(call, this.#outbox.withdraw(call.queued) ? notSent(reason) : new Error(reason));
    }
  }

  #onHead(call: Call, head: ResponseHead): void {
    const body = this.#bodyOf(call, initialWindow(head[1]));
    call.resolve(responseOf(body.toStream(), head));
    call.body = body;
  }

  #bodyOf(call: Call, window: number): IncomingBody {
    return new IncomingBody(window, this.#growth, {
      onCredit: (bytes) => void this.#outbox.push(creditFrame(call.id, bytes)),
      onCancel: () => this.#cancel(call),
    });
  }

  #onClosing(): void {
    this.#refusal = "it is stopping";
    this.#owesFinished = true;
    this.#reportIfFinished();
  }

  #cancel(call: Call): void {
    if (this.#calls.get(call.id) !== call) return;
    if (this.#outbox.withdraw(call.queued)) return this.#fail(call, abortedBeforeSending(call.signal));
    this.#outbox.push(frame(kinds.cancel, call.id));
    const { reason } = call.signal;
    this.#fail(call, reason instanceof Error ? reason : new Error("the request was cancelled"));
  }

  #fail(call: Call, error: Error): void {
    this.#remove(call);
    if (call.body === null) call.reject(error);
    else call.body.end(error);
  }

  #remove({ id, signal, onAbort }: Call): void {
    this.#calls.delete(id);
    signal.removeEventListener("abort", onAbort);
    this.#reportIfFinished();
  }

  /** Tells a stopping peer that all of its responses have arrived. */
  #reportIfFinished(): void {
    if (!this.#owesFinished || this.#calls.size > 0) return;
    this.#owesFinished = false;
    this.#outbox.push(frame(kinds.finished, 0));
  }

  /** Ids wrap around, and a stream may outlive a whole cycle. */
  #nextId(): number {
    do this.#lastId = this.#lastId + 1 >>> 0; while (this.#calls.has(this.#lastId));
    return this.#lastId;
  }
}

function responseOf(body: BodyInit | null, [status, headers]: ResponseHead): Response {
  try {
    return new Response(body, { status, headers });
  } catch {
    throw new DecodeError("a response has an invalid status or header");
  }
}
