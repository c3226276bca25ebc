/**
 * The data files of one replica. Its services add items and keep their addresses. New items go to the active file;
 * when that is full, it is handed to the storage and a new one is started.
 *
 * File boundaries depend only on the commands. Replicas that have applied the same commands therefore usually have
 * identical files, and can fetch them from each other.
 */
import { assert } from "../../../core/assert.ts";
import { Hash } from "../../memory/hash.ts";
import { DataFile, type Extract, type Room, type StoredItems } from "./data_file.ts";
import { type Job, planCompaction } from "./compaction.ts";
import { metadataBytesMax } from "./metadata.ts";

/** Where full files are kept. Without one, they stay in memory. */
export interface Storage {
  /** A file is full, and can be written to the disk. */
  keep(file: DataFile): void;
  /** An item that is not in memory, with its head. */
  read(file: DataFile, item: number): Uint8Array | Promise<Uint8Array>;
  /**
   * Reads consecutive items of a file that is not in memory, for bulk readers; `to` is exclusive. Items marked in
   * `dead` may be damaged.
   */
  items(file: DataFile, from: number, to: number, dead?: Uint8Array): Promise<readonly Uint8Array[]>;
  /** Keeps files from being removed until the returned function is called. */
  pin(files: readonly DataFile[]): () => void;
}

/** What retains items: the history, or the messages. It finds them by address alone. */
export interface Keeper {
  /** See `DataFiles.beforeFull`. */
  fill?(): void;
  /** A compacted file is about to be dropped, after which `follow` no longer knows its addresses. */
  leave(file: DataFile): void;
  /** A retained item cannot be read, and must be freed by the keeper that has it. */
  lose(address: number): void;
}

export interface DataFilesOptions {
  /** A file is full with this many bytes. Must be the same at every node. */
  readonly fileBytes: number;
  /** The checksum of an item. It must match the one that the storage writes. */
  readonly checksum?: (bytes: Uint8Array) => number;
}

/** An address is `slot * itemsMax + item`, and is below 2^48. */
export const itemsMax = 2 ** 24;
/** The remainder of a number this large would take a floating-point division. */
const itemMask = itemsMax - 1;
const noBytes = new Uint8Array(0);
const usualBytes = 16 << 20;

export class DataFiles implements Room {
  /** The location of the item that was last added, located or unlocked. */
  bytes: Uint8Array = noBytes;
  at = 0;
  /** The number of files sealed since the process started. */
  filled = 0;
  /** Pending compactions, which reclaim the space of dead items. */
  jobs: readonly Job[] = [];
  /** By service number. */
  readonly keepers = new Map<number, Keeper>();
  readonly #options: DataFilesOptions;
  #storage: Storage | null = null;
  /** By slot. */
  readonly #files: (DataFile | null)[] = [];
  #open: DataFile;
  /** In the order in which they were sealed or adopted, which a restore preserves. */
  #full: readonly DataFile[] = [];
  /** Bytes added since the last file was sealed. */
  #grown = 0;
  /** Bytes freed since then. */
  #freed = 0;
  /** What `unexamined` has beyond `#freed`. Unlike that, it may differ between nodes. */
  #carried = 0;
  #fill: () => void = () => {};
  /** While a checkpoint is loaded: the bytes of metadata that it has added, and the file for those that the active one has no room for. */
  #loading: { bytes: number; overflow: DataFile | null } | null = null;

  constructor(options: DataFilesOptions = { fileBytes: usualBytes }) {
    this.#options = options;
    this.#open = this.#add(null);
  }

  /** An empty set with the same options and storage, for a state that replaces this one. */
  another(): DataFiles {
    const files = new DataFiles(this.#options);
    files.#storage = this.#storage;
    return files;
  }

  storeIn(storage: Storage): void {
    this.#storage = storage;
  }

  /** All files except the active one. */
  get full(): readonly DataFile[] {
    return this.#full;
  }

  /** The active file, which takes new items. */
  get newest(): DataFile {
    return this.#open;
  }

  get storage(): Storage | null {
    return this.#storage;
  }

  get heldBytes(): number {
    return this.#files.reduce((sum, file) => sum + (file?.heldBytes ?? 0), 0);
  }

  /** `fill` is called before a file is sealed, so that a service can add the items it has buffered. */
  beforeFull(fill: () => void): void {
    this.#fill = fill;
  }

  /** Counts bytes that a service has buffered and will add later as an item. */
  announce(bytes: number): void {
    this.#grown += bytes;
  }

  /**
   * Allocates an item at `bytes` and `at`, and returns its address. `announced`: its bytes that were already counted.
   */
  add(size: number, announced = 0): number {
    this.#grown += size - announced;
    return this.#open.slot * itemsMax + this.#open.add(size, this);
  }

  /**
   * Like `add`, for a metadata item. `at` points after the tag, where the caller writes `headBytes`, and then `bodyBytes`, which a
   * restore does not read.
   */
  addMetadata(tag: number, headBytes: number, announced = 0, bodyBytes = 0): number {
    assert(headBytes <= metadataBytesMax, "Cannot add a metadata item: its head is too long");
    const size = 3 + headBytes + bodyBytes;
    if (this.#loading === null) this.#grown += size - announced;
    const file = this.#fileForMetadata(size);
    const item = file.add(size, this);
    file.markMetadata(item);
    this.bytes[this.at++] = headBytes + 1;
    this.bytes[this.at++] = (headBytes + 1) >>> 8;
    this.bytes[this.at++] = tag;
    return this.address(file, item);
  }

  /** Until `endLoading`, metadata items do not count towards the active file, which thus ends where those of other replicas do. */
  beginLoading(): void {
    this.#loading = { bytes: 0, overflow: null };
  }

  endLoading(): void {
    if (this.#loading?.overflow) this.#seal(this.#loading.overflow);
    this.#loading = null;
  }

  #fileForMetadata(size: number): DataFile {
    const loading = this.#loading;
    if (loading === null || (loading.bytes += size) <= this.fileBytes / 4) return this.#open;
    if (loading.overflow !== null && loading.overflow.liveBytes >= this.fileBytes) {
      this.#seal(loading.overflow);
      loading.overflow = null;
    }
    return loading.overflow ??= this.#add(null);
  }

  /** Points `bytes` and `at` at an item, if it is in memory. */
  locate(address: number): boolean {
    return this.fileOf(address).locate(address % itemsMax, this);
  }

  size(address: number): number {
    return this.fileOf(address).size(address & itemMask);
  }

  /** An item that is not in memory. */
  read(address: number): Uint8Array | Promise<Uint8Array> {
    const [file, item] = [this.fileOf(address), address % itemsMax];
    const read = this.#storage!.read(file, item);
    if (!(read instanceof Promise) || !file.isRetained(item)) return read;
    return read.catch((error) => {
      this.giveUp(file, item, error);
      throw error;
    });
  }

  /** If the error shows that a retained item is damaged, shortens the history so that it is not needed. Returns whether it did. */
  giveUp(file: DataFile, item: number, error: unknown): boolean {
    const code = (error as { readonly code?: unknown } | null)?.code;
    if (code !== "corrupt" && code !== "EIO" || !file.isRetained(item)) return false;
    for (const keeper of this.keepers.values()) keeper.lose(this.address(file, item));
    return !file.isLive(item);
  }

  checksum(address: number): number {
    const file = this.fileOf(address);
    const item = address % itemsMax;
    if (file.stored !== null) return file.stored.sums[item]!;
    file.locate(item, this);
    const bytes = this.bytes.subarray(this.at, this.at + file.size(item));
    return this.#options.checksum?.(bytes) ?? parseInt(new Hash().bytes(bytes).digest().slice(0, 8), 16);
  }

  isLive(address: number): boolean {
    return this.fileOf(address).isLive(address % itemsMax);
  }

  isRetained(address: number): boolean {
    return this.fileOf(address).isRetained(address % itemsMax);
  }

  /** Takes a live item out of the state, and keeps it for the history. */
  retain(address: number): void {
    this.fileOf(address).retain(address & itemMask);
  }

  /** The present address of an item that a running compaction may have copied. */
  follow(address: number): number {
    const copy = this.fileOf(address).copies?.[address & itemMask] ?? -1;
    return copy < 0 ? address : copy;
  }

  /** Marks the item as dead. */
  free(address: number): void {
    this.#freed += this.size(address);
    this.fileOf(address).free(address & itemMask);
  }

  /** To be called after each command. */
  settle(): void {
    const { fileBytes } = this.#options;
    if (this.#grown < fileBytes) {
      // A workload that only deletes must reclaim space too.
      if (this.#freed >= fileBytes) this.#choose();
      return;
    }
    this.#fill();
    for (const keeper of this.keepers.values()) keeper.fill?.();
    const file = this.#open;
    this.#grown = 0;
    this.filled++;
    this.#open = this.#add(null);
    this.#seal(file);
    this.#choose();
  }

  #seal(file: DataFile): void {
    file.seal();
    this.#full = [...this.#full, file];
    this.#storage?.keep(file);
  }

  #choose(): void {
    this.#carried += this.#freed;
    this.#freed = 0;
    if (this.jobs.length === 0) this.examine();
  }

  /** Bytes that were freed since `jobs` were last chosen. */
  get unexamined(): number {
    return this.#carried + this.#freed;
  }

  get fileBytes(): number {
    return this.#options.fileBytes;
  }

  /** Recomputes `jobs`, without waiting for a command. None of them may be running. */
  examine(isDiskFull = false): void {
    this.#carried = -this.#freed;
    this.jobs = planCompaction(this.#full, this.#options.fileBytes, isDiskFull);
  }

  /** Adds a file that is on disk. All its items start as dead. */
  adopt({ id, ends, sums }: StoredItems): DataFile {
    // Copies only these fields, so that the rest of the table can be collected.
    const file = this.#add({ id, ends, sums });
    this.#full = [...this.#full, file];
    return file;
  }

  fileOf(address: number): DataFile {
    return this.#files[Math.floor(address / itemsMax)]!;
  }

  address(file: DataFile, item: number): number {
    return file.slot * itemsMax + item;
  }

  /** Marks the item at `from` as dead, and its copy at `to` as live. */
  move(from: number, to: number): void {
    const [file, item] = [this.fileOf(from), from % itemsMax];
    this.fileOf(to).revive(to % itemsMax);
    if (file.isRetained(item)) this.retain(to);
    if (file.isMetadata(item)) this.fileOf(to).markMetadata(to % itemsMax);
    file.free(item);
    (file.copies ??= new Float64Array(file.count).fill(-1))[item] = to;
  }

  /** Drops a file without live items. */
  drop(file: DataFile): void {
    assert(file.liveBytes === 0 && file !== this.#open, "Cannot drop a data file: it is still needed");
    if (file.copies !== null) this.keepers.forEach((keeper) => keeper.leave(file));
    file.copies = null;
    file.isDropped = true;
    this.#files[file.slot] = null;
    this.#full = this.#full.filter((one) => one !== file);
  }

  /** Called when another state replaces this one, so that pending files need not be written. */
  abandon(): void {
    for (const file of this.#full) file.isDropped = true;
  }

  /** Captures the current files, the active one last. */
  extract(
    hasMetadata = false,
  ): { readonly files: readonly Extract[]; readonly grown: number; readonly freed: number } {
    return {
      files: [...this.full, this.#open].map((file) => file.extract(file === this.#open, hasMetadata)),
      grown: this.#grown,
      freed: this.#freed,
    };
  }

  /** Restores the counters of the active file; see `add`. */
  resume(grown: number, freed: number): void {
    this.#grown = grown;
    this.#freed = freed;
  }

  #add(stored: StoredItems | null): DataFile {
    const vacant = this.#files.indexOf(null);
    const slot = vacant === -1 ? this.#files.length : vacant;
    return this.#files[slot] = new DataFile(slot, stored);
  }
}
