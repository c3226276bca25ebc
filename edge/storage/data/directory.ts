/**
 * The content-addressed data files in a node's directory: reads, verifies, adds and deletes them. Equal contents
 * have equal names, so renames and deletions are serialized.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Table } from "../../../services/machines/checkpoint.ts";
import type { StoredItems } from "../../../services/machines/store/data_file.ts";
import { isDead } from "../../../services/machines/store/snapshot.ts";
import type { DiskFile } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { damaged, endBytes, readEnd, readTableAsync } from "./table.ts";
import { DataWriter, fileOf, type Tools } from "./writer.ts";

export interface DirectoryOptions extends Tools {
  readonly log: (message: string) => void;
}

type Read = (offset: number, length: number) => Promise<Uint8Array>;

interface OpenFile {
  readonly bytes: number;
  /** Distinguishes the file from earlier files of the same name. */
  readonly number: number;
  opened: Promise<DiskFile> | null;
  /** Number of reads in progress, and the callback for when the last one ends. */
  users: number;
  onIdle: () => void;
}

const filePattern = /^data-([0-9a-f]{32})$/;
const partPattern = /^data-.*\.part$/;
/** Maximum number of open files. */
const openMax = 64;
/** A read allocates its memory when it starts, and more than this in flight makes no disk faster. */
const readingBytesMax = 8 << 20;
/** Items are read together up to this many bytes. */
const stretchBytes = 1 << 20;

export class DataDirectory {
  /** A file may have lost its last reference since the last sweep. */
  needsSweep = true;
  readonly #options: DirectoryOptions;
  readonly #entries = new Map<string, OpenFile>();
  /** Reference counts of files that must stay although no checkpoint references them. */
  readonly #holds = new Map<string, number>();
  /** Files that are known to be damaged or missing. */
  readonly #damaged = new Set<string>();
  /** The bytes of the reads in progress, and the reads that wait for them. */
  #readingBytes = 0;
  readonly #reads: { readonly bytes: number; readonly start: () => void }[] = [];
  #found = 0;
  #naming: Promise<unknown> = Promise.resolve();
  #numbers = 0;
  #parts = 0;

  constructor(options: DirectoryOptions) {
    this.#options = options;
  }

  get ids(): readonly string[] {
    return [...this.#entries.keys()];
  }

  /** Size of all files. */
  get bytes(): number {
    let sum = 0;
    for (const { bytes } of this.#entries.values()) sum += bytes;
    return sum;
  }

  /** Damaged files since the process started. One that is no longer needed counts as repaired. */
  get repairs(): { readonly found: number; readonly repaired: number } {
    return { found: this.#found, repaired: this.#found - this.#damaged.size };
  }

  /** The functions needed to verify a file. */
  get tools(): Tools {
    return this.#options;
  }

  /** Reports and counts a damaged file, once until it is repaired. */
  noteDamage(id: string, why: string): void {
    if (this.#damaged.has(id)) return;
    this.#damaged.add(id);
    this.#found++;
    this.#options.log(`Data file "${fileOf(id)}" is damaged: ${why}`);
  }

  /** 0 if there is no such file. */
  sizeOf(id: string): number {
    return this.#entries.get(id)?.bytes ?? 0;
  }

  /** Returns a number unique to the file. Throws `behind` if the file has been deleted. */
  numberOf(id: string): number {
    return this.#find(id).number;
  }

  /** Lists the data files, and deletes partial files left by the previous process. */
  async open(): Promise<void> {
    const { files } = this.#options;
    const names = await files.list();
    for (const name of names) if (partPattern.test(name)) await files.remove(name);
    await Promise.all(names.map(async (name) => {
      const id = filePattern.exec(name)?.[1];
      if (id !== undefined) this.#register(id, await files.size(name));
    }));
  }

  async close(): Promise<void> {
    await this.#naming;
    for (const entry of this.#entries.values()) await this.#closeFile(entry);
  }

  /** Keeps files from being removed until the returned function is called. */
  hold(ids: readonly string[]): () => void {
    return this.keepWhile(this.#holds, ids);
  }

  /** Increments the reference count of each key until the returned function is called. */
  protected keepWhile<K>(counts: Map<K, number>, keys: readonly K[]): () => void {
    for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1);
    return () => {
      this.needsSweep = true;
      for (const key of keys) {
        const left = counts.get(key)! - 1;
        if (left === 0) counts.delete(key);
        else counts.set(key, left);
      }
    };
  }

  /** Removes all files but those that are needed or held. */
  async sweep(needed: () => ReadonlySet<string>): Promise<void> {
    this.needsSweep = false;
    const before = needed();
    for (const id of this.#damaged) if (!before.has(id) && !this.#entries.has(id)) this.#damaged.delete(id);
    for (const id of this.ids) {
      if (before.has(id)) continue;
      await this.#name(async () => {
        const entry = this.#entries.get(id);
        // It may have been referenced in the meantime.
        if (entry === undefined || this.#holds.has(id) || needed().has(id)) return;
        // Checkpoints wait for the sweep, and a read may be slow, so leave the file to the next sweep.
        if (entry.users > 0) {
          this.needsSweep = true;
          return;
        }
        this.#entries.delete(id);
        this.#damaged.delete(id);
        await this.#closeFile(entry);
        await this.#options.files.remove(fileOf(id)).catch((error) =>
          this.#options.log(`Cannot remove data file "${fileOf(id)}": ${describeSystemError(error)}`)
        );
      });
    }
  }

  /** Reads a file's table. Throws CarillonError `corrupt`, or `behind` if the file has been deleted. */
  async table(id: string): Promise<Table> {
    const { bytes } = this.#find(id);
    return await this.#table(id, bytes, (offset, length) => this.bytesOf(id, offset, length)).catch(
      (error) => {
        if (error.code === "corrupt" || error.code === "EIO") this.noteDamage(id, describeSystemError(error));
        throw error;
      },
    );
  }

  async #table(id: string, size: number, read: Read): Promise<Table> {
    if (size < endBytes) throw damaged(`it has only ${size} bytes`);
    const { at, bytes } = readEnd(await read(size - endBytes, endBytes), size);
    const table = await readTableAsync(await read(at, bytes + endBytes), this.#options);
    if (table.id !== id) throw damaged("its content does not match its name");
    return table;
  }

  /** Verifies a whole file. Throws CarillonError `corrupt`. */
  async check(id: string): Promise<void> {
    await this.#check(id, this.#find(id).bytes, (offset, length) => this.bytesOf(id, offset, length));
  }

  async #check(id: string, size: number, read: Read): Promise<void> {
    const table = await this.#table(id, size, read);
    for (let from = 0; from < table.ends.length;) {
      const to = stretch(table.ends, from);
      await this.#items(table, from, to, read);
      from = to;
      await this.#options.pause();
    }
  }

  /**
   * Consecutive items of a file, with one read. `to` is exclusive. Throws CarillonError `corrupt`. `dead`: a bit for each
   * item that the caller ignores; these are not checked.
   */
  async itemsOf(table: StoredItems, from: number, to: number, dead?: Uint8Array): Promise<Uint8Array[]> {
    return await this.#items(
      table,
      from,
      to,
      (offset, length) => this.bytesOf(table.id, offset, length),
      dead,
    );
  }

  async #items(
    { ends, sums }: StoredItems,
    from: number,
    to: number,
    read: Read,
    dead?: Uint8Array,
  ): Promise<Uint8Array[]> {
    const start = startOf(ends, from);
    const bytes = await read(start, ends[to - 1]! - start);
    const items: Uint8Array[] = [];
    for (let item = from; item < to; item++) {
      const one = bytes.subarray(startOf(ends, item) - start, ends[item]! - start);
      const size = dead !== undefined && isDead(dead, item) ? 0 : ends[item]! - startOf(ends, item);
      if (size > 0 && (one.byteLength !== size || this.#options.crc32(one) !== sums[item])) {
        throw damaged("a checksum is wrong");
      }
      items.push(one);
    }
    return items;
  }

  /** Reads up to `length` bytes, or fewer at the end of the file. */
  async bytesOf(id: string, offset: number, length: number): Promise<Uint8Array> {
    const entry = this.#find(id);
    const bytes = Math.min(length, entry.bytes - offset);
    entry.users++;
    if (this.#readingBytes < readingBytesMax) this.#readingBytes += bytes;
    else await new Promise<void>((start) => this.#reads.push({ bytes, start }));
    try {
      return await (await this.#open(id, entry)).read(offset, bytes);
    } finally {
      this.#readingBytes -= bytes;
      while (this.#readingBytes < readingBytesMax && this.#reads.length > 0) {
        const next = this.#reads.shift()!;
        this.#readingBytes += next.bytes;
        next.start();
      }
      if (--entry.users === 0) entry.onIdle();
    }
  }

  /** Verifies and installs a file that was fetched under a temporary name. Throws CarillonError `corrupt`. */
  async adopt(name: string, id: string, bytes: number): Promise<void> {
    // Verify first, because the file it replaces may be damaged in a different place.
    const file = await this.#options.files.open(name);
    await this.#check(id, bytes, (offset, length) => file.read(offset, length)).finally(() => file.close());
    await this.replace(name, id, bytes);
    this.#repaired(id);
  }

  /** Like `adopt` without verification, for a file that is less damaged than the current one. */
  async replace(name: string, id: string, bytes: number): Promise<void> {
    await this.#name(async () => {
      const before = this.#entries.get(id);
      if (before !== undefined) await this.#closeFile(before);
      await this.#rename(name, id);
      this.#register(id, bytes);
    });
  }

  /** Begins a new file; see `finish`. */
  begin(): Promise<DataWriter> {
    return DataWriter.create(this.#options, `data-${++this.#parts}.part`);
  }

  /** Makes the file durable, registers it, and pins it until the returned function is called. */
  async finish(writer: DataWriter): Promise<{ readonly table: Table; readonly release: () => void }> {
    return await this.#name(async () => {
      const { name, table, bytes } = await writer.finish();
      await this.#rename(name, table.id);
      const before = this.#entries.get(table.id);
      if (before !== undefined) await this.#closeFile(before);
      this.#register(table.id, bytes);
      this.#repaired(table.id);
      return { table, release: this.hold([table.id]) };
    });
  }

  async #rename(name: string, id: string): Promise<void> {
    const { files } = this.#options;
    await files.rename(name, fileOf(id)).catch(async (error) => {
      // Perhaps only the sync of the directory has failed. No sweep would find an unregistered file.
      if (!this.#entries.has(id)) await files.remove(fileOf(id)).catch(() => {});
      throw error;
    });
  }

  #repaired(id: string): void {
    if (this.#damaged.delete(id)) this.#options.log(`Data file "${fileOf(id)}" is repaired`);
  }

  #name<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#naming.then(work);
    this.#naming = done.catch(() => {});
    return done;
  }

  #find(id: string): OpenFile {
    const entry = this.#entries.get(id);
    if (entry !== undefined) return entry;
    // The reader belongs to a state that has since been replaced.
    throw new CarillonError("behind", `Cannot read data file "${fileOf(id)}": it is gone`, {
      retryable: true,
    });
  }

  #register(id: string, bytes: number): void {
    this.#entries.set(id, { bytes, number: this.#numbers++, opened: null, users: 0, onIdle: () => {} });
  }

  #open(id: string, entry: OpenFile): Promise<DiskFile> {
    if (entry.opened === null) {
      const opened = [...this.#entries.values()].filter((one) => one.opened !== null);
      const idle = opened.find(({ users }) => users === 0);
      if (opened.length >= openMax && idle !== undefined) void this.#closeFile(idle);
      entry.opened = this.#options.files.open(fileOf(id));
      entry.opened.catch(() => entry.opened = null);
    }
    return entry.opened;
  }

  /** Closes the file once no read is in progress. */
  async #closeFile(entry: OpenFile): Promise<void> {
    const { opened } = entry;
    if (opened === null) return;
    if (entry.users > 0) await new Promise<void>((resolve) => entry.onIdle = resolve);
    if (entry.opened === opened) entry.opened = null;
    await opened.then((file) => file.close()).catch(() => {});
  }
}

/** The end of a stretch of items that can be read together. */
export function stretch(ends: Uint32Array, from: number): number {
  const start = startOf(ends, from);
  let to = from + 1;
  while (to < ends.length && ends[to]! - start <= stretchBytes) to++;
  return to;
}

/** The first item that begins at this byte or later. */
export function firstFrom(ends: Uint32Array, byte: number): number {
  let low = 0;
  let high = ends.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (startOf(ends, middle) < byte) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function startOf(ends: Uint32Array, item: number): number {
  return item === 0 ? 0 : ends[item - 1]!;
}
