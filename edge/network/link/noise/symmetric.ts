/** Noise's SymmetricState: the hash of the transcript, and a key derived from all shared secrets so far. */
import { assert } from "../../../../core/assert.ts";
import type { Cryptography } from "../../../runtime.ts";
import { joined } from "../../../util/text.ts";
import { Cipher } from "./cipher.ts";

const hashBytes = 32;

export class Symmetric {
  readonly #cryptography: Cryptography;
  #hash: Uint8Array;
  #chainingKey: Uint8Array;
  /** Null until the first secret is shared; nothing is sealed before. */
  #cipher: Cipher | null = null;

  constructor(cryptography: Cryptography, protocol: string) {
    const name = new TextEncoder().encode(protocol);
    this.#cryptography = cryptography;
    if (name.byteLength > hashBytes) this.#hash = cryptography.sha256(name);
    else {
      this.#hash = new Uint8Array(hashBytes);
      this.#hash.set(name);
    }
    this.#chainingKey = this.#hash;
  }

  get hash(): Uint8Array {
    return this.#hash;
  }

  mixHash(data: Uint8Array): void {
    this.#hash = this.#cryptography.sha256(joined([this.#hash, data]));
  }

  mixKey(secret: Uint8Array): void {
    const [chainingKey, key] = this.#derive(secret);
    this.#chainingKey = chainingKey;
    this.#cipher = new Cipher(this.#cryptography, key);
  }

  sealAndHash(plain: Uint8Array): Uint8Array {
    const ciphertext = this.#keyed().seal(this.#hash, plain);
    this.mixHash(ciphertext);
    return ciphertext;
  }

  /** Null unless the other side sealed this at this point of the handshake. */
  openAndHash(ciphertext: Uint8Array): Uint8Array | null {
    const plain = this.#keyed().open(this.#hash, ciphertext);
    if (plain !== null) this.mixHash(ciphertext);
    return plain;
  }

  /** The keys for use after the handshake: first the initiator's for sending, then the responder's. */
  split(): readonly [Uint8Array, Uint8Array] {
    return this.#derive(new Uint8Array(0));
  }

  #keyed(): Cipher {
    assert(this.#cipher !== null, "Cannot seal or open: no secret is shared yet");
    return this.#cipher;
  }

  /** HKDF with two outputs. */
  #derive(secret: Uint8Array): readonly [Uint8Array, Uint8Array] {
    const { hmacSha256 } = this.#cryptography;
    const extracted = hmacSha256(this.#chainingKey, secret);
    const first = hmacSha256(extracted, Uint8Array.of(1));
    return [first, hmacSha256(extracted, joined([first, Uint8Array.of(2)]))];
  }
}
