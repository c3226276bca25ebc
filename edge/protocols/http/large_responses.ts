/**
 * Sends responses of a megabyte or more. What a client has not read stays in memory, so there is a limit for
 * all of them together. When it is reached, the client that has read nothing for the longest time is cut off.
 */
import { wholeBodies } from "#runtime";
import type { Timers } from "../../util/timer.ts";

/** Shorter responses fit into the buffers of the operating system, whether their client reads or not. */
export const largeBytes: number = 1 << 20;
const pieceBytes = 256 << 10;
/** A client that has read nothing for this long may be cut off when another response needs the room. */
const stalledMs = 2_000;

interface Sending {
  readonly bytes: number;
  takenAt: number;
  /** False if the memory is not freed immediately: the server ends the connection later, unless the client reads. */
  cut(): boolean;
  /** For responses whose end is not reported. */
  isOver?(): boolean;
  isCut?: boolean;
}

export const responseBytesMax: number = 128 << 20;

/** Why a response is refused. */
export function noRoomFor(bytes: number): string {
  return `the response has ${bytes} bytes, and other clients have not read their large responses yet`;
}

export class LargeResponses {
  readonly #clock: Timers;
  readonly #bytesMax: number;
  #bytes = 0;
  /** In the order in which their clients last read something. */
  readonly #sending = new Set<Sending>();

  constructor(clock: Timers, bytesMax: number = responseBytesMax) {
    this.#clock = clock;
    this.#bytesMax = bytesMax;
  }

  /** The body of the response to `request`, whether there is room for it or not. */
  send(bytes: Uint8Array, request: Request): BodyInit {
    const server = wholeBodies;
    if (server === null) return this.#inPieces(bytes);
    if (!server.isSending(request)) return this.#inOneChunk(bytes);
    this.#begin({
      bytes: bytes.byteLength,
      takenAt: this.#clock.mono(),
      isOver: () => !server.isSending(request),
      cut(): boolean {
        server.dropIfStalled(request);
        return false;
      },
    });
    return bytes as Uint8Array<ArrayBuffer>;
  }

  /** Counts a response while `read` fetches it from another node. */
  async receive<T>(bytes: number, read: Promise<T>): Promise<T> {
    const sending = this.#begin({ bytes, takenAt: Infinity, cut: () => false });
    try {
      return await read;
    } finally {
      this.#end(sending);
    }
  }

  /** Cuts off stalled clients if necessary. Those whose connections are still closing may use as much memory again. */
  hasRoom(bytes: number): boolean {
    if (this.#bytes + bytes <= this.#bytesMax) return true;
    let leaving = 0;
    for (const sending of this.#sending) {
      if (sending.isOver?.() === true) this.#end(sending);
      else if (sending.isCut) leaving += sending.bytes;
    }
    // A response that is larger than the limit is sent when it is the only one.
    const fits = (): boolean =>
      this.#bytes === 0 || this.#bytes - Math.min(leaving, this.#bytesMax) + bytes <= this.#bytesMax;
    const now = this.#clock.mono();
    for (const sending of this.#sending) {
      if (fits()) return true;
      if (sending.isCut || now - sending.takenAt < stalledMs) continue;
      sending.isCut = true;
      if (sending.cut()) this.#end(sending);
      else leaving += sending.bytes;
    }
    return fits();
  }

  #inPieces(bytes: Uint8Array): ReadableStream<Uint8Array> {
    let at = 0;
    let controller!: ReadableStreamDefaultController<Uint8Array>;
    const sending = this.#begin({
      bytes: bytes.byteLength,
      takenAt: this.#clock.mono(),
      cut: () => cutOff(controller),
    });
    return new ReadableStream<Uint8Array>({
      start(given): void {
        controller = given;
      },
      pull: () => {
        this.#sending.delete(sending);
        this.#sending.add(sending);
        sending.takenAt = this.#clock.mono();
        controller.enqueue(bytes.subarray(at, at += pieceBytes));
        if (at < bytes.byteLength) return;
        controller.close();
        this.#end(sending);
      },
      cancel: () => this.#end(sending),
    }, { highWaterMark: 0 });
  }

  /** For an embedding program or its own server: the chunk counts until it is taken. */
  #inOneChunk(bytes: Uint8Array): ReadableStream<Uint8Array> {
    let controller!: ReadableStreamDefaultController<Uint8Array>;
    const stream = new ReadableStream<Uint8Array>({ start: (given) => void (controller = given) }, {
      highWaterMark: bytes.byteLength + 1,
    });
    controller.enqueue(bytes);
    controller.close();
    this.#begin({
      bytes: bytes.byteLength,
      takenAt: this.#clock.mono(),
      isOver: () => stream.locked || (controller.desiredSize ?? 0) <= 0,
      cut: () => cutOff(controller),
    });
    return stream;
  }

  #begin(sending: Sending): Sending {
    this.#sending.add(sending);
    this.#bytes += sending.bytes;
    return sending;
  }

  #end(sending: Sending): void {
    if (this.#sending.delete(sending)) this.#bytes -= sending.bytes;
  }
}

function cutOff(controller: ReadableStreamDefaultController<Uint8Array>): true {
  controller.error(new Error("Cannot wait for this client: others need the room"));
  return true;
}
