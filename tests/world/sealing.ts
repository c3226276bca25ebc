/**
 * A fast stand-in for cryptography, for seeds that do not test it. It hides nothing, but a message that was modified,
 * truncated, sealed under another key or sent out of order does not open, and two nodes agree on a secret that a third
 * does not know. All lengths are the real ones, so that runs are identical event by event.
 */
import { crc32 } from "node:zlib";
import type { Aead, Cryptography } from "../../edge/runtime.ts";
import { cryptography } from "../../edge/runtime/cryptography.ts";

const tagBytes = 16;
const blockBytes = 16;
const keyBytes = 32;
const hashBytes = 32;
/** Diffie-Hellman exchange modulo a small prime, so that products are exact. */
const prime = 67_108_859;
const generator = 2;

export const cheapCryptography: Cryptography = { ...cryptography, publicKey, agree, hmacSha256, aead, block };

function publicKey(privateKey: Uint8Array): Uint8Array {
  return spread(power(generator, exponentOf(privateKey)), keyBytes);
}

function agree(privateKey: Uint8Array, publicKey: Uint8Array): Uint8Array {
  const theirs = new DataView(publicKey.buffer, publicKey.byteOffset).getUint32(0, true);
  return spread(power(theirs % prime, exponentOf(privateKey)), keyBytes);
}

function exponentOf(privateKey: Uint8Array): number {
  return crc32(privateKey) % (prime - 1);
}

function power(base: number, exponent: number): number {
  let product = 1;
  for (
    let square = base, left = exponent;
    left > 0;
    left = Math.floor(left / 2), square = square * square % prime
  ) {
    if (left % 2 === 1) product = product * square % prime;
  }
  return product;
}

function hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array {
  return spread(crc32(data, crc32(key)), hashBytes);
}

/** The bytes of the number, repeated with some of their bits changed. */
function spread(number: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  for (let index = 0; index < length; index++) {
    bytes[index] = (number >>> 8 * (index % 4)) ^ Math.imul(index >> 2, 0x35);
  }
  return bytes;
}

function aead(key: Uint8Array): Aead {
  const seed = crc32(key);
  return {
    seal(nonce, header, plain, room = 0) {
      const sealed = new Uint8Array(room + plain.byteLength + tagBytes);
      sealed.set(plain, room);
      writeTag(sealed, room + plain.byteLength, tagOf(seed, nonce, header, plain));
      return sealed;
    },
    open(nonce, header, sealed, room = 0) {
      const length = sealed.byteLength - tagBytes;
      if (length < room) return null;
      const plain = sealed.slice(room, length);
      const tag = tagOf(seed, nonce, header, plain);
      for (let index = 0; index < tagBytes; index++) {
        if (sealed[length + index] !== tagByte(tag, index)) return null;
      }
      return plain;
    },
  };
}

function tagOf(seed: number, nonce: Uint8Array, header: Uint8Array, plain: Uint8Array): number {
  const sum = fold(fold(seed, nonce, 0, nonce.byteLength), header, 0, header.byteLength);
  // For some empty arrays, Node returns 0 instead of the seed.
  return plain.byteLength === 0 ? sum : crc32(plain, sum);
}

/** FNV-1a. For a few bytes, it costs less than a view and a native call. */
function fold(sum: number, bytes: Uint8Array, from: number, to: number): number {
  for (let at = from; at < to; at++) sum = Math.imul(sum ^ bytes[at]!, 0x01000193);
  return sum >>> 0;
}

/** Every byte of the tag depends on all of the input. */
function writeTag(bytes: Uint8Array, at: number, tag: number): void {
  for (let index = 0; index < tagBytes; index++) bytes[at + index] = tagByte(tag, index);
}

function tagByte(tag: number, index: number): number {
  return (tag >>> 8 * (index & 3) ^ index * 0x35) & 0xff;
}

/** Maps one block to another, so that headers look as different from each other as on a real wire. */
function block(key: Uint8Array): (bytes: Uint8Array, at: number) => Uint8Array {
  const seed = crc32(key);
  return (bytes, at) => {
    const out = new Uint8Array(blockBytes);
    writeTag(out, 0, fold(seed, bytes, at, at + blockBytes));
    return out;
  };
}
