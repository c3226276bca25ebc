/**
 * One incoming stream. An attacker may have intercepted handshake message 1 and sent it later, but only the
 * peer can seal a record. A stream therefore replaces an older one only after its first record.
 */
import type { Millis } from "../../../../core/ids.ts";
import { DecodeError } from "../../../codec/bytes.ts";
import type { Cryptography, Runtime } from "../../../runtime.ts";
import { FrameReader } from "../frames.ts";
import { Opener } from "./records.ts";

/** Timeout for the first record, which the sender writes as soon as the stream is open. */
export const confirmMs: Millis = 5_000;

export interface IncomingEvents {
  /** The first record has arrived, which authenticates the sender. Called at most once. */
  onConfirmed(): void;
  /** The frame's buffer is never modified again. Throwing DecodeError ends the stream. */
  onFrame(frame: Uint8Array): void;
  /** The peer sent something that cannot be decoded. */
  onMalformed(reason: string): void;
  /** Called exactly once. */
  onEnd(): void;
}

export class Incoming {
  /** The response body. Only its end is significant. */
  readonly answer: ReadableStream<Uint8Array>;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #opener: Opener;
  readonly #events: IncomingEvents;
  #isConfirmed = false;
  #ended = false;
  #endAnswer: () => void = nothing;
  #cancelAlarm: () => void;

  constructor(
    runtime: Runtime,
    options: { readonly body: ReadableStream<Uint8Array>; readonly key: Uint8Array },
    events: IncomingEvents,
  ) {
    this.#events = events;
    this.#reader = options.body.getReader();
    this.#opener = this.#newOpener(runtime.cryptography, options.key);
    this.#cancelAlarm = runtime.clock.wakeAt(runtime.clock.now().mono + confirmMs, () => this.stop());
    this.answer = this.#newAnswer();
    this.#read().catch((error: unknown) => {
      // A broken connection needs no notice; malformed data from a peer does.
      if (error instanceof DecodeError) events.onMalformed(error.message);
    }).finally(() => this.stop());
  }

  stop(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#cancelAlarm();
    this.#reader.cancel().catch(nothing);
    this.#endAnswer();
    this.#events.onEnd();
  }

  #newOpener(cryptography: Cryptography, key: Uint8Array): Opener {
    const frames = new FrameReader((frame) => this.#events.onFrame(frame));
    return new Opener(cryptography, key, (plain) => {
      if (!this.#isConfirmed) {
        this.#isConfirmed = true;
        this.#cancelAlarm();
        this.#events.onConfirmed();
      }
      frames.push(plain);
    });
  }

  #newAnswer(): ReadableStream<Uint8Array> {
    return new ReadableStream<Uint8Array>({
      start: (controller) => {
        // Bun sends the status only together with the first bytes.
        controller.enqueue(new Uint8Array(1));
        this.#endAnswer = () => controller.close();
      },
      cancel: () => {
        this.#endAnswer = nothing;
        this.stop();
      },
    });
  }

  async #read(): Promise<void> {
    for (;;) {
      const { done, value } = await this.#reader.read();
      if (done || this.#ended) return;
      this.#opener.push(value);
    }
  }
}

function nothing(): void {}
