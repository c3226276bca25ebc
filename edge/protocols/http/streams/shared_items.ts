/** Finds the encoding of a recent item by its name, because each HTTP stream reads its own copy of the item. */
import type { Readers } from "../../../access/readers.ts";
import type { Timers } from "../../../util/timer.ts";
import { SharedEvent } from "../../shared_event.ts";
import { wholeBytesMax } from "./streams.ts";

/** The streams that keep up get an item within this time. */
const keptMs = 250;
const keptBytesMax = 8 << 20;
/** What an item costs in memory, besides its bytes and its name. */
const itemBytes = 256;

export class SharedItems {
  /** The number of streams that use this. */
  users = 0;
  readonly #clock: Timers;
  readonly #events = new Map<string, SharedEvent>();
  #bytes = 0;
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
   * Like `get`, for a value of more than `wholeBytesMax`. It is also kept while a stream holds it, so that clients that stall
   * at one item take the room of one.
   */
  large(name: string, format: string, encode: () => Uint8Array): Uint8Array {
    const key = `${format} ${name}`;
    let item = this.#large.get(key);
    if (item !== undefined) return item;
    if (this.#largeBytes > keptBytesMax) this.#prune();
    this.#large.set(key, item = encode());
    this.#largeBytes += item.length;
    this.#pruneLater();
    return item;
  }

  /**
   * `name` and `format` must determine the item. Returns a copy of a small one, because the reader of a stream may transfer it. Streams copy
   * a large one as they send it.
   */
  get(name: string, format: string, encode: () => Uint8Array): Uint8Array {
    const event = this.#events.get(name) ?? this.#add(name);
    if (event === null) return encode();
    const item = event.encoded(format, () => this.#kept(encode()));
    return item.length > wholeBytesMax ? item : item.slice();
  }

  /** Null if too much is kept already. An event that is kept may still get its other formats. */
  #add(name: string): SharedEvent | null {
    if (this.#bytes > keptBytesMax) return null;
    if (this.#bytes === 0) this.#clock.after(keptMs, () => this.#clear());
    this.#bytes += name.length;
    const event = new SharedEvent();
    this.#events.set(name, event);
    return event;
  }

  /** Copied, because the item may be part of a larger buffer. */
  #kept(item: Uint8Array): Uint8Array {
    this.#bytes += item.length + itemBytes;
    return new Uint8Array(item);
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

  #clear(): void {
    this.#events.clear();
    this.#bytes = 0;
  }
}
