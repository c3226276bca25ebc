/**
 * The part of the middlebox that carries datagrams: those of one node to one other, and the responses. A datagram
 * is lost if the path is cut or blocked, if it is too long, or if the queue is full. With jitter, datagrams
 * overtake each other.
 */
import { createSocket, type Socket } from "node:dgram";
import type { Path } from "./middlebox.ts";
import { elapse } from "./until.ts";

/** At most this much waits for a narrow path. Further datagrams are lost. */
const queueBytesMax = 256 << 10;
const host = "127.0.0.1";
const bufferBytes = 4 << 20;

export class DatagramMiddlebox {
  readonly #near = newSocket();
  readonly #far = newSocket();
  /** The source port of the node that initiates the exchange. */
  #nearPort = 0;
  #closed = false;

  private constructor() {}

  /** Forwards datagrams that arrive at `port` to `target`, and the responses back. */
  static async open(port: number, target: number, there: Path, back: Path): Promise<DatagramMiddlebox> {
    const middlebox = new DatagramMiddlebox();
    await Promise.all([bind(middlebox.#near, port), bind(middlebox.#far, 0)]);
    const outwards = new Way(there, (bytes) => middlebox.#send(middlebox.#far, bytes, target));
    const homewards = new Way(back, (bytes) => middlebox.#send(middlebox.#near, bytes, middlebox.#nearPort));
    middlebox.#near.on("message", (bytes, from) => {
      middlebox.#nearPort = from.port;
      outwards.carry(bytes);
    });
    middlebox.#far.on("message", (bytes) => {
      if (middlebox.#nearPort !== 0) homewards.carry(bytes);
    });
    return middlebox;
  }

  close(): void {
    this.#closed = true;
    this.#near.close();
    this.#far.close();
  }

  #send(from: Socket, bytes: Uint8Array, port: number): void {
    if (!this.#closed) from.send(bytes, port, host, ignore);
  }
}

class Way {
  readonly #path: Path;
  readonly #arrive: (bytes: Uint8Array) => void;
  /** Until when the path is busy with the datagrams that it has already been given. */
  #busyUntil = 0;

  constructor(path: Path, arrive: (bytes: Uint8Array) => void) {
    this.#path = path;
    this.#arrive = arrive;
  }

  carry(bytes: Uint8Array): void {
    this.#path.record?.(bytes, "udp");
    const { delayMs, jitterMs, bytesPerSecond, lossRatio, datagramBytesMax } = this.#path;
    if (bytes.byteLength > datagramBytesMax || Math.random() < lossRatio) return;
    const now = performance.now();
    const waitsMs = Math.max(0, this.#busyUntil - now);
    if (waitsMs > 0 && waitsMs / 1_000 * bytesPerSecond > queueBytesMax) return;
    this.#busyUntil = now + waitsMs + bytes.byteLength / bytesPerSecond * 1_000;
    const tookMs = this.#busyUntil - now + delayMs + jitterMs * Math.random();
    if (tookMs < 1) this.#pass(bytes);
    else void elapse(tookMs, "network delay").then(() => this.#pass(bytes));
  }

  #pass(bytes: Uint8Array): void {
    if (!this.#path.cut && !this.#path.blocked) this.#arrive(bytes);
  }
}

function newSocket(): Socket {
  return createSocket({ type: "udp4", recvBufferSize: bufferBytes, sendBufferSize: bufferBytes });
}

async function bind(socket: Socket, port: number): Promise<void> {
  await new Promise<void>((resolve, reject) => socket.once("error", reject).bind(port, host, resolve));
  socket.removeAllListeners("error").on("error", ignore);
}

function ignore(): void {}
