/**
 * Address validation for INITs: a cookie proves that the sender receives datagrams at its address. It is a
 * MAC of the address under a rotating local secret, so issuing one is stateless.
 */
import type { Millis } from "../../../../core/ids.ts";
import type { Cryptography } from "../../../runtime.ts";
import type { Address } from "./address.ts";
import { macBytes, showsCookie } from "./messages.ts";

/** A secret issues cookies only during the first half of its lifetime. */
export const cookieTtlMs = 120_000;
const currentMs: number = cookieTtlMs / 2;
const secretBytes = 32;

export class Cookies {
  readonly #cryptography: Cryptography;
  readonly #random: (bytes: number) => Uint8Array;
  #current: Uint8Array;
  #since: Millis;
  /** The previous secret, and when it expires. */
  #before: Uint8Array;
  #beforeUntil: Millis = Number.NEGATIVE_INFINITY;

  constructor(cryptography: Cryptography, random: (bytes: number) => Uint8Array, now: Millis) {
    this.#cryptography = cryptography;
    this.#random = random;
    this.#current = this.#before = random(secretBytes);
    this.#since = now;
  }

  issue(address: Address, now: Millis): Uint8Array {
    this.#renew(now);
    return this.#cookie(this.#current, address);
  }

  /** Whether the INIT carries an unexpired cookie that was issued to this address. */
  accepts(init: Uint8Array, address: Address, now: Millis): boolean {
    this.#renew(now);
    const shows = (secret: Uint8Array): boolean =>
      showsCookie(this.#cryptography, init, this.#cookie(secret, address));
    return shows(this.#current) || (now < this.#beforeUntil && shows(this.#before));
  }

  #renew(now: Millis): void {
    if (now < this.#since + currentMs) return;
    this.#before = this.#current;
    this.#beforeUntil = this.#since + cookieTtlMs;
    this.#current = this.#random(secretBytes);
    this.#since = now;
  }

  #cookie(secret: Uint8Array, { host, port }: Address): Uint8Array {
    return this.#cryptography.hmacSha256(secret, new TextEncoder().encode(`${host} ${port}`)).subarray(
      0,
      macBytes,
    );
  }
}
