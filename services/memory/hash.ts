/** A non-cryptographic 64-bit hash of bytes and numbers, for fingerprinting requests and comparing replica states. */
export class Hash {
  #a = 0x811c9dc5;
  #b = 0x1b873593;

  #mix(value: number): void {
    this.#a = Math.imul(this.#a ^ value, 0x01000193);
    this.#b = Math.imul(this.#b ^ value, 0x85ebca6b);
    this.#b = this.#b << 13 | this.#b >>> 19;
  }

  number(value: number): this {
    this.#mix(value >>> 0);
    this.#mix(Math.floor(value / 2 ** 32) >>> 0);
    return this;
  }

  /** The length is hashed too, so that moving the boundary between two strings changes the hash. */
  text(text: string): this {
    this.number(text.length);
    for (let i = 0; i < text.length; i++) this.#mix(text.charCodeAt(i));
    return this;
  }

  bytes(bytes: Uint8Array): this {
    this.number(bytes.byteLength);
    for (let i = 0; i < bytes.byteLength; i++) this.#mix(bytes[i]!);
    return this;
  }

  /** 53 bits of the digest. */
  integer(): number {
    return (finish(this.#a) >>> 11) * 2 ** 32 + finish(this.#b ^ this.#a);
  }

  digest(): string {
    return hex(finish(this.#a)) + hex(finish(this.#b ^ this.#a));
  }
}

function finish(value: number): number {
  value = Math.imul(value ^ value >>> 16, 0x85ebca6b);
  value = Math.imul(value ^ value >>> 13, 0xc2b2ae35);
  return (value ^ value >>> 16) >>> 0;
}

function hex(value: number): string {
  return value.toString(16).padStart(8, "0");
}
