/** The rows of all tables of a group's queues (tables.ts), packed in memory. Checkpoints need not write them, since they are in the data files. */
import { type Reader, Writer } from "../../memory/bytes.ts";
import { orderedKey, packedBytes, PackedMap, type PackedView, type Row } from "../../memory/packed_map.ts";
import { bodyAt } from "../log/records.ts";
import { itemOverheadBytes } from "../log/stored_map.ts";
import { corrupt } from "../restore.ts";
import type { DataFiles } from "../store/data_files.ts";
import {
  type QueueRow,
  readRowHead,
  rowHeadBytes,
  type Table,
  tableKey,
  type TableKind,
  tableLayouts,
  tableOfKey,
  type WholeRow,
  writeRowHead,
} from "./tables.ts";

export interface StoredRow extends QueueRow {
  /** Of its item. In the current state, it is valid only until the next `await`. */
  readonly address: number;
}

/** The data files that go with the rows. */
export interface ItemSource {
  size(address: number): number;
  item(address: number): Uint8Array | Promise<Uint8Array>;
}

/** The rows of a log that have been set or deleted. It is no part of the replicated state. */
export interface RowChanges {
  readonly log: string;
  /** Each is a `tableKey`, followed by the row's key. */
  readonly keys: Set<string>;
  /** Whole tables have been deleted too. */
  isIncomplete: boolean;
}

export const pageRows = 1_000;
export const pageBytes: number = 256 << 10;
/** The halves of a table's index, so that a listing finds a few jobs in back-off among millions of delayed ones, and vice versa. */
const [untried, tried] = ["\0", "\x01"];
const noBytes = new Uint8Array(0);
const writer = new Writer(0);

export class RowsView {
  /** By `tableKey`: a number that stands for the table in memory, and the count, memory, stored bytes and checksum of its rows. None is empty. */
  readonly #tables: PackedView;
  /** By the table's number and the key: the address, the count of numbers, the numbers and the text. */
  readonly #rows: PackedView;

  constructor(tables: PackedView, rows: PackedView) {
    this.#tables = tables;
    this.#rows = rows;
  }

  get isEmpty(): boolean {
    return this.#rows.size === 0;
  }

  /** Whether the log has any row. */
  has(log: string): boolean {
    return !this.isEmpty && this.#tables.first(`${log}\0`, `${log}\x01`) !== undefined;
  }

  /** Whether the log has any row besides its forgotten names. */
  hasJobs(log: string): boolean {
    if (this.isEmpty) return false;
    const names = tableKey({ log, consumer: "", kind: "forgotten" });
    return (this.#tables.first(`${log}\0`, names) ?? this.#tables.first(`${names}\0`, `${log}\x01`)) !==
      undefined;
  }

  size(table: Table): number {
    return this.summary(table)?.[1] ?? 0;
  }

  get(table: Table, key: string): StoredRow | undefined {
    const id = this.summary(table)?.[0];
    const row = id === undefined ? undefined : this.#rows.get(orderedKey(id) + key);
    return row && unpack(key, row);
  }

  /** The rows with `from ≤ key < to`, in order. The table may change meanwhile. */
  *entries(table: Table, from = "", to?: string): Generator<StoredRow, void> {
    const id = this.summary(table)?.[0];
    if (id === undefined) return;
    const { length } = orderedKey(id);
    for (const [key, row] of this.#rows.entries(...rangeOf(id, from, to))) {
      yield unpack(key.slice(length), row);
    }
  }

  /** The tables that have rows: those of the log, and then those of each consumer. */
  *tables(log: string, consumer?: string): Generator<Table, void> {
    const owner = consumer === undefined ? log : `${log}\0${consumer}`;
    for (const [key] of this.#tables.entries(`${owner}\0`, `${owner}\x01`)) yield tableOfKey(key);
  }

  /** The logs that have rows, sorted. */
  *logs(from?: string): Generator<string, void> {
    let last = "";
    for (const key of this.#tables.keys(from)) {
      const log = key.slice(0, key.indexOf("\0"));
      if (log !== last) yield last = log;
    }
  }

  /** What the rows of a log take in memory, and in the data files. */
  footprint(log: string): { readonly heldBytes: number; readonly bytes: number } {
    const sum = { heldBytes: 0, bytes: 0 };
    for (const [key, row] of this.#tables.entries(`${log}\0`, `${log}\x01`)) {
      sum.heldBytes += packedBytes(1, key.length + 12) + row[2]!;
      sum.bytes += row[3]!;
    }
    return sum;
  }

  /** Equal for equal tables, at no cost. Of a body, it covers only the size. */
  fingerprint(table: Table): Uint8Array {
    const [key, [, count = 0, , bytes = 0, checksum = 0]] = [tableKey(table), this.summary(table) ?? []];
    return new Writer(key.length + 18).binary(key).u53(count).u53(bytes).u32(checksum).out;
  }

  *addresses(): Generator<number, void> {
    for (const entry of this.#rows.entries()) yield entry[1][0]!;
  }

  /** All rows of a log with their bodies. The pages fit into a command, and depend on the rows alone. */
  async *pages(
    log: string,
    source: ItemSource,
    isWanted: (table: Table) => boolean = () => true,
  ): AsyncGenerator<readonly WholeRow[], void> {
    for (const table of this.tables(log)) {
      if (!isWanted(table)) continue;
      for (let from = "", page; (page = await Promise.all(this.#page(table, from, source))).length > 0;) {
        from = `${page.at(-1)!.key}\0`;
        yield page;
      }
    }
  }

  #page(table: Table, from: string, source: ItemSource): readonly (WholeRow | Promise<WholeRow>)[] {
    const { log, consumer, kind } = table;
    const page: (WholeRow | Promise<WholeRow>)[] = [];
    let bytes = 0;
    for (const { address, key, numbers, text } of this.entries(table, from)) {
      const size = source.size(address);
      if ((bytes += size) > pageBytes && page.length > 0 || page.length === pageRows) break;
      const row = { log, consumer, kind, key, numbers, text, body: noBytes };
      page.push(
        size === rowHeadBytes(row, row) ? row : bodyOf(source, address).then((body) => ({ ...row, body })),
      );
    }
    return page;
  }

  protected summary(table: Table): Row | undefined {
    return this.#tables.size === 0 ? undefined : this.#tables.get(tableKey(table));
  }
}

export class QueueRows extends RowsView {
  readonly source: ItemSource;
  readonly #files: DataFiles;
  readonly #tables: PackedMap;
  readonly #rows: PackedMap;
  /** Derived; see `indexKey`. */
  readonly #byDue = new PackedMap();
  /** The table of each kind that was last used. A command asks for the same ones for each job, and most are empty. */
  readonly #recent = new Map<TableKind, { readonly table: Table; readonly summary: Row | undefined }>();
  readonly #tracked = new Set<RowChanges>();
  #lastId = 0;

  constructor(files: DataFiles) {
    const [tables, rows] = [new PackedMap(), new PackedMap()];
    super(tables, rows);
    this.#tables = tables;
    this.#rows = rows;
    this.#files = files;
    this.source = {
      size: (address) => files.size(address),
      item: (address) =>
        files.locate(address)
          ? files.bytes.subarray(files.at, files.at + files.size(address))
          : files.read(address),
    };
  }

  get heldBytes(): number {
    return this.#tables.heldBytes + this.#rows.heldBytes + this.#byDue.heldBytes +
      itemOverheadBytes * this.#rows.size;
  }

  view(): RowsView {
    return new RowsView(this.#tables.view(), this.#rows.view());
  }

  track(log: string): RowChanges {
    const changes = { log, keys: new Set<string>(), isIncomplete: false };
    this.#tracked.add(changes);
    return changes;
  }

  untrack(changes: RowChanges): void {
    this.#tracked.delete(changes);
  }

  /** It may read the disk, so `apply` cannot use it. */
  body({ address }: StoredRow): Promise<Uint8Array> {
    return bodyOf(this.source, address);
  }

  /** The row must satisfy `isValidRow`. */
  set(table: Table, key: string, numbers: Row = [], text = "", body: Uint8Array = noBytes): void {
    const [files, row] = [this.#files, { key, numbers, text }];
    const address = files.add(rowHeadBytes(table, row) + body.byteLength);
    writeRowHead(writer.reset(files.bytes, files.at), table, row).bytes(body);
    this.#put(table, row, address);
    this.#note(table, key);
  }

  delete(table: Table, key: string): QueueRow | undefined {
    const summary = this.summary(table);
    const packed = summary && this.#rows.delete(orderedKey(summary[0]!) + key);
    if (packed === undefined) return undefined;
    this.#note(table, key);
    const row = unpack(key, packed);
    const rest = this.#without(table, summary!, row);
    this.#store(table, rest[1] === 0 ? undefined : rest);
    return row;
  }

  /** Deletes all rows of a log or of one consumer, much faster than one by one. */
  clear(log: string, consumer?: string): void {
    for (const table of this.tables(log, consumer)) {
      const id = this.summary(table)![0]!;
      if (table.kind === "schedules") {
        for (const row of this.entries(table)) this.#byDue.delete(indexKey(table, id, row)!);
      }
      this.#store(table, undefined);
      for (const changes of this.#tracked) changes.isIncomplete ||= changes.log === log;
      this.#rows.deleteRange(...rangeOf(id), (row) => this.#files.free(row[0]!));
      this.#byDue.deleteRange(...rangeOf(id), () => {});
    }
  }

  /** The number of rows with `from ≤ key < to`. */
  count(table: Table, from: string, to?: string): number {
    const id = this.summary(table)?.[0];
    return id === undefined ? 0 : this.#rows.count(...rangeOf(id, from, to));
  }

  /** The number of rows of a timed table that are due at this timestamp. */
  countDue(table: Table, now: number): number {
    const id = this.summary(table)?.[0];
    if (id === undefined) return 0;
    const end = orderedKey(Math.floor(now) + 1);
    const count = (half: string): number => this.#byDue.count(...rangeOf(id, half, half + end));
    return count(untried) + (table.kind === "waiting" ? count(tried) : 0);
  }

  /** The rows of a timed table, the earliest first. */
  *byDue(table: Table): Generator<StoredRow, void> {
    const id = this.summary(table)?.[0];
    if (id === undefined) return;
    if (this.#byDue.first(...rangeOf(id, tried)) === undefined) return yield* this.byDueFrom(table, false, 0);
    // Each step seeks again, since the caller may change the table.
    for (let from = "";;) {
      const [a, b] = [untried, tried].map((half) => this.#indexed(id, half, from).next().value);
      const key = a === undefined || b !== undefined && b < a ? b : a;
      if (key === undefined) return;
      from = `${key}\0`;
      yield this.get(table, key.slice(1 + key.charCodeAt(0)))!;
    }
  }

  /** Like `byDue`, from this due time and offset on. Waiting jobs that have been tried are indexed apart from all other rows. */
  *byDueFrom(table: Table, areTried: boolean, due: number, offset?: number): Generator<StoredRow, void> {
    const id = this.summary(table)?.[0];
    if (id === undefined) return;
    const from = orderedKey(due) + (offset === undefined ? "" : orderedKey(offset));
    for (const key of this.#indexed(id, areTried ? tried : untried, from)) {
      yield this.get(table, key.slice(1 + key.charCodeAt(0)))!;
    }
  }

  /** Each is a due time, followed by the key of a row. */
  *#indexed(id: number, half: string, from: string): Generator<string, undefined> {
    const { length } = orderedKey(id) + half;
    for (const [key] of this.#byDue.entries(...rangeOf(id, half + from, `${half}\xff`))) {
      yield key.slice(length);
    }
  }

  /** The schedules of all logs, by their next slot. */
  *schedules(): Generator<readonly [log: string, row: StoredRow], void> {
    for (const [key] of this.#byDue.entries(...rangeOf(0))) {
      const rest = key.slice(2 + key.charCodeAt(1));
      const log = rest.slice(0, rest.indexOf("\0"));
      yield [log, this.get({ log, consumer: "", kind: "schedules" }, rest.slice(log.length + 1))!];
    }
  }

  /** See `ItemLoader.takeItem`. */
  load(head: Reader, address: number): void {
    const [row, { size }] = [readRowHead(head), this.#rows];
    if (row !== null && head.done) this.#put(row, row, address);
    if (this.#rows.size === size) throw corrupt("a row of a queue is invalid");
  }

  /** See `State.moved`. */
  moved(head: Reader, from: number, to: number): boolean {
    const row = readRowHead(head);
    if (row === null || this.get(row, row.key)?.address !== from) return false;
    this.#rows.set(orderedKey(this.summary(row)![0]!) + row.key, pack(row, to));
    return true;
  }

  protected override summary(table: Table): Row | undefined {
    const recent = this.#recent.get(table.kind);
    if (recent?.table.log === table.log && recent.table.consumer === table.consumer) return recent.summary;
    const summary = super.summary(table);
    this.#recent.set(table.kind, { table, summary });
    return summary;
  }

  #note(table: Table, key: string): void {
    if (this.#tracked.size === 0) return;
    for (const { log, keys } of this.#tracked) if (log === table.log) keys.add(tableKey(table) + key);
  }

  #store(table: Table, summary: Row | undefined): void {
    if (summary === undefined) this.#tables.delete(tableKey(table));
    else this.#tables.set(tableKey(table), summary);
    this.#recent.set(table.kind, { table, summary });
  }

  #put(table: Table, row: QueueRow, address: number): void {
    let summary = this.summary(table) ?? [++this.#lastId, 0, 0, 0, 0];
    const id = summary[0]!;
    const before = this.#rows.set(orderedKey(id) + row.key, pack(row, address));
    if (before !== undefined) summary = this.#without(table, summary, unpack(row.key, before));
    const indexed = indexKey(table, id, row);
    if (indexed !== null) this.#byDue.set(indexed, []);
    this.#store(table, summed(summary, 1, table, row, this.#files.size(address)));
  }

  /** Frees a row that has left `#rows`, and returns the new summary of its table. */
  #without(table: Table, summary: Row, row: StoredRow): Row {
    const indexed = indexKey(table, summary[0]!, row);
    if (indexed !== null) this.#byDue.delete(indexed);
    const size = this.#files.size(row.address);
    this.#files.free(row.address);
    return summed(summary, -1, table, row, size);
  }
}

/** The summary of a table with or without a row, whose item has this size. */
function summed(summary: Row, sign: 1 | -1, table: Table, row: QueueRow, size: number): Row {
  let hash = size;
  for (const number of row.numbers) hash = mixed(mixed(hash, number), number / 2 ** 32);
  for (let at = 0; at < row.key.length; at++) hash = mixed(hash, row.key.charCodeAt(at));
  for (let at = 0; at < row.text.length; at++) hash = mixed(hash, row.text.charCodeAt(at));
  return [
    summary[0]!,
    summary[1]! + sign,
    summary[2]! + sign * heldBytesOfRow(table, row),
    summary[3]! + sign * size,
    summary[4]! + sign * hash >>> 0,
  ];
}

function mixed(hash: number, value: number): number {
  const product = Math.imul(hash ^ value, 0x2c1b3c6d);
  return product ^ product >>> 15;
}

/** An estimate that is the same at every replica. */
function heldBytesOfRow({ log, kind }: Table, { key, numbers, text }: QueueRow): number {
  const indexed = kind === "schedules" ? 12 + log.length : tableLayouts[kind].isTimed ? 12 : 0;
  return itemOverheadBytes + packedBytes(1, 10 + key.length + 6 * numbers.length + text.length) +
    (indexed && packedBytes(1, indexed + key.length));
}

/** Schedules are indexed together, under the number 0, which no table has. */
function indexKey({ log, kind }: Table, id: number, { key, numbers }: QueueRow): string | null {
  if (kind === "schedules") return `${orderedKey(0)}${orderedKey(numbers[0] ?? 0)}${log}\0${key}`;
  if (!tableLayouts[kind].isTimed) return null;
  return orderedKey(id) + (kind === "waiting" && numbers[3]! > 0 ? tried : untried) +
    orderedKey(numbers[0]!) + key;
}

function rangeOf(id: number, from = "", to?: string): [from: string, to: string] {
  return [orderedKey(id) + from, to === undefined ? orderedKey(id + 1) : orderedKey(id) + to];
}

function pack({ numbers, text }: QueueRow, address: number): Row {
  const row = [address, numbers.length, ...numbers];
  for (let at = 0; at < text.length; at++) row.push(text.charCodeAt(at));
  return row;
}

function unpack(key: string, row: Row): StoredRow {
  const end = 2 + row[1]!;
  const text = end === row.length ? "" : String.fromCharCode(...row.slice(end));
  return { key, numbers: row.slice(2, end), text, address: row[0]! };
}

/** A copy. An item in memory is copied before the first pause, since that memory may be reused. */
async function bodyOf(source: ItemSource, address: number): Promise<Uint8Array> {
  const read = source.item(address);
  const item = read instanceof Promise ? await read : read;
  return new Uint8Array(item.subarray(bodyAt(item)));
}
