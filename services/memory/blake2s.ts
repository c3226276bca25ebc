/** BLAKE2s-256 (RFC 7693), for short names whose digests must not collide. The machines cannot use the runtime's cryptography. */

const initial = Int32Array.of(
  0x6a09e667,
  0xbb67ae85,
  0x3c6ef372,
  0xa54ff53a,
  0x510e527f,
  0x9b05688c,
  0x1f83d9ab,
  0x5be0cd19,
);
/** The order of the block's words in each round. */
const schedule = Uint8Array.from(
  "0123456789abcdefea489fd61c02b753b8c052fdae3671947931dcbe265a40f8905724afe1bc683d" +
    "2c6a0b834d75fe19c51fed4a0763928bdb7ec13950f4862a6fe9b308c2d714a5a2847615fb9e3cd0",
  (digit) => parseInt(digit, 16),
);
const blockBytes = 64;
const state = new Int32Array(8);
const block = new Int32Array(16);
const work = new Int32Array(16);

/** The digest of a binary string, as little-endian words. It is valid until the next call. */
export function blake2s(text: string): Int32Array {
  for (let i = 0; i < 8; i++) state[i] = initial[i]!;
  state[0]! ^= 0x01010020;
  for (let from = 0; from === 0 || from < text.length; from += blockBytes) {
    const to = Math.min(from + blockBytes, text.length);
    for (let i = 0; i < 16; i++) block[i] = 0;
    for (let at = from; at < to; at++) block[(at - from) >>> 2]! |= text.charCodeAt(at) << 8 * (at & 3);
    compress(to, to === text.length);
  }
  return state;
}

function compress(bytes: number, isLast: boolean): void {
  for (let i = 0; i < 8; i++) {
    work[i] = state[i]!;
    work[8 + i] = initial[i]!;
  }
  work[12]! ^= bytes;
  if (isLast) work[14]! ^= -1;
  for (let at = 0; at < schedule.length; at += 16) {
    for (let i = 0; i < 4; i++) mix(i, 4 + i, 8 + i, 12 + i, at + 2 * i);
    for (let i = 0; i < 4; i++) mix(i, 4 + (i + 1 & 3), 8 + (i + 2 & 3), 12 + (i + 3 & 3), at + 8 + 2 * i);
  }
  for (let i = 0; i < 8; i++) state[i]! ^= work[i]! ^ work[8 + i]!;
}

function mix(i: number, j: number, k: number, l: number, at: number): void {
  let a = work[i]! + work[j]! + block[schedule[at]!]! | 0;
  let d = rotated(work[l]! ^ a, 16);
  let c = work[k]! + d | 0;
  const b = rotated(work[j]! ^ c, 12);
  work[i] = a = a + b + block[schedule[at + 1]!]! | 0;
  work[l] = d = rotated(d ^ a, 8);
  work[k] = c = c + d | 0;
  work[j] = rotated(b ^ c, 7);
}

function rotated(word: number, bits: number): number {
  return word >>> bits | word << 32 - bits;
}
