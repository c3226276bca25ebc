/** Responses to invalid tokens. Anyone can cause them at any rate, so they must not use up the node (docs/design/security.md). */
import type { CarillonError } from "../../../core/errors.ts";
import { Bucket } from "../../network/link/bucket.ts";
import type { Timers } from "../../util/timer.ts";

/** Further refusals wait in a queue, which is drained at the same rate. */
export const promptRefusalsPerSecond = 1_000;
/** The estimated memory of the requests in that queue. Beyond it, refusals are sent immediately again. */
export const delayedBytesMax: number = 64 << 20;
/** What a request takes besides its URL, headers and body. */
const overheadBytes = 2_048;
/** A runtime may buffer the body of a request that waits. */
const delayedBodyBytesMax = 4_096;
const releaseMs = 20;
/** How far the position in a reused response may lag. */
const reuseMs = 10;

interface Delayed {
  readonly bytes: number;
  readonly signal: AbortSignal;
  readonly release: () => void;
}

interface Prepared {
  readonly body: string;
  readonly head: ResponseInit;
}

export class TokenRefusals {
  readonly #prompt = new Bucket({ perSecond: promptRefusalsPerSecond, burst: promptRefusalsPerSecond });
  readonly #clock: Timers;
  readonly #isDraining: () => boolean;
  readonly #bytesMax: number;
  readonly #queue: Delayed[] = [];
  #queuedBytes = 0;
  /** By message. */
  readonly #prepared = new Map<string, Prepared>();
  #preparedUntil = -Infinity;

  constructor(clock: Timers, isDraining: () => boolean, bytesMax: number = delayedBytesMax) {
    this.#clock = clock;
    this.#bytesMax = bytesMax;
    this.#isDraining = isDraining;
  }

  /**
   * Returns what a refusal waits for; null to send it now. Runtimes serve requests in the order of their arrival, so a
   * flood would otherwise get CPU time in proportion to its open requests. The queue makes those wait instead.
   */
  delay(request: Request, now: number): Promise<void> | null {
    if (this.#prompt.take(now) || this.#queuedBytes >= this.#bytesMax || this.#isDraining()) return null;
    const { method, url, headers, signal } = request;
    const length = Number(headers.get("content-length") ?? (method === "GET" || method === "HEAD" ? 0 : NaN));
    if (!(length >= 0 && length <= delayedBodyBytesMax) || headers.has("transfer-encoding")) return null;
    let bytes = overheadBytes + url.length + length;
    headers.forEach((value, name) => bytes += name.length + value.length);
    this.#queuedBytes += bytes;
    if (this.#queue.length === 0) this.#clock.after(releaseMs, () => this.#release());
    return new Promise((release) => this.#queue.push({ bytes, signal, release }));
  }

  /**
   * Reuses the parts of an equal response, because building them costs more than checking a token. Otherwise calls
   * `build`, which returns the response and its body.
   */
  response(error: CarillonError, now: number, build: () => readonly [Response, string]): Response {
    if (now > this.#preparedUntil) {
      this.#prepared.clear();
      this.#preparedUntil = now + reuseMs;
    }
    const prepared = this.#prepared.get(error.message);
    if (prepared !== undefined) return new Response(prepared.body, prepared.head);
    const [response, body] = build();
    const head = { status: response.status, headers: new Headers(response.headers) };
    this.#prepared.set(error.message, { body, head });
    return response;
  }

  #release(): void {
    let allowance = this.#isDraining() ? Infinity : promptRefusalsPerSecond * releaseMs / 1_000;
    let count = 0;
    for (const { bytes, signal, release } of this.#queue) {
      // Abandoned requests do not count, so the queue empties as soon as a flood has disconnected.
      if (!signal.aborted && allowance-- <= 0) break;
      this.#queuedBytes -= bytes;
      release();
      count++;
    }
    this.#queue.splice(0, count);
    if (this.#queue.length > 0) this.#clock.after(releaseMs, () => this.#release());
  }
}
