/** The items that a node's streams have just encoded. A change that many clients watch is then encoded once. */
import type { Timers } from "../../../util/timer.ts";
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
  readonly #items = new Map<string, Uint8Array>();
  #bytes = 0;

  constructor(clock: Timers) {
    this.#clock = clock;
  }

  /**
   * `name` must determine the item. Returns a copy of a small one, because the reader of a stream may transfer it. Streams copy
   * a large one as they send it.
   */
  get(name: string, encode: () => Uint8Array): Uint8Array {
    const known = this.#items.get(name);
    if (known !== undefined) return known.length > chunkBytes ? known : known.slice();
    const item = encode();
    if (this.#bytes > keptBytesMax) return item;
    if (this.#bytes === 0) this.#clock.after(keptMs, () => this.#clear());
    this.#bytes += item.length + name.length + itemBytes;
    this.#items.set(name, new Uint8Array(item));
    return item;
  }

  #clear(): void {
    this.#items.clear();
    this.#bytes = 0;
  }
}
