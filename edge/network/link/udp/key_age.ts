/**
 * Decides when to update keys. The limits are far below AES-GCM's confidentiality limit (RFC 9001 section
 * 6.6), so a leaked key exposes little.
 */
import type { Millis } from "../../../../core/ids.ts";
import type { PacketProtection } from "./protection.ts";

export const packetsPerKeyMax = 2 ** 20;
export const bytesPerKeyMax = 2 ** 30;
export const keyMsMax = 120_000;

export class KeyAge {
  #packets = 0;
  #bytes = 0;
  #since: Millis;

  constructor(now: Millis) {
    this.#since = now;
  }

  /** Call before sealing a packet. True if it will be sealed with a new key. */
  renew(protection: PacketProtection, now: Millis): boolean {
    const old = this.#packets >= packetsPerKeyMax || this.#bytes >= bytesPerKeyMax ||
      now - this.#since >= keyMsMax;
    // The update is refused until the peer has confirmed the current key.
    if (!old || !protection.update()) return false;
    this.#packets = 0;
    this.#bytes = 0;
    this.#since = now;
    return true;
  }

  sealed(bytes: number): void {
    this.#packets += 1;
    this.#bytes += bytes;
  }
}
