/**
 * An unfinished checkpoint file. It is written by this node piece by piece, or fetched from peers, which may
 * go on after a restart.
 */
import type { Disk, DiskFile } from "../runtime.ts";

/** The part of a disk that checkpoints use. */
export type Files = Pick<Disk, "list" | "read" | "size" | "preallocate" | "open" | "remove" | "rename">;

/** Written bytes are synced after this many, because a larger sync would hold up those of the journal. */
const syncEveryBytes = 4 << 20;

export class Part {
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

  static async create(files: Files, name: string): Promise<Part> {
    await files.preallocate(name, 0);
    return new Part(files, name, await files.open(name), 0);
  }

  /** Goes on after the first `bytes` of an existing file. */
  static async resume(files: Files, name: string, bytes: number): Promise<Part> {
    return new Part(files, name, await files.open(name), bytes);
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

  /** Keeps the unfinished file for another try. */
  async leave(): Promise<void> {
    await this.#close();
  }

  async discard(): Promise<void> {
    await this.#close().catch(() => {});
    await this.#files.remove(this.name).catch(() => {});
  }

  /** Only once: soon afterwards, the system may have given the same number to another file. */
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
