/**
 * One end of a channel over HTTP/2: sealed records in the request body, and in the response body. An idle end sends empty
 * records, so that the other one can detect a half-open connection.
 */
import type { Millis } from "../../../../core/ids.ts";
import { DecodeError } from "../../../codec/bytes.ts";
import type { OutgoingStream, Runtime } from "../../../runtime.ts";
import type { AcceptChannel, Channel, ChannelListener } from "../channel.ts";
import type { Keys } from "../noise/handshake.ts";
import { Opener, recordBytesMax, Sealer } from "./records.ts";

const tickMs: Millis = 2_000;
const tickGraceMs: Millis = 250;
/** Counted in ticks and not in time, so that a pause of this process is not mistaken for the peer's silence. */
const silentTicksMax = 5;
const responseHighWaterBytes = 128 << 10;
const empty: Uint8Array = new Uint8Array(0);

export interface SealedChannelOptions {
  readonly runtime: Runtime;
  readonly keys: Keys;
  readonly stream: OutgoingStream;
  readonly accept: AcceptChannel;
  /** Called exactly once. */
  readonly onEnd: () => void;
}

export class SealedChannel implements Channel {
  readonly #options: SealedChannelOptions;
  readonly #sealer: Sealer;
  readonly #opener: Opener;
  readonly #listener: ChannelListener;
  #hasWritten = false;
  #silentTicks = 0;
  #isClosed = false;
  #cancelTick: () => void = () => {};

  constructor(options: SealedChannelOptions) {
    const { runtime: { cryptography }, keys } = options;
    this.#options = options;
    this.#sealer = new Sealer(cryptography, keys.send);
    this.#opener = new Opener(cryptography, keys.receive, (plain) => {
      this.#silentTicks = 0;
      if (!this.#isClosed) this.#listener.onBytes(plain);
    });
    // Bun sends the status of a response only together with the first bytes.
    this.write(empty);
    this.#tickLater();
    this.#listener = options.accept(this);
  }

  write(bytes: Uint8Array): boolean {
    if (this.#isClosed) return false;
    this.#hasWritten = true;
    for (let at = 0;;) {
      const record = this.#sealer.seal(bytes.subarray(at, at += recordBytesMax));
      const hasRoom = this.#options.stream.write(record);
      if (at >= bytes.byteLength) return hasRoom;
    }
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelTick();
    this.#options.stream.close();
    this.#options.onEnd();
    this.#listener.onClose();
  }

  /** Takes bytes from the network. Anything but the peer's next records closes the channel. */
  receive(chunk: Uint8Array): void {
    if (this.#isClosed) return;
    try {
      this.#opener.push(chunk);
    } catch (error) {
      this.close();
      if (!(error instanceof DecodeError)) throw error;
    }
  }

  drained(): void {
    if (!this.#isClosed) this.#listener.onDrain();
  }

  #tickLater(): void {
    const { clock } = this.#options.runtime;
    this.#cancelTick = clock.wakeAt(clock.now().mono + tickMs, () => {
      if (++this.#silentTicks > silentTicksMax) return this.close();
      if (!this.#hasWritten) this.write(empty);
      this.#hasWritten = false;
      this.#tickLater();
    }, tickGraceMs);
  }
}

/** The responder's end: reads the request `body`, and returns the response body. */
export function answerChannel(
  body: ReadableStream<Uint8Array>,
  options: Omit<SealedChannelOptions, "stream">,
): { readonly answer: ReadableStream<Uint8Array>; stop(): void } {
  const reader = body.getReader();
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  let isCancelled = false;
  const answer = new ReadableStream<Uint8Array>({
    start: (given) => void (controller = given),
    pull: () => channel.drained(),
    cancel(): void {
      isCancelled = true;
      channel.close();
    },
  }, new ByteLengthQueuingStrategy({ highWaterMark: responseHighWaterBytes }));
  const channel: SealedChannel = new SealedChannel({
    ...options,
    stream: {
      write(bytes): boolean {
        controller.enqueue(bytes);
        return (controller.desiredSize ?? 0) > 0;
      },
      close(): void {
        reader.cancel().catch(() => {});
        if (!isCancelled) controller.close();
      },
    },
  });
  const read = async (): Promise<void> => {
    for (let next = await reader.read(); !next.done; next = await reader.read()) channel.receive(next.value);
  };
  // A broken connection ends the channel like a closed one.
  read().catch(() => {}).finally(() => channel.close());
  return { answer, stop: () => channel.close() };
}
