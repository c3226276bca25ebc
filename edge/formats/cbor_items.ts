/**
 * Finds where the items of a CBOR sequence (RFC 8742) begin and end. They are not decoded, because each
 * record is stored as the bytes that were sent.
 */
import { badRequest } from "./problems.ts";

/** Maximum nesting depth. This bounds the recursion. */
const depthMax = 64;

/** The items as views of `bytes`. Throws `bad-request` unless they are a sequence of complete items. */
export function* cborItems(bytes: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < bytes.length;) {
    const end = itemEnd(bytes, at, 0);
    yield bytes.subarray(at, end);
    at = end;
  }
}

function refuse(at: number, why: string): never {
  throw badRequest(`Cannot read the CBOR sequence: ${why} at byte ${at}`);
}

function itemEnd(bytes: Uint8Array, at: number, depth: number): number {
  if (depth > depthMax) refuse(at, `more than ${depthMax} levels`);
  const initial = bytes[at];
  if (initial === undefined) refuse(at, "it ends inside an item");
  const major = initial >> 5;
  const info = initial & 31;
  if (info >= 28 && info <= 30) refuse(at, "a reserved length");
  if (info === 31) return indefiniteEnd(bytes, at, major, depth);
  const width = info < 24 ? 0 : 2 ** (info - 24);
  let next = at + 1 + width;
  if (next > bytes.length) refuse(at, "it ends inside a length");
  let argument = info;
  if (width > 0) {
    argument = 0;
    for (let index = at + 1; index < next; index++) argument = argument * 256 + bytes[index]!;
  }
  switch (major) {
    case 2:
    case 3:
      if (argument > bytes.length - next) refuse(at, "it ends inside a string");
      return next + argument;
    case 4:
    case 5: {
      // Every item takes at least one byte, so a count that is larger than the rest must be wrong. Without
      // this check the loop could run 2^64 times.
      const items = major === 4 ? argument : argument * 2;
      if (items > bytes.length - next) refuse(at, "it ends inside a list");
      for (let index = 0; index < items; index++) next = itemEnd(bytes, next, depth + 1);
      return next;
    }
    case 6:
      return itemEnd(bytes, next, depth + 1);
    default:
      return next;
  }
}

/** The end of a string, list or map of unknown length, which ends with a break. */
function indefiniteEnd(bytes: Uint8Array, at: number, major: number, depth: number): number {
  if (major < 2 || major > 5) refuse(at, "a break outside a list");
  let next = at + 1;
  let items = 0;
  while (bytes[next] !== 0xff) {
    const chunk = bytes[next];
    if (chunk === undefined) refuse(at, "it ends inside a list");
    if (major <= 3 && (chunk >> 5 !== major || (chunk & 31) === 31)) {
      refuse(next, "a string with a chunk that is not a string of the same type");
    }
    next = itemEnd(bytes, next, depth + 1);
    items++;
  }
  if (major === 5 && items % 2 === 1) refuse(at, "a key without a value");
  return next + 1;
}
