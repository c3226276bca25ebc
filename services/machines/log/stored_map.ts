/**
 * Values by the name of a log. They are packed in memory, and each is also a metadata item in the data files, so that
 * checkpoints can leave them out.
 *
 *   item, after its tag: name length u8 · name · numbers, 7 bytes each
 */
import { type Reader, Writer } from "../../memory/bytes.ts";
import { PackedMap, type PackedView, type Row } from "../../memory/packed_map.ts";
import { corrupt } from "../restore.ts";
import type { DataFiles } from "../store/data_files.ts";

/** How a value is stored. Its row has no zeros at the end. */
export interface Layout<Value> {
  readonly tag: number;
  pack(value: Value): Row;
  unpack(row: Row, name: string): Value;
}

/** The memory that a data file takes for each item: its end, its checksum and its flags. */
export const itemOverheadBytes = 9;
const writer = new Writer(0);

export class StoredView<Value> {
  readonly #layout: Layout<Value>;
  /** The address of the item, and then its numbers. */
  readonly #rows: PackedView;

  constructor(layout: Layout<Value>, rows: PackedView) {
    this.#layout = layout;
    this.#rows = rows;
  }

  get size(): number {
    return this.#rows.size;
  }

  get(name: string): Value | undefined {
    const row = this.#rows.get(name);
    return row && this.#layout.unpack(row.slice(1), name);
  }

  keys(from?: string): Iterable<string> {
    return this.#rows.keys(from);
  }

  /** See `PackedMap.entries`. */
  *entries(from?: string, to?: string | null): Generator<readonly [string, Value], void> {
    for (const [name, row] of this.#rows.entries(from, to)) {
      yield [name, this.#layout.unpack(row.slice(1), name)];
    }
  }
}

export class StoredMap<Value> extends StoredView<Value> {
  readonly #layout: Layout<Value>;
  readonly #files: DataFiles;
  readonly #rows: PackedMap;

  constructor(layout: Layout<Value>, files: DataFiles) {
    const rows = new PackedMap();
    super(layout, rows);
    this.#layout = layout;
    this.#files = files;
    this.#rows = rows;
  }

  get heldBytes(): number {
    return this.#rows.heldBytes + itemOverheadBytes * this.size;
  }

  get lastKey(): string {
    return this.#rows.lastKey;
  }

  set(name: string, value: Value): void {
    const packed = this.#layout.pack(value);
    const row = packed.slice(0, packed.findLastIndex((number) => number > 0) + 1);
    this.#free(this.#rows.set(name, [addRow(this.#files, this.#layout.tag, name, row), ...row]));
  }

  delete(name: string): void {
    this.#free(this.#rows.delete(name));
  }

  view(): StoredView<Value> {
    return new StoredView(this.#layout, this.#rows.view());
  }

  /** See `Loader.takeMetadata`. */
  load(head: Reader, address: number): Value {
    const name = head.binary(head.u8());
    const row = [address];
    while (head.ok && !head.done && row.length <= numbersMax) row.push(head.u53());
    if (!head.done || this.#rows.set(name, row) !== undefined) {
      throw corrupt("an item about a log is invalid");
    }
    return this.#layout.unpack(row.slice(1), name);
  }

  /** See `State.metadataMoved`. */
  moved(head: Reader, from: number, to: number): boolean {
    const name = head.binary(head.u8());
    const row = this.#rows.get(name);
    if (row?.[0] !== from) return false;
    this.#rows.set(name, row.with(0, to));
    return true;
  }

  #free(row: Row | undefined): void {
    if (row !== undefined) this.#files.free(row[0]!);
  }
}

const numbersMax = 16;

/** Adds an item, and returns its address. */
export function addRow(files: DataFiles, tag: number, name: string, row: Row): number {
  const address = files.addMetadata(tag, 1 + name.length + 7 * row.length);
  writer.reset(files.bytes, files.at).u8(name.length).binary(name);
  for (const number of row) writer.u53(number);
  return address;
}
