/**
 * A peer that has the keys and breaks the rules: it opens the packets it gets, and sends whatever it likes.
 */
import type { Millis } from "../../core/ids.ts";
import { type FrameSink, FrameWriter, readFrames } from "../../edge/network/link/udp/frames.ts";
import type { Packets } from "../../edge/network/link/udp/packet.ts";
import type { Datagram } from "../../edge/runtime.ts";
import type { Address, Party } from "./net.ts";

export class Attacker implements Party {
  readonly wakeAt = Infinity;
  /** Largest packet number it has opened. */
  largest = -1;
  /** The peer's reason for closing the connection. */
  closed: string | null = null;
  /** Called for each decrypted packet. Anything written during this call is sent immediately. */
  onPacket: (packetNumber: number) => void = () => {};
  readonly #protection: Packets;
  readonly #to: Address;
  readonly #writer = new FrameWriter(1_200);
  #next = 0;
  readonly #queue: Datagram[] = [];

  constructor(protection: Packets, to: Address) {
    this.#protection = protection;
    this.#to = to;
  }

  /** Sends a packet with the frames that `write` writes. */
  say(write: (writer: FrameWriter) => void): void {
    this.#queue.push({ ...this.#to, bytes: this.seal(write) });
  }

  seal(write: (writer: FrameWriter) => void): Uint8Array {
    this.#writer.begin(1_170);
    write(this.#writer);
    return this.#protection.seal(this.#next++, this.#writer.view());
  }

  receive(bytes: Uint8Array, _from: Address, _now: Millis): void {
    const opened = this.#protection.open(bytes);
    if (opened === null) return;
    this.largest = Math.max(this.largest, opened.packetNumber);
    readFrames(opened.payload, { ...deaf, onClose: (reason) => void (this.closed = reason) });
    if (this.closed === null) this.onPacket(opened.packetNumber);
  }

  take(): Datagram | null {
    return this.#queue.shift() ?? null;
  }

  wake(): void {}
}

/** Takes every frame and ignores it. */
export const deaf: FrameSink = {
  onPing: () => {},
  onAck: () => {},
  onDatagram: () => {},
  onStream: () => {},
  onStreamWindow: () => {},
  onParity: () => {},
  onConnectionWindow: () => {},
  onChallenge: () => {},
  onResponse: () => {},
  onClose: () => {},
};
