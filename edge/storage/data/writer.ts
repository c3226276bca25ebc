/** Writes a data file: items one after another, then their table. */
import type { Table } from "../../../services/machines/checkpoint.ts";
import { type Files, PartialFile } from "./partial_file.ts";
import { unfilled } from "../../runtime/unfilled.ts";
import { sectorBytes } from "../journal/frame.ts";
import { type Crc32, type Hash, readTableAsync, TableWriter } from "./table.ts";

export interface Tools {
  readonly files: Files;
  readonly crc32: Crc32;
  readonly hash: Hash;
  /** Yields to the event loop. */
  readonly pause: () => Promise<void>;
}

/**
 * Items are buffered up to this size. Each write waits for a tick, and a busy node ingests a megabyte per tick, so
 * smaller writes would fall behind on any disk.
 */
const gatheredBytes = 2 << 20;
/** Leaves space for a typical item beyond the threshold. */
const smallestBytes = gatheredBytes + (128 << 10);
/**
 * Items of this mean size, such as the runs of a log, bypass the page cache. That halves the CPU time of writing
 * them, and they take few disk reads. Small values would take one read each.
 */
const largeItemBytes = 32 << 10;
/** The buffer of a finished writer, reused for the next. */
let spare: Uint8Array | null = null;

export class DataWriter {
  readonly #tools: Tools;
  readonly #part: PartialFile;
  readonly #table = new TableWriter();
  #buffer: Uint8Array = spare ?? unfilled(smallestBytes);
  #used = 0;
  /** Number of live items. */
  #written = 0;

  private constructor(tools: Tools, part: PartialFile) {
    this.#tools = tools;
    this.#part = part;
    spare = null;
  }

  static async create(tools: Tools, name: string): Promise<DataWriter> {
    return new DataWriter(tools, await PartialFile.create(tools.files, name));
  }

  /** Whether `flush` should be called before more items are added. */
  get isFull(): boolean {
    return this.#used >= gatheredBytes;
  }

  /** Copies an item with its head. Null stands for a dead item. */
  add(item: Uint8Array | null): void {
    this.#table.add(item, this.#tools.crc32);
    if (item === null) return;
    this.#written++;
    if (this.#used + item.byteLength > this.#buffer.byteLength) {
      const longer = new Uint8Array(Math.max(this.#buffer.byteLength * 2, this.#used + item.byteLength));
      longer.set(this.#buffer.subarray(0, this.#used));
      this.#buffer = longer;
    }
    this.#buffer.set(item, this.#used);
    this.#used += item.byteLength;
  }

  /** Writes whole sectors, and buffers the remainder. */
  async flush(): Promise<void> {
    const end = this.#used - this.#used % sectorBytes;
    const uncached = this.#table.size >= this.#written * largeItemBytes;
    if (end > 0) await this.#part.append(this.#buffer.subarray(0, end), uncached);
    this.#buffer.copyWithin(0, end, this.#used);
    this.#used -= end;
  }

  /** Makes the file durable under its temporary name. */
  async finish(): Promise<{ readonly name: string; readonly table: Table; readonly bytes: number }> {
    const { crc32 } = this.#tools;
    await this.flush();
    if (this.#used > 0) await this.#part.append(this.#buffer.subarray(0, this.#used));
    this.#releaseBuffer();
    const end = this.#table.finish(crc32);
    await this.#part.append(end);
    await this.#part.finish();
    const table = await readTableAsync(end, this.#tools);
    return { name: this.#part.name, table, bytes: this.#part.bytes };
  }

  async discard(): Promise<void> {
    this.#releaseBuffer();
    await this.#part.discard();
  }

  #releaseBuffer(): void {
    if (this.#buffer.byteLength > 0) spare = this.#buffer;
    this.#buffer = new Uint8Array(0);
  }
}

export function fileOf(id: string): string {
  return `data-${id}`;
}
