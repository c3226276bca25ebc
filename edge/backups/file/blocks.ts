/**
 * The framing of a backup file: a header line, then blocks. Checksums are chained, so a damaged, missing or reordered
 * block is detected. docs/reference/backups.md describes the format.
 *
 *   file:  "carillon backup 1" (partial: "carillon backup 2") and a line feed · blocks
 *   block: kind u8 · length u32 · items as a CBOR sequence · checksum u32
 */
import { CarillonError } from "../../../core/errors.ts";
import { readU32, writeU32 } from "../../../services/memory/bytes.ts";
import { decodeCbor, decodeLargeCbor } from "../../codec/cbor.ts";
import { encodeSequence } from "../../codec/cbor_response.ts";
import { backupType, brace, firstLine, headBytes, lineFeed, sumBytes } from "../../formats/backup_frame.ts";
import { cborItems } from "../../formats/cbor_items.ts";
import { joined } from "../../util/text.ts";
import { runtime } from "#runtime";

/** Block kinds are letters, so that block boundaries are visible in a hex dump. */
const letters = { head: "H", keys: "K", log: "L", records: "R", consumer: "C", jobs: "J", end: "E" } as const;
export type BlockKind = keyof typeof letters;

export interface Block {
  readonly kind: BlockKind;
  readonly items: readonly unknown[];
}

export { backupType, firstLine };
/** Releases without partial backups refuse this header instead of treating the file as complete. */
const partialLine = "carillon backup 2\n";
/** Far larger than a block that holds one value of the maximum size. */
const contentBytesMax = 16 << 20;
/** The head has the key ranges of the layout, and those that a partial backup lacks. */
const headBytesMax = 128 << 20;

const chunkBytesEnough = 32 << 10;

const utf8 = new TextEncoder();

export class BlockWriter {
  readonly #begin: Uint8Array;
  #sum = 0;

  constructor(isPartial: boolean = false) {
    this.#begin = utf8.encode(isPartial ? partialLine : firstLine);
  }

  /** The first block is prefixed with the header line. */
  block(kind: BlockKind, items: readonly unknown[]): Uint8Array {
    const body = encodeSequence(items);
    const begin = this.#sum === 0 ? this.#begin : new Uint8Array(0);
    const out = new Uint8Array(begin.byteLength + headBytes + body.byteLength + sumBytes);
    const at = begin.byteLength;
    out.set(begin);
    out[at] = letters[kind].charCodeAt(0);
    writeU32(out, at + 1, body.byteLength);
    out.set(body, at + headBytes);
    const end = out.byteLength - sumBytes;
    this.#sum = runtime.crc32(out.subarray(0, end), this.#sum);
    writeU32(out, end, this.#sum);
    return out;
  }
}

/** Joins small blocks: each log has two, and each chunk costs a write. Chunks start small, so that the head is not delayed. */
export async function* inChunks(blocks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const pending: Uint8Array[] = [];
  let [bytes, sentBytes] = [0, 0];
  for await (const block of blocks) {
    pending.push(block);
    if ((bytes += block.byteLength) < Math.min(sentBytes / 16, chunkBytesEnough)) continue;
    yield joined(pending.splice(0));
    [bytes, sentBytes] = [0, sentBytes + bytes];
  }
  if (pending.length > 0) yield joined(pending);
}

/** Yields the blocks of a streamed file. Throws CarillonError `corrupt`, also if the file ends with an error. */
export async function* readBlocks(chunks: AsyncIterable<Uint8Array>, name: string): AsyncGenerator<Block> {
  const input = new Input(chunks);
  try {
    yield* blocksIn(input, name);
  } finally {
    await input.close();
  }
}

async function* blocksIn(input: Input, name: string): AsyncGenerator<Block> {
  const begin = await input.take(firstLine.length);
  if (begin === null || ![firstLine, partialLine].includes(new TextDecoder().decode(begin))) {
    throw new CarillonError(
      "corrupt",
      `Cannot read ${name}: it is not a backup in a format that this release reads`,
    );
  }
  let sum = runtime.crc32(begin);
  for (;;) {
    let first = await input.peek();
    for (; first === lineFeed; first = await input.peek()) await input.take(1);
    if (first === null) return;
    if (first === brace) throw failure(name, await input.all());
    const at = input.at;
    const head = await input.take(headBytes);
    const length = head === null ? 0 : readU32(head, 1);
    const kind = (Object.keys(letters) as BlockKind[]).find((one) => letters[one].charCodeAt(0) === first);
    if (kind === undefined || length > (kind === "head" ? headBytesMax : contentBytesMax)) {
      throw damaged(name, at);
    }
    const body = head === null ? null : await input.take(length);
    const check = body === null ? null : await input.take(sumBytes);
    if (check === null) throw tooShort(name);
    sum = runtime.crc32(body!, runtime.crc32(head!, sum));
    if (readU32(check, 0) !== sum) throw damaged(name, at);
    // These list key ranges, delays or unfinished jobs by the ten thousand.
    const isLarge = kind === "head" || kind === "log" || kind === "consumer";
    yield { kind, items: Array.from(cborItems(body!), isLarge ? decodeLargeCbor : decodeCbor) };
  }
}

/** Buffers chunks of any size for reads of an exact size. */
class Input {
  /** File offset of the next byte. */
  at = 0;
  #rest: Uint8Array = new Uint8Array(0);
  readonly #chunks: AsyncIterator<Uint8Array>;

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.#chunks = chunks[Symbol.asyncIterator]();
  }

  /** Null at the end. */
  async peek(): Promise<number | null> {
    return await this.#have(1) ? this.#rest[0]! : null;
  }

  /** Returns null if fewer bytes remain. The result is valid until the next call. */
  async take(count: number): Promise<Uint8Array | null> {
    if (!await this.#have(count)) return null;
    const taken = this.#rest.subarray(0, count);
    this.#rest = this.#rest.subarray(count);
    this.at += count;
    return taken;
  }

  async all(): Promise<Uint8Array> {
    await this.#have(contentBytesMax);
    return this.#rest;
  }

  async close(): Promise<void> {
    await this.#chunks.return?.();
  }

  async #have(count: number): Promise<boolean> {
    if (this.#rest.byteLength >= count) return true;
    const pieces = [this.#rest];
    for (let have = this.#rest.byteLength; have < count;) {
      const next = await this.#next();
      if (next === null) break;
      pieces.push(next);
      have += next.byteLength;
    }
    const all = joined(pieces);
    this.#rest = all;
    return all.byteLength >= count;
  }

  async #next(): Promise<Uint8Array | null> {
    const { done, value } = await this.#chunks.next();
    return done ? null : value;
  }
}

function damaged(name: string, at: number): CarillonError {
  return new CarillonError(
    "corrupt",
    `Cannot read ${name}: it is damaged at byte ${at}; use another copy of it, or another backup`,
  );
}

export function tooShort(name: string): CarillonError {
  return new CarillonError(
    "corrupt",
    `Cannot read ${name}: its end is missing; writing it was interrupted, so use another backup`,
  );
}

/** Decodes the error with which a node aborted the backup. */
function failure(name: string, bytes: Uint8Array): CarillonError {
  let why = "the node that made it has failed";
  try {
    const { detail } = JSON.parse(new TextDecoder().decode(bytes)) as { readonly detail?: unknown };
    if (typeof detail === "string") why = detail;
  } catch {
    // Even the error is incomplete.
  }
  return new CarillonError("corrupt", `Cannot read ${name}: it ends with an error: ${why}`, {
    facts: { why },
  });
}
