/**
 * Keeps a long path busy with the requests of a bulk transfer. The window doubles each round trip, and shrinks while
 * responses take twice as long as the quickest one, because the extra time is spent in a queue that clients share.
 */
import type { Millis } from "../../../core/ids.ts";

/** Slower responses also shrink the window, so that queueing causes no timeouts. */
const slowMs = 750;

export class TransferWindow {
  /** How much may be in flight. */
  bytes: number;
  readonly #bytesMin: number;
  readonly #bytesMax: number;
  readonly #quickestMs = new Map<number, Millis>();

  constructor({ bytesMin, bytesMax }: { readonly bytesMin: number; readonly bytesMax: number }) {
    this.bytes = this.#bytesMin = bytesMin;
    this.#bytesMax = bytesMax;
  }

  get hasGrown(): boolean {
    return this.bytes > this.#bytesMin;
  }

  /** `peer` tells apart responders at different distances. */
  answered(bytes: number, tookMs: Millis, peer = 0): void {
    const quickestMs = Math.min(tookMs, this.#quickestMs.get(peer) ?? Infinity);
    this.#quickestMs.set(peer, quickestMs);
    const change = tookMs > Math.min(2 * quickestMs, slowMs) ? -bytes / 2 : bytes;
    this.bytes = Math.max(this.#bytesMin, Math.min(this.#bytesMax, this.bytes + change));
  }

  reset(): void {
    this.bytes = this.#bytesMin;
    this.#quickestMs.clear();
  }
}
