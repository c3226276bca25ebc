/**
 * Reassembles a data file from copies that are all damaged. The file's name is the hash of its table, and the table
 * has each item's checksum, so every part can be taken from any copy in which it is intact.
 */
import { CarillonError } from "../../../core/errors.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Table } from "../../../services/machines/checkpoint.ts";
import type { PartialFile } from "./partial_file.ts";
import { startOf, stretch } from "./directory.ts";
import { endBytes, readEnd, readTableAsync } from "./table.ts";
import type { Tools } from "./writer.ts";

/** A file at some node. `read` resolves to null if it fails. */
export interface Copy {
  readonly bytes: number;
  readonly read: (offset: number, length: number) => Promise<Uint8Array | null>;
}

export interface Sources {
  /** Null if this node lacks the file. */
  readonly own: Copy | null;
  readonly others: readonly Copy[];
  /** Finds items with this checksum and size in any file of the peers, which may have compacted this one. */
  readonly items: (sum: number, size: number) => Promise<readonly Copy[]>;
}

type Checks = Pick<Tools, "crc32" | "hash" | "pause">;

/** Each item request costs a search on every node. With more damage than this, installing a checkpoint is faster. */
const searchedMax = 256;

/**
 * Writes the file into `part`, and returns the number of items that are damaged everywhere. Returns null if the
 * result is no better than the local copy.
 */
export async function salvage(
  tools: Checks,
  id: string,
  sources: Sources,
  part: PartialFile,
): Promise<number | null> {
  const { own, others } = sources;
  const copies = withMajority(own === null ? others : [own, ...others]);
  const found = await findTable(tools, id, copies);
  if (found === null) return null;
  const { table, tail } = found;
  const { ends, sums } = table;
  const fits = (item: number, bytes: Uint8Array | null): bytes is Uint8Array =>
    bytes?.byteLength === ends[item]! - startOf(ends, item) &&
    (bytes.byteLength === 0 || tools.crc32(bytes) === sums[item]);
  const within = (bytes: Uint8Array, first: number, item: number): Uint8Array =>
    bytes.subarray(startOf(ends, item) - startOf(ends, first), ends[item]! - startOf(ends, first));
  let isBetter = found.copy !== own;
  let searches = Math.min(searchedMax, ends.length / 2);
  let lost = 0;
  for (let from = 0, to = 0; from < ends.length; from = to) {
    to = stretch(ends, from);
    const bytes = await padded(copies[0]!, startOf(ends, from), ends[to - 1]!);
    const repair = (item: number, one: Uint8Array | null): boolean => {
      if (!fits(item, one) || !hasHead(one, table, item)) return false;
      within(bytes, from, item).set(one);
      return isBetter = true;
    };
    let damaged = Array.from({ length: to - from }, (_, index) => from + index)
      .filter((item) => !fits(item, within(bytes, from, item)));
    for (const copy of copies.slice(1)) {
      const [first] = damaged;
      if (first === undefined) break;
      const other = await padded(copy, startOf(ends, first), ends[damaged.at(-1)!]!);
      damaged = damaged.filter((item) => !repair(item, within(other, first, item)));
    }
    lost += damaged.length;
    searches -= damaged.length;
    for (const item of searches >= 0 ? damaged : []) {
      for (const copy of await sources.items(sums[item]!, ends[item]! - startOf(ends, item))) {
        if (!repair(item, await copy.read(0, copy.bytes))) continue;
        lost--;
        break;
      }
    }
    await part.append(bytes);
    await tools.pause();
  }
  await part.append(tail);
  return isBetter ? lost : null;
}

/** The table, and the bytes from its beginning to the end of the file, from the first copy in which they are intact. */
async function findTable(
  tools: Checks,
  id: string,
  copies: readonly Copy[],
): Promise<{ readonly table: Table; readonly tail: Uint8Array; readonly copy: Copy } | null> {
  for (const copy of copies.filter(({ bytes }) => bytes >= endBytes)) {
    try {
      const { at } = readEnd(await padded(copy, copy.bytes - endBytes, copy.bytes), copy.bytes);
      const tail = await padded(copy, at, copy.bytes);
      const table = await readTableAsync(tail, tools);
      if (table.id === id) return { table, tail, copy };
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
    }
  }
  return null;
}

/**
 * Adds a copy made by bitwise majority vote of three. It helps when all are damaged in the same item, or in the
 * table.
 */
function withMajority(copies: readonly Copy[]): readonly Copy[] {
  const three = copies.slice(0, 3);
  if (three.length < 3) return copies;
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    const [a, b, c] = await Promise.all(three.map((copy) => padded(copy, offset, offset + length)));
    return a!.map((byte, at) => byte & b![at]! | byte & c![at]! | b![at]! & c![at]!);
  };
  return [...copies, { bytes: three.map(({ bytes }) => bytes).sort((a, b) => a - b)[1]!, read }];
}

/** Bytes `from` up to `to` of a copy, with zeros for what cannot be read. */
async function padded(copy: Copy, from: number, to: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(to - from);
  const length = Math.min(to, copy.bytes) - from;
  if (length > 0) bytes.set(await copy.read(from, length) ?? []);
  return bytes;
}

/** Compares the head (key and version, or log and offset), because checksums can collide among all items of a node. */
function hasHead(bytes: Uint8Array, table: Table, item: number): boolean {
  const reader = table.head(item, new Reader());
  const head = reader.slice(reader.left);
  return (bytes[0]! | bytes[1]! << 8) === head.byteLength && head.every((byte, at) => byte === bytes[2 + at]);
}
