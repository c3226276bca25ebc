/**
 * Nonces that protect the stream handshake against replay. Each is valid once, for a limited time. Issuing
 * one is stateless, because any sender may request one. Only spent nonces are stored, until they expire.
 */
import type { Millis } from "../../../../core/ids.ts";
import { toHex } from "../../../../services/memory/text.ts";
import type { Runtime } from "../../../runtime.ts";
import { randomBytes } from "../keys/node_key.ts";

export const nonceTtlMs = 10_000;
/** Maximum streams opened within a nonce's lifetime; far more than a cluster needs. */
const spentMax = 4_096;
const macHex = 32;

const text: TextEncoder = new TextEncoder();

export class Nonces {
  readonly #runtime: Runtime;
  readonly #key: Uint8Array;
  /** Expiry time by nonce, in the order in which they were spent. */
  readonly #spent = new Map<string, Millis>();

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.#key = randomBytes(32, () => runtime.entropy());
  }

  issue(): string {
    const expires = Math.ceil(this.#now() + nonceTtlMs).toString(16).padStart(14, "0");
    const random = Array.from({ length: 4 }, () => this.#runtime.entropy().toString(16).padStart(8, "0"))
      .join("");
    return this.#signed(expires + random);
  }

  /**
   * Whether this node issued the nonce, and it is neither expired nor spent. Cheap, so check it before any
   * expensive work.
   */
  isGood(nonce: string): boolean {
    if (!/^[0-9a-f]{78}$/.test(nonce)) return false;
    if (
      !this.#runtime.cryptography.sameBytes(
        text.encode(this.#signed(nonce.slice(0, -macHex))),
        text.encode(nonce),
      )
    ) return false;
    this.#forget();
    return expiry(nonce) >= this.#now() && !this.#spent.has(nonce) && this.#spent.size < spentMax;
  }

  /**
   * Marks a valid nonce as spent. Call only for an authenticated peer, so that others cannot exhaust memory.
   */
  spend(nonce: string): void {
    this.#spent.set(nonce, expiry(nonce));
  }

  #signed(body: string): string {
    return body + toHex(this.#runtime.cryptography.hmacSha256(this.#key, text.encode(body))).slice(0, macHex);
  }

  #forget(): void {
    const now = this.#now();
    for (const [nonce, expires] of this.#spent) {
      if (expires >= now) return;
      this.#spent.delete(nonce);
    }
  }

  #now(): Millis {
    return this.#runtime.clock.now().mono;
  }
}

function expiry(nonce: string): Millis {
  return parseInt(nonce.slice(0, 14), 16);
}
