/** Simulated latency for experiments on one machine: every item arrives after the same delay, in order. */
import type { Millis } from "../../../core/ids.ts";
import { DecodeError } from "../../codec/bytes.ts";
import type { Clock } from "../../runtime.ts";
import type { AcceptChannel } from "./channel.ts";

export class DelayLine<Item> {
  readonly #clock: Clock;
  readonly #delayMs: Millis;
  readonly #arrive: (items: readonly Item[]) => void;
  #inFlight: { readonly due: Millis; readonly item: Item }[] = [];
  #cancel: () => void = () => {};

  constructor(clock: Clock, delayMs: Millis, arrive: (items: readonly Item[]) => void) {
    this.#clock = clock;
    this.#delayMs = delayMs;
    this.#arrive = arrive;
  }

  push(item: Item): void {
    this.#inFlight.push({ due: this.#clock.now().mono + this.#delayMs, item });
    if (this.#inFlight.length === 1) this.#await();
  }

  /** Drops the items in flight and returns their number. */
  clear(): number {
    const forgotten = this.#inFlight.length;
    this.#cancel();
    this.#inFlight = [];
    return forgotten;
  }

  #await(): void {
    this.#cancel = this.#clock.wakeAt(this.#inFlight[0]!.due, () => {
      const now = this.#clock.now().mono;
      const later = this.#inFlight.findIndex(({ due }) => due > now);
      const arrived = this.#inFlight.splice(0, later < 0 ? this.#inFlight.length : later);
      if (this.#inFlight.length > 0) this.#await();
      this.#arrive(arrived.map(({ item }) => item));
    });
  }
}

/** Delays the bytes that a channel receives. Those that are still in flight when it closes are lost. */
export function delayedChannels(accept: AcceptChannel, clock: Clock, delayMs: Millis): AcceptChannel {
  if (delayMs === 0) return accept;
  return (channel) => {
    const listener = accept(channel);
    let isClosed = false;
    const line = new DelayLine<Uint8Array>(clock, delayMs, (chunks) => {
      try {
        for (const chunk of chunks) if (!isClosed) listener.onBytes(chunk);
      } catch (error) {
        channel.close();
        if (!(error instanceof DecodeError)) throw error;
      }
    });
    return {
      onBytes: (bytes) => line.push(bytes),
      onDrain: () => listener.onDrain(),
      onClose(): void {
        isClosed = true;
        line.clear();
        listener.onClose();
      },
    };
  };
}
