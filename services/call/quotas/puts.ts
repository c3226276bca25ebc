/**
 * The reservations of a ledger's plain puts. They are released together, when the list is full or their room is needed, so that
 * a put allocates nothing and needs no callback.
 */
import { addTo, pendingAt, rowLength, type RowOwner, type Table } from "./table.ts";

/** An entry: request number · id of the row · bytes · key memory. */
const entryLength = 4;
const firstEntries = 256;

export class ReservedPuts {
  readonly #table: Table<RowOwner>;
  readonly #isOpen: (request: number) => boolean;
  #entries = new Float64Array(firstEntries * entryLength);
  #end = 0;

  /** `isOpen`: whether the put may still be applied. */
  constructor(table: Table<RowOwner>, isOpen: (request: number) => boolean) {
    this.#table = table;
    this.#isOpen = isOpen;
  }

  /** The caller has added one key and these amounts to the row. */
  add(request: number, id: number, bytes: number, keyMemory: number): void {
    if (this.#end === this.#entries.length) this.#makeRoom();
    const entries = this.#entries;
    entries[this.#end++] = request;
    entries[this.#end++] = id;
    entries[this.#end++] = bytes;
    entries[this.#end++] = keyMemory;
  }

  /** Releases the puts that have ended, and all those of a row that is about to be removed. */
  sweep(removedId = 0): void {
    const [entries, table] = [this.#entries, this.#table];
    let kept = 0;
    for (let at = 0; at < this.#end; at += entryLength) {
      const id = entries[at + 1]!;
      if (id !== removedId && this.#isOpen(entries[at]!)) {
        for (let field = 0; field < entryLength; field++) entries[kept++] = entries[at + field]!;
      } else {
        const pending = table.find(id) * rowLength + pendingAt;
        addTo(table.cells, pending, -1, -entries[at + 2]!, -entries[at + 3]!);
      }
    }
    this.#end = kept;
  }

  #makeRoom(): void {
    this.sweep();
    if (4 * this.#end <= this.#entries.length) return;
    const entries = new Float64Array(2 * this.#entries.length);
    entries.set(this.#entries);
    this.#entries = entries;
  }
}
