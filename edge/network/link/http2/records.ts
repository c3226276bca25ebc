/**
 * The encrypted records of a stream: a u32 length, then frames or part of one, sealed with the session key.
 * Both ends rekey after the same record, well within the AEAD's usage limit.
 */
import { DecodeError } from "../../../codec/bytes.ts";
import type { Cryptography } from "../../../runtime.ts";
import { FrameReader } from "../frames.ts";
import { Cipher, tagBytes } from "../noise/cipher.ts";

/**
 * Maximum plaintext in a record: a full entry and its headers. This also bounds the unauthenticated data that
 * a receiver buffers.
 */
export const recordBytesMax: number = (64 << 10) + 1_024;
/** One key seals at most slightly more than 1 GiB. */
export const recordsPerKey: number = 1 << 14;
const headerBytes = 4;
const nothing: Uint8Array = new Uint8Array(0);

export class Sealer {
  readonly #cipher: Cipher;

  constructor(cryptography: Cryptography, key: Uint8Array) {
    this.#cipher = new Cipher(cryptography, key);
  }

  /** Seals at most `recordBytesMax` bytes. The returned record is never modified again. */
  seal(plain: Uint8Array): Uint8Array {
    const record = this.#cipher.seal(nothing, plain, headerBytes);
    const length = record.byteLength - headerBytes;
    for (let index = 0; index < headerBytes; index++) record[index] = length >>> 8 * index;
    if (this.#cipher.counter % recordsPerKey === 0) this.#cipher.rekey();
    return record;
  }
}

export class Opener {
  readonly #cipher: Cipher;
  readonly #reader: FrameReader;

  /** `onPlain` receives the plaintext of each record, in a separate buffer. */
  constructor(cryptography: Cryptography, key: Uint8Array, onPlain: (plain: Uint8Array) => void) {
    this.#cipher = new Cipher(cryptography, key);
    this.#reader = new FrameReader((record) => {
      const plain = this.#cipher.open(nothing, record);
      if (plain === null) {
        throw new DecodeError("a record failed authentication or is out of order");
      }
      if (this.#cipher.counter % recordsPerKey === 0) this.#cipher.rekey();
      onPlain(plain);
    }, recordBytesMax + tagBytes);
  }

  /**
   * The caller must not modify the chunk afterwards. Throws DecodeError for anything but the next records,
   * and whatever `onPlain` throws.
   */
  push(chunk: Uint8Array): void {
    this.#reader.push(chunk);
  }
}
