/** Opens the HTTP/2 channel to one peer on demand, with the same handshake as a lane. */
import type { Millis } from "../../../../core/ids.ts";
import type { OutgoingStream, Runtime } from "../../../runtime.ts";
import type { AcceptChannel, Channel } from "../channel.ts";
import type { Keys } from "../noise/handshake.ts";
import { headerNames } from "../requests.ts";
import { SealedChannel } from "./channel.ts";
import type { StreamInitiator } from "./handshake.ts";

const connectMs: Millis = 3_000;

export class ChannelDialer {
  readonly #runtime: Runtime;
  readonly #initiator: StreamInitiator;
  readonly #accept: AcceptChannel;
  #channel: SealedChannel | null = null;
  #opening: Promise<Channel | null> | null = null;
  /** The stream of the latest attempt. */
  #stream: OutgoingStream | null = null;
  #isClosed = false;

  constructor(runtime: Runtime, initiator: StreamInitiator, accept: AcceptChannel) {
    this.#runtime = runtime;
    this.#initiator = initiator;
    this.#accept = accept;
  }

  get channel(): Channel | null {
    return this.#channel;
  }

  /** Null if the peer does not respond, or cannot be authenticated. Concurrent calls share one attempt. */
  open(): Promise<Channel | null> {
    if (this.#channel !== null) return Promise.resolve(this.#channel);
    return this.#opening ??= this.#open().finally(() => this.#opening = null);
  }

  /** Call when keys have changed. */
  review(): void {
    if (!this.#initiator.hasValidKeys) this.#end();
  }

  close(): void {
    this.#isClosed = true;
    this.#end();
  }

  #end(): void {
    this.#channel?.close();
    this.#stream?.close();
  }

  async #open(): Promise<Channel | null> {
    // During key rotation, only one pair of keys may work.
    for (let pairs = this.#initiator.pairs; pairs > 0; pairs--) {
      const { nonce } = await this.#attempt(null);
      if (nonce === null || (await this.#attempt(nonce)).status !== 403) break;
      this.#initiator.refused();
    }
    return this.#channel;
  }

  /** Resolves when the channel is open or the stream has ended. The status is 0 without a response. */
  #attempt(nonce: string | null): Promise<{ readonly status: number; readonly nonce: string | null }> {
    const runtime = this.#runtime;
    const result: { status: number; nonce: string | null } = { status: 0, nonce: null };
    const headers = this.#isClosed ? null : this.#initiator.headers(nonce);
    if (headers === null) return Promise.resolve(result);
    return new Promise((resolve) => {
      let keys: Keys | null = null;
      let channel: SealedChannel | null = null;
      const stream: OutgoingStream = this.#stream = runtime.openStream(this.#initiator.url, headers, {
        onAnswer: (status, header) => {
          result.status = status;
          if (status === 401) result.nonce = header(headerNames.nonce);
          if (status === 200) keys = this.#initiator.keysOf(header);
        },
        onOpen: () => {
          if (keys === null) return stream.close();
          cancelAlarm();
          const onEnd = (): void => void (this.#channel = null);
          this.#channel = channel = new SealedChannel({ runtime, keys, stream, accept: this.#accept, onEnd });
          resolve(result);
        },
        onBytes: (bytes) => channel?.receive(bytes),
        onDrain: () => channel?.drained(),
        onClose: () => {
          cancelAlarm();
          channel?.close();
          resolve(result);
        },
      });
      const cancelAlarm = runtime.clock.wakeAt(runtime.clock.now().mono + connectMs, () => stream.close());
    });
  }
}
