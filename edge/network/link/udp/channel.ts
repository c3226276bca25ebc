/** A channel over UDP: one more stream of the connection to a peer. Both nodes use it, and it ends with the connection. */
import { DecodeError } from "../../../codec/bytes.ts";
import { type AcceptChannel, type Channel, channelLane, type ChannelListener } from "../channel.ts";
import type { Connection } from "./connection.ts";

export class UdpChannel implements Channel {
  readonly #connection: Connection;
  readonly #accept: AcceptChannel;
  readonly #flush: () => void;
  /** Null until either node uses the channel. */
  #listener: ChannelListener | null = null;
  #hasEnded = false;

  /** `flush`: makes the driver send what the connection has queued. */
  constructor(connection: Connection, accept: AcceptChannel, flush: () => void) {
    this.#connection = connection;
    this.#accept = accept;
    this.#flush = flush;
  }

  get isOpen(): boolean {
    return this.#listener !== null;
  }

  open(): Channel {
    this.#listener ??= this.#accept(this);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    if (this.#hasEnded) return false;
    this.#flush();
    return this.#connection.write(channelLane, bytes);
  }

  /** A stream cannot be reset, so this closes the whole connection. */
  close(): void {
    if (this.#hasEnded) return;
    this.end();
    this.#connection.close("the channel for requests was closed");
    this.#flush();
  }

  /** Call when the connection has been closed or replaced. */
  end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#listener?.onClose();
  }

  receive(bytes: Uint8Array): void {
    if (this.#hasEnded) return;
    this.open();
    try {
      this.#listener!.onBytes(bytes);
    } catch (error) {
      this.close();
      if (!(error instanceof DecodeError)) throw error;
    }
  }

  drained(): void {
    if (!this.#hasEnded) this.#listener?.onDrain();
  }
}
