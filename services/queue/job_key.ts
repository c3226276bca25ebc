/**
 * The key of a job: its offset, a hash of its consumer, and a hash of all that identifies it. Receivers store keys, so this
 * function never changes. It uses only what moves, backups and replays preserve.
 *
 * A restore changes a record's position and generation. A random key in each record would cost every log space, and older jobs
 * would have none. A job that reuses an offset has another stored time, and the bytes tell apart two schedules with the same slot.
 */
import { CarillonError } from "../../core/errors.ts";
import { Hash } from "../memory/hash.ts";

/** `appendedAtMs` is the stored time, without the correction of `dated`. */
export interface KeyedRecord {
  readonly offset: number;
  readonly appendedAtMs?: number | undefined;
  readonly bytes: Uint8Array;
}

/** `log`: the name as users see it. */
export function jobKeys(log: string, consumer: string): (record: KeyedRecord) => string {
  const [owner, seed] = [`-${ownerOf(log, consumer)}`, new Hash().text(consumer).text(log).integer()];
  return (record) => record.offset + owner + digestOf(seed, record);
}

/** The part that all keys of a consumer share. With it, a lookup need not read the jobs of other consumers. */
export function ownerOf(log: string, consumer: string): string {
  return new Hash().text(log).text(consumer).digest().slice(8);
}

/** Throws `bad-request`. */
export function parseJobKey(key: string): { readonly offset: number; readonly owner: string } {
  const [, offset, owner] = typeof key === "string" && /^(\d{1,15})-([0-9a-f]{8})[0-9a-f]{16}$/.exec(key) ||
    [];
  if (offset !== undefined) return { offset: Number(offset), owner: owner! };
  const hint = /^\d+-[0-9a-z]+-\d+$/.test(String(key))
    ? "that is the id of one attempt"
    : "a key looks like 7-5d2c90ab41f07c3e88b1a6d4";
  throw new CarillonError(
    "bad-request",
    `Cannot use ${JSON.stringify(key)} as a job key: ${hint}. List the log's jobs to see their keys`,
  );
}

/** Two 32-bit lanes over whole words. `Hash` takes a byte at a time, which would be a twentieth of a job's CPU time. */
function digestOf(seed: number, { offset, appendedAtMs = 0, bytes }: KeyedRecord): string {
  const { length } = bytes;
  let a = first(
    first(first(first(seed | 0, offset), offset / 2 ** 32), appendedAtMs),
    appendedAtMs / 2 ** 32,
  );
  let b = second(
    second(second(second(seed / 2 ** 32 | 0, offset), offset / 2 ** 32), appendedAtMs),
    appendedAtMs / 2 ** 32,
  );
  let at = 0;
  for (; at + 4 <= length; at += 4) {
    const word = bytes[at]! | bytes[at + 1]! << 8 | bytes[at + 2]! << 16 | bytes[at + 3]! << 24;
    a = first(a, word);
    b = second(b, word);
  }
  let rest = 0;
  for (; at < length; at++) rest = rest << 8 | bytes[at]!;
  a = first(first(a, rest), length);
  b = second(second(b, rest), length);
  a = first(a, second(b, 0));
  b = second(b, first(a, 0));
  // deno-fmt-ignore
  return String.fromCharCode(
    digit(a, 28), digit(a, 24), digit(a, 20), digit(a, 16), digit(a, 12), digit(a, 8), digit(a, 4), digit(a, 0),
    digit(b, 28), digit(b, 24), digit(b, 20), digit(b, 16), digit(b, 12), digit(b, 8), digit(b, 4), digit(b, 0),
  );
}

/** Each lane's step is a bijection of the word, with two multiplications so that no difference passes it predictably. */
function first(lane: number, word: number): number {
  const mixed = Math.imul(lane ^ word, 0x85ebca6b);
  const product = Math.imul(mixed ^ mixed >>> 15, 0xc2b2ae35);
  return product ^ product >>> 16;
}

function second(lane: number, word: number): number {
  const mixed = Math.imul(lane + (word | 0), 0x2c1b3c6d);
  const product = Math.imul(mixed ^ mixed >>> 13, 0x297a2d39);
  return product ^ product >>> 17;
}

function digit(value: number, shift: number): number {
  return "0123456789abcdef".charCodeAt(value >>> shift & 15);
}
