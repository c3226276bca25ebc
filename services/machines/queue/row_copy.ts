/**
 * The rows of one queue on their way to another group. A piece states what the source has for some keys, so it can be repeated, and
 * corrects whatever the target had there.
 *
 *   piece: from · to · keys (count u16) · rows as in tables.ts. The range and the keys are deleted before the rows are added
 *   key:   length u16 · `tableKey` and the row's key
 */
import { type Reader, Writer } from "../../memory/bytes.ts";
import { pageBytes, pageRows, type QueueRows, type RowChanges } from "./rows.ts";
import { encodeRows, readRows, type Table, tableKey, tableOf, type WholeRow } from "./tables.ts";

/** Above the keys of every log. */
const endKey = "\xff";

/** Sends all rows once, and from then on those that have changed. */
export class RowCopy {
  readonly #log: string;
  #tracked: { readonly rows: QueueRows; readonly changes: RowChanges } | null = null;

  constructor(log: string) {
    this.#log = log;
  }

  /** Each call's pieces must have been applied before the next call's. Schedules are only in the final ones, since they would be due in the target. */
  async *pieces(rows: QueueRows, isFinal: boolean): AsyncGenerator<Uint8Array, void> {
    const log = this.#log;
    const isDrafted = ({ kind }: Table): boolean => kind !== "schedules";
    // Without rows there is one piece, so that it leaves no draft behind when it seals the copy.
    if (this.#tracked?.rows !== rows || this.#tracked.changes.isIncomplete || !rows.has(log)) {
      this.close();
      this.#tracked = { rows, changes: rows.track(log) };
      return yield* rangePieces(rows.pages(log, rows.source, isFinal ? undefined : isDrafted), "", endKey);
    }
    const keys = [...this.#tracked.changes.keys];
    this.#tracked.changes.keys.clear();
    while (keys.length > 0) {
      yield await keysPiece(
        rows,
        [...rows.tables(log)].filter((one) => isFinal || isDrafted(one)),
        keys,
      );
    }
    if (!isFinal) return;
    const from = tableKey(tableOf(log, "schedules"));
    const to = from.slice(0, -1) + String.fromCharCode(from.charCodeAt(from.length - 1) + 1);
    yield* rangePieces(rows.pages(log, rows.source, (table) => !isDrafted(table)), from, to);
  }

  /** The next pieces have all rows again. */
  close(): void {
    this.#tracked?.rows.untrack(this.#tracked.changes);
    this.#tracked = null;
  }
}

/** Returns false, and changes nothing, if the piece is malformed. */
export function adoptRows(rows: QueueRows, log: string, piece: Reader): boolean {
  const [from, to] = [piece.binary(piece.u16()), piece.binary(piece.u16())];
  const keys = Array.from({ length: piece.u16() }, () => piece.binary(piece.u16()));
  const added = readRows(piece, log);
  if (added === null) return false;
  const tables = byKey(rows.tables(log));
  for (const [prefix, table] of tables) {
    const within = (bound: string): string | undefined =>
      bound.startsWith(prefix) ? bound.slice(prefix.length) : undefined;
    if (prefix >= to || prefix < from && within(from) === undefined) continue;
    for (const { key } of rows.entries(table, within(from), within(to))) rows.delete(table, key);
  }
  for (const [table, key] of keys.map((whole) => split(tables, whole))) {
    if (table !== undefined) rows.delete(table, key);
  }
  for (const row of added) rows.set(row, row.key, row.numbers, row.text, row.body);
  return true;
}

/** At least one. Their ranges adjoin, so they apply in any order. */
async function* rangePieces(
  pages: AsyncIterable<readonly WholeRow[]>,
  from: string,
  to: string,
): AsyncGenerator<Uint8Array, void> {
  for await (const page of pages) {
    const next = `${tableKey(page.at(-1)!)}${page.at(-1)!.key}\0`;
    yield encodePiece(from, next, [], page);
    from = next;
  }
  yield encodePiece(from, to, [], []);
}

/** Takes as many of the keys as fit into a piece. */
async function keysPiece(rows: QueueRows, sent: readonly Table[], keys: string[]): Promise<Uint8Array> {
  const [tables, deleted, page] = [byKey(sent), [] as string[], [] as Promise<WholeRow>[]];
  for (let [count, bytes] = [0, 0]; keys.length > 0 && count < pageRows; count++) {
    const whole = keys.at(-1)!;
    const [table, key] = split(tables, whole);
    const row = table && rows.get(table, key);
    if (
      (bytes += row === undefined ? whole.length : rows.source.size(row.address)) > pageBytes && count > 0
    ) break;
    keys.pop();
    if (row === undefined) deleted.push(whole);
    else page.push(rows.body(row).then((body) => ({ ...table!, ...row, body })));
  }
  return encodePiece("", "", deleted, await Promise.all(page));
}

function encodePiece(
  from: string,
  to: string,
  keys: readonly string[],
  page: readonly WholeRow[],
): Uint8Array {
  const rows = encodeRows(page);
  const writer = new Writer(
    [from, to, ...keys].reduce((sum, { length }) => sum + 2 + length, 2 + rows.byteLength),
  );
  writer.u16(from.length).binary(from).u16(to.length).binary(to).u16(keys.length);
  for (const key of keys) writer.u16(key.length).binary(key);
  return writer.bytes(rows).out;
}

function byKey(tables: Iterable<Table>): ReadonlyMap<string, Table> {
  return new Map(Array.from(tables, (table) => [tableKey(table), table]));
}

function split(tables: ReadonlyMap<string, Table>, whole: string): readonly [Table | undefined, key: string] {
  const end = whole.indexOf("\0", whole.indexOf("\0") + 1) + 2;
  return [tables.get(whole.slice(0, end)), whole.slice(end)];
}
