/** Finds the encoding of a large item by its name, for streams that read it at different times or with different filters. */
import type { Readers } from "../../../access/readers.ts";
import type { Timers } from "../../../util/timer.ts";

/** The streams that keep up get an item within this time. */
const keptMs = 250;
const keptBytesMax = 8 << 20;

export class SharedItems {
  readonly #clock: Timers;
  readonly #readers: Readers;
  readonly #large = new Map<string, Uint8Array>();
  /** Added to those since they were last pruned. */
  #largeBytes = 0;
  #isPruneDue = false;

  constructor(clock: Timers, readers: Readers) {
    this.#clock = clock;
    this.#readers = readers;
  }

  /**
   * For a value of more than `wholeBytesMax`. `name` and `format` must determine the item. It is kept while a stream holds
   * it, so that clients that stall at one item take the room of one.
   */
  get(name: string, format: string, encode: () => Uint8Array): Uint8Array {
    const key = `${format} ${name}`;
    let item = this.#large.get(key);
    if (item !== undefined) return item;
    if (this.#largeBytes > keptBytesMax) this.#prune();
    this.#large.set(key, item = encode());
    this.#largeBytes += item.length;
    this.#pruneLater();
    return item;
  }

  #prune(): void {
    for (const [key, item] of this.#large) if (!this.#readers.isHeld(item)) this.#large.delete(key);
    this.#largeBytes = 0;
  }

  #pruneLater(): void {
    if (this.#isPruneDue || this.#large.size === 0) return;
    this.#isPruneDue = true;
    this.#clock.after(keptMs, () => {
      this.#isPruneDue = false;
      this.#prune();
      this.#pruneLater();
    });
  }
}
