/**
 * Spreads large reads over ticks. One confirmation releases all waiting reads, and each copies its values before any
 * response is sent, so a thousand reads of 1 MiB would need a gigabyte at once.
 */

/** Smaller reads are bounded well enough by the number of concurrent requests. */
export const gatedBytes: number = 16 << 10;

export class ReadGate {
  readonly #bytesMax: number;
  readonly #after: (ms: number, callback: () => void) => unknown;
  readonly #waiting: { readonly bytes: number; readonly resolve: () => void }[] = [];
  /** Let through in this tick. */
  #bytes = 0;

  constructor(bytesMax: number, after: (ms: number, callback: () => void) => unknown) {
    this.#bytesMax = bytesMax;
    this.#after = after;
  }

  /** Null if the read may begin now. Reads begin in the order of their calls. */
  pass(bytes: number): Promise<void> | null {
    if (bytes < gatedBytes || this.#bytesMax === Infinity) return null;
    if (this.#bytes >= this.#bytesMax) {
      return new Promise((resolve) => this.#waiting.push({ bytes, resolve }));
    }
    this.#count(bytes);
    return null;
  }

  #count(bytes: number): void {
    if (this.#bytes === 0) this.#after(0, () => this.#nextTick());
    this.#bytes += bytes;
  }

  #nextTick(): void {
    this.#bytes = 0;
    while (this.#bytes < this.#bytesMax && this.#waiting.length > 0) {
      const { bytes, resolve } = this.#waiting.shift()!;
      this.#count(bytes);
      resolve();
    }
  }
}
