/** Finds the `SharedEvent` of a recent change by its name, because each HTTP watch reads its own copy of the change. */
import type { Timers } from "../../../util/timer.ts";
import { SharedEvent } from "../../shared_event.ts";
import { chunkBytes } from "./readers.ts";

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

  constructor(clock: Timers) {
    this.#clock = clock;
  }

  /**
   * `name` and `format` must determine the item. Returns a copy of a small one, because the reader of a stream may transfer it. Streams copy
   * a large one as they send it.
   */
  get(name: string, format: string, encode: () => Uint8Array): Uint8Array {
    const event = this.#events.get(name) ?? this.#add(name);
    if (event === null) return encode();
    const item = event.encoded(format, () => this.#kept(encode()));
    return item.length > chunkBytes ? item : item.slice();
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

  #clear(): void {
    this.#events.clear();
    this.#bytes = 0;
  }
}
