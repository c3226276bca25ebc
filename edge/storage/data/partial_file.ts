/** A partial checkpoint or data file, written locally or fetched from peers. A fetch can resume after a restart. */
import type { Disk, DiskFile } from "../../runtime.ts";

/** The subset of a disk that checkpoints and data files use. */
export type Files = Pick<Disk, "list" | "read" | "size" | "preallocate" | "open" | "remove" | "rename">;

/** Syncs after this many bytes, because a larger sync would delay those of the journal. */
const syncEveryBytes = 4 << 20;

export class PartialFile {
  readonly name: string;
  bytes: number;
  readonly #files: Files;
  readonly #file: DiskFile;
  #unsynced = 0;
  #isOpen = true;

  private constructor(files: Files, name: string, file: DiskFile, bytes: number) {
    this.#files = files;
    this.name = name;
    this.#file = file;
    this.bytes = bytes;
  }

  static async create(files: Files, name: string): Promise<PartialFile> {
    await files.preallocate(name, 0);
    return new PartialFile(files, name, await files.open(name), 0);
  }

  /** Resumes after the first `bytes` of an existing file. */
  static async resume(files: Files, name: string, bytes: number): Promise<PartialFile> {
    return new PartialFile(files, name, await files.open(name), bytes);
  }

  /** `uncached`: see `DiskFile.writeUncached`. */
  async append(bytes: Uint8Array, uncached = false): Promise<void> {
    const write = (uncached ? this.#file.writeUncached : undefined) ?? this.#file.write;
    await new Promise<void>((resolve, reject) =>
      write.call(this.#file, this.bytes, bytes, (error) => error === null ? resolve() : reject(error))
    );
    this.bytes += bytes.byteLength;
    this.#unsynced += bytes.byteLength;
    if (this.#unsynced >= syncEveryBytes) await this.#sync();
  }

  /** Makes the complete file durable. */
  async finish(): Promise<this> {
    await this.#sync();
    await this.#close();
    return this;
  }

  /** Closes the partial file and keeps it for another attempt. */
  async leave(): Promise<void> {
    await this.#close();
  }

  async discard(): Promise<void> {
    await this.#close().catch(() => {});
    await this.#files.remove(this.name).catch(() => {});
  }

  /** Closes at most once, because the system may reuse the descriptor for another file. */
  async #close(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    await this.#file.close();
  }

  #sync(): Promise<void> {
    this.#unsynced = 0;
    return new Promise((resolve, reject) =>
      this.#file.sync((error) => error === null ? resolve() : reject(error))
    );
  }
}
