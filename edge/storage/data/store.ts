/**
 * The storage of a node's replicas. Full data files are written to disk while they are still served from memory.
 * The newest stay in memory as space allows, and reads of the others are cached.
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import type { DataFiles, Storage } from "../../../services/machines/store/data_files.ts";
import { isDead } from "../../../services/machines/store/snapshot.ts";
import { borrowPart } from "../../../services/memory/copy.ts";
import type { DataHealth } from "../../health/health.ts";
import { describeSystemError, isDiskFull } from "../../runtime/system_errors.ts";
import { Cache } from "./cache.ts";
import { DataDirectory, type DirectoryOptions, firstFrom, startOf } from "./directory.ts";
import type { DataWriter } from "./writer.ts";

export interface DataStoreOptions extends DirectoryOptions {
  /** Size of the read cache. The newest files may take the same amount again. */
  readonly cacheBytes: number;
  /** Resolves when a failed write should be retried. */
  readonly retry: () => Promise<void>;
  /** Fetches a damaged file from peers. */
  readonly repair: (id: string) => Promise<Repair>;
  /** Called when a file becomes full, and when all full files are on disk. */
  readonly onProgress: () => void;
  readonly collectGarbage?: (() => void) | undefined;
}

export interface Repair {
  /** Some or all of the file was recovered. */
  readonly isBetter: boolean;
  /** The error for reads of what is still damaged, if a later repair may recover that. */
  readonly pending?: CarillonError;
}

const itemsMax = 2 ** 24;
/**
 * A garbage collection is requested each time this much has been written. Commands stay in memory until several
 * more megabytes have arrived, so the runtime promotes them to the old generation, which it collects only at three
 * times the live size.
 */
const collectedBytes = 64 << 20;
/** Read-ahead size for sequential reads. */
const blockBytes = 128 << 10;
/**
 * Access is sequential after this many consecutive reads near the one before. One in a hundred random reads is near too,
 * and a block has a hundred small items, which would evict useful ones.
 */
const sequentialReads = 2;

export class DataStore extends DataDirectory implements Storage {
  readonly #options: DataStoreOptions;
  readonly #cache: Cache;
  /** Files that are on the disk and in memory, oldest first. */
  readonly #inMemory: { readonly file: DataFile; readonly bytes: number }[] = [];
  #memory = 0;
  readonly #writing = new Map<DataFile, Promise<void>>();
  #written: Promise<void> = Promise.resolve();
  readonly #reading = new Map<number, Promise<Uint8Array>>();
  /** The reject functions of callers that wait for files to be written. */
  readonly #waiting = new Set<(error: unknown) => void>();
  /** The most recently read block. */
  #last: { readonly file: DataFile | null; readonly block: number } = { file: null, block: 0 };
  #nearReads = 0;
  /** Damaged files that are being fetched from other nodes. */
  readonly #repairing = new Map<string, Promise<Repair>>();
  /** Reference counts of pinned files, which may not have a name yet. */
  readonly #pins = new Map<DataFile, number>();
  readonly #pinnedStates = new Map<DataFiles, number>();
  #unwritten = 0;
  /** Bytes written since the last garbage collection request. */
  #uncollected = 0;
  #closed = false;

  constructor(options: DataStoreOptions) {
    super(options);
    this.#options = options;
    this.#cache = new Cache(options.cacheBytes);
  }

  /** Bytes of full files that are in memory only. */
  get unwrittenBytes(): number {
    return this.#unwritten;
  }

  /** No full file waits for another one to be written. */
  get keepsUp(): boolean {
    return this.#writing.size <= 1;
  }

  stats(): DataHealth {
    const { hits, misses, bytes } = this.#cache;
    return { files: this.ids.length, bytes: this.bytes, cachedBytes: bytes + this.#memory, hits, misses };
  }

  /** Frees the memory of everything that can be read from the disk again. */
  dropCaches(): void {
    this.#cache.clear();
    for (const { file } of this.#inMemory.splice(0)) file.release();
    this.#memory = 0;
  }

  override async close(): Promise<void> {
    this.#closed = true;
    await this.#written;
    await super.close();
  }

  keep(file: DataFile): void {
    const { bytes } = file;
    this.#unwritten += bytes;
    const written = this.#written.then(() => this.#write(file)).then(() => {
      this.#unwritten -= bytes;
      this.#writing.delete(file);
      if (this.#writing.size === 0) this.#options.onProgress();
    });
    this.#writing.set(file, written);
    this.#written = written;
    this.#options.onProgress();
  }

  /** Resolves once these files are on disk. Throws `closed`, or the disk error if one cannot be written. */
  async written(files: readonly DataFile[]): Promise<void> {
    const writing = files.flatMap((file) => this.#writing.get(file) ?? []);
    if (writing.length > 0) {
      await new Promise<void>((resolve, reject) => {
        this.#waiting.add(reject);
        void Promise.all(writing).then(() => resolve()).finally(() => this.#waiting.delete(reject));
      });
    }
    if (this.#closed) throw new CarillonError("closed", "Cannot wait for data files: this node is closed");
  }

  /** Keeps files of a replica from being removed, written or not, until the returned function is called. */
  pin(files: readonly DataFile[]): () => void {
    return this.keepWhile(this.#pins, files);
  }

  /** Pins all files of a state that is being restored, until the returned function is called. */
  pinState(files: DataFiles): () => void {
    return this.keepWhile(this.#pinnedStates, [files]);
  }

  override async sweep(needed: () => ReadonlySet<string>): Promise<void> {
    await super.sweep(() => {
      const files = [...this.#pins.keys(), ...[...this.#pinnedStates.keys()].flatMap(({ full }) => full)];
      return new Set([...needed(), ...files.flatMap(({ stored }) => stored === null ? [] : [stored.id])]);
    });
  }

  read(file: DataFile, item: number): Uint8Array | Promise<Uint8Array> {
    const key = this.numberOf(file.stored!.id) * itemsMax + item;
    const cached = this.#cache.get(key);
    if (cached !== undefined) return cached;
    const reading = this.#reading.get(key);
    if (reading !== undefined) return reading;
    // Read ahead if access is sequential.
    const { ends } = file.stored!;
    const block = Math.floor(startOf(ends, item) / blockBytes);
    const isNear = this.#last.file === file && Math.abs(block - this.#last.block) <= 1;
    this.#last = { file, block };
    this.#nearReads = isNear ? this.#nearReads + 1 : 0;
    const isSequential = this.#nearReads >= sequentialReads;
    const from = isSequential ? firstFrom(ends, block * blockBytes) : item;
    const to = isSequential ? Math.max(item + 1, firstFrom(ends, (block + 1) * blockBytes)) : item + 1;
    const items = this.itemsOf(file.stored!, from, to);
    for (let each = from; each < to; each++) {
      const near = key + each - item;
      const isWanted = each === item ||
        file.isLive(each) && !this.#reading.has(near) && !this.#cache.has(near);
      if (isWanted) this.#remember(near, file, each, items, each - from);
    }
    return this.#reading.get(key)!;
  }

  /** Caches an item once it has been read, perhaps together with others. */
  #remember(key: number, file: DataFile, item: number, read: Promise<Uint8Array[]>, index: number): void {
    const keep = (view: Uint8Array): Uint8Array => {
      // A view would retain the whole array.
      const bytes = view.slice();
      this.#cache.set(key, bytes);
      this.#reading.delete(key);
      return bytes;
    };
    // This item may be intact even if a neighbour is damaged.
    const alone = (): Promise<Uint8Array> =>
      this.items(file, item, item + 1).finally(() => this.#reading.delete(key)).then(([view]) => keep(view!));
    const one = read.then((all) => keep(all[index]!), alone);
    this.#reading.set(key, one);
    // A read-ahead may have no caller waiting for it.
    one.catch(() => {});
  }

  /**
   * As `itemsOf`. If the file is damaged here, it is fetched from other nodes first. Throws `corrupt` only if they
   * cannot help later either, or if the caller `cannotWait` for them.
   */
  async items(
    file: DataFile,
    from: number,
    to: number,
    dead?: Uint8Array,
    cannotWait = false,
  ): Promise<Uint8Array[]> {
    const table = file.stored!;
    try {
      return await this.itemsOf(table, from, to, dead);
    } catch (error) {
      if (this.#closed || error instanceof CarillonError && error.code !== "corrupt") throw error;
      this.noteDamage(table.id, describeSystemError(error));
      const { isBetter, pending } = await this.#repairFile(table.id);
      const fail = (damage: unknown): never => {
        throw pending === undefined || cannotWait ? damage : pending;
      };
      return isBetter ? await this.itemsOf(table, from, to, dead).catch(fail) : fail(error);
    }
  }

  #repairFile(id: string): Promise<Repair> {
    let repairing = this.#repairing.get(id);
    if (repairing === undefined) {
      repairing = this.#options.repair(id).catch(failRepair).finally(() => this.#repairing.delete(id));
      this.#repairing.set(id, repairing);
    }
    return repairing;
  }

  /** Writes a full file, retrying until it succeeds or the file is no longer needed. */
  async #write(file: DataFile): Promise<void> {
    const { pause, retry, log } = this.#options;
    let hasFailed = false;
    while (!this.#closed && (!file.isDropped || this.#pins.has(file))) {
      let writer: DataWriter | null = null;
      try {
        writer = await this.begin();
        const room = { bytes: new Uint8Array(0), at: 0 };
        for (let item = 0; item < file.count; item++) {
          const isSkipped = isDead(file.skipped!, item);
          if (!isSkipped) file.locate(item, room);
          writer.add(isSkipped ? null : borrowPart(room.bytes, room.at, file.size(item)));
          if (!writer.isFull) continue;
          await writer.flush();
          await pause();
        }
        const { table, release } = await this.finish(writer);
        const { id, ends, sums } = table;
        file.stored = { id, ends, sums };
        // The replica now references the file by name.
        release();
        this.#keepInMemory(file);
        this.#collectAfter(file.bytes);
        return;
      } catch (error) {
        await writer?.discard();
        if (this.#closed) return;
        if (!hasFailed) log(`Cannot write a data file: ${describeSystemError(error)}; retrying`);
        hasFailed = true;
        for (const reject of this.#waiting) reject(error);
        await retry();
      }
    }
  }

  #collectAfter(bytes: number): void {
    this.#uncollected += bytes;
    if (this.#uncollected < collectedBytes) return;
    this.#uncollected = 0;
    this.#options.collectGarbage?.();
  }

  /** Keeps the file in memory, and evicts the oldest files that exceed the limit. */
  #keepInMemory(file: DataFile): void {
    const bytes = file.heldBytes;
    this.#inMemory.push({ file, bytes });
    this.#memory += bytes;
    while (this.#memory > this.#options.cacheBytes) {
      const oldest = this.#inMemory.shift()!;
      this.#memory -= oldest.bytes;
      oldest.file.release();
    }
  }
}

/** Not `disk-full`, after which a forwarded write tries the next replica: the read may be for the result of an applied one. */
function failRepair(cause: unknown): never {
  // A raw EIO would count as damage that no peer can repair.
  const isOfSystem = /^E[A-Z]+$/.test((cause as { readonly code?: string } | null)?.code ?? "");
  if (!isDiskFull(cause) && !isOfSystem) throw cause;
  throw errorFrom(
    "behind",
    isDiskFull(cause)
      ? {
        action: "repair a damaged data file",
        text: "the disk is full; free some space, or ask another node",
      }
      : {
        kind: "damaged-file",
        action: "repair a damaged data file yet",
        text: `${describeSystemError(cause)}; try again, or ask another node`,
      },
    { retryable: true, cause },
  );
}
