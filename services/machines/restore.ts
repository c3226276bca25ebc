/**
 * Restores a state from the bytes of a snapshot. Chunks may be split anywhere and are reassembled into items. The old
 * state is served unchanged until `finish` replaces it with the new one.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Reader } from "../memory/bytes.ts";

export interface Restore {
  /** Throws only CarillonError `corrupt`, for invalid bytes. The whole restore has then failed. */
  add(chunk: Uint8Array): void;
}

/** Loads the items of one kind of state. `measure` and `take` may throw `corrupt`. */
export interface Loader {
  /**
   * Returns the size of the item at `at`. If too few bytes are available to determine it, returns how many are needed
   * to continue, which is more than `end - at`.
   */
  measure(bytes: Uint8Array, at: number, end: number): number;
  /** Loads one complete item, whose bytes are valid only during the call. Returns false after the last one. */
  take(bytes: Uint8Array, at: number, end: number): boolean;
  /** Loads a live item with one of `State.tags`, after all sections and in any order. `head` is after the tag. May throw `corrupt`. */
  takeMetadata?(tag: number, head: Reader, address: number, size: number): void;
  /** Called after the last item, in the order of the sections. Yields between short steps. May throw `corrupt`. */
  complete?(): Generator<void, void>;
  /** Replaces the old state with the loaded one, and notifies its watchers. */
  finish(): void;
}

/** Loads a state that is partly stored in data files. */
export interface ItemLoader extends Loader {
  /** Loads a live data file item, after the checkpoint's own items. `head`: see `State.moved`. May throw `corrupt`. */
  takeItem(head: Reader, address: number, size: number): void;
  /** Throws `corrupt` if something is missing. */
  check(): void;
  /** Present if the state has a history. */
  readonly history?: HistoryLoader;
}

/** Loads a section, and the retained items that only it needs. */
export interface RetainedLoader extends Loader {
  /** `head` includes the service number. */
  takeRetained(head: Reader, address: number): void;
}

export interface HistoryLoader extends RetainedLoader {
  /** Call after the last item. Yields between short steps. May throw `corrupt`. */
  link(): Generator<void, void>;
}

/** Twice the largest command that can be ordered, and so much more than the largest item. */
export const itemBytesMax = 4 << 20;

const smallestPart = 1 << 10;

export class Assembler implements Restore {
  readonly #loader: Loader;
  /** The start of an incomplete item. */
  #part = new Uint8Array(smallestPart);
  #held = 0;
  /** Bytes that `#part` must have before its item can be measured further, or taken. */
  #needed = 0;
  #state: "open" | "complete" | "void" = "open";

  constructor(loader: Loader) {
    this.#loader = loader;
  }

  add(chunk: Uint8Array): void {
    if (this.#state === "void") throw corrupt("an earlier part of it is damaged");
    const before = this.#state;
    this.#state = "void";
    this.#state = this.#add(chunk, before === "complete") ? "complete" : "open";
  }

  /** Throws `corrupt` unless the snapshot was complete. */
  check(): void {
    if (this.#state !== "complete") {
      throw corrupt(this.#state === "void" ? "an earlier part of it is damaged" : "its end is missing");
    }
  }

  /** Returns whether the last item has been taken. */
  #add(chunk: Uint8Array, complete: boolean): boolean {
    for (let at = 0; at < chunk.byteLength;) {
      if (complete) throw corrupt("there are bytes after its end");
      if (this.#held > 0) {
        const count = Math.min(this.#needed - this.#held, chunk.byteLength - at);
        this.#hold(chunk, at, at + count);
        at += count;
        if (this.#held < this.#needed) break;
        this.#needed = this.#measure(this.#part, 0, this.#held);
        if (this.#held < this.#needed) continue;
        complete = !this.#loader.take(this.#part, 0, this.#held);
        this.#held = 0;
      } else {
        const size = this.#measure(chunk, at, chunk.byteLength);
        if (size <= chunk.byteLength - at) {
          complete = !this.#loader.take(chunk, at, at + size);
          at += size;
        } else {
          this.#needed = size;
          this.#hold(chunk, at, chunk.byteLength);
          at = chunk.byteLength;
        }
      }
    }
    return complete;
  }

  #measure(bytes: Uint8Array, at: number, end: number): number {
    const size = this.#loader.measure(bytes, at, end);
    if (size > itemBytesMax) throw corrupt(`an item declares a size of ${size} bytes`);
    return size;
  }

  #hold(bytes: Uint8Array, from: number, to: number): void {
    if (this.#needed > this.#part.byteLength) {
      const longer = new Uint8Array(this.#needed);
      longer.set(this.#part.subarray(0, this.#held));
      this.#part = longer;
    }
    this.#part.set(bytes.subarray(from, to), this.#held);
    this.#held += to - from;
  }
}

export function corrupt(state: string): CarillonError {
  return new CarillonError("corrupt", `Cannot restore a checkpoint: ${state}`);
}
