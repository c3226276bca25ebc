/**
 * A node's checkpoint files, stored beside the journal or, without a disk, in memory. A file gets its final name
 * only when it is complete and durable. The newest two of each replica are kept.
 */
import type { Resume } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, formatPosition, parsePosition, type Position } from "../../../core/position.ts";
import { Writer } from "../../codec/bytes.ts";
import type { Hash } from "../data/table.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { blockHeaderBytes, Chain, contentBytes, damaged, type Head, readHead, writeHead } from "./blocks.ts";
import { type Contents, writeBody } from "./body.ts";
import { type Files, PartialFile } from "../data/partial_file.ts";

export interface Stored {
  readonly replica: string;
  readonly position: Position;
  /** Changes when a newer checkpoint at the same position takes the name. */
  file: string;
  readonly bytes: number;
  /** The data files that it refers to. */
  readonly files: readonly string[];
  /** Null if its head cannot be read. */
  readonly groups: readonly GroupId[] | null;
  /** In the format of 0.1.0. */
  readonly isOld: boolean;
}

const keptMax = 2;
/** How many bytes a restore reads at a time. */
const readBytes = 1 << 20;

/**
 * Suffix of the older of two checkpoints at the same position. A replica is checkpointed again even if nothing was
 * ordered, to release the log and data files that only its previous checkpoints need.
 */
const copySuffix = ".copy";
const namePattern = /^checkpoint-([\w.-]+)-([0-9a-f]{20})(?:\.copy)?$/;
/** The name of a partly fetched file includes its final size. Position and size identify the offered file. */
const fetchedPattern = /^checkpoint-([\w.-]+)-([0-9a-f]{20})\.(\d+)\.part$/;
const partPattern = /^checkpoint-.*\.part$/;
/**
 * An empty file that exists while a peer's checkpoint may still lack data files. Without it, a missing data file is
 * damage.
 */
const takeoverFile = "takeover";

/** A partly fetched file. */
interface Fetched {
  readonly replica: string;
  readonly position: Position;
  readonly name: string;
}

export class CheckpointStore {
  readonly #files: Files;
  readonly #cluster: string;
  readonly #hash: Hash;
  readonly #log: (message: string) => void;
  #all: Stored[] = [];
  /** No longer used or offered, but still on disk with their data files. */
  #withdrawn: Stored[] = [];
  /** The group that each replica name currently denotes. */
  readonly #homes = new Map<string, GroupId>();
  /** At most one per replica. */
  #fetched: Fetched[] = [];
  #damaged = 0;
  #isInstalling = false;
  /** How many parts of checkpoints peers have read. */
  reads = 0;

  constructor(files: Files, cluster: string, hash: Hash, log: (message: string) => void) {
    this.#files = files;
    this.#cluster = cluster;
    this.#hash = hash;
    this.#log = log;
  }

  /** Finds the checkpoints of these replicas. Deletes incomplete local checkpoints, and keeps partly fetched ones. */
  async open(replicas: readonly string[]): Promise<void> {
    for (const file of await this.#files.list()) {
      if (file === takeoverFile) this.#isInstalling = true;
      const match = namePattern.exec(file) ?? fetchedPattern.exec(file);
      const position = match === null ? null : parsePosition(match[2]!);
      const replica = match === null ? "" : plain(match[1]!);
      if (position !== null && match![3] === undefined) {
        // Invalidated checkpoints are deleted immediately, so the file may be gone.
        const bytes = await this.#files.size(file).catch((error: { code?: string }) => {
          if (error.code !== "ENOENT") {
            this.#log(`Cannot read checkpoint "${file}": ${describeSystemError(error)}`);
          }
          return 0;
        });
        if (bytes > 0) {
          this.#all.push(
            await this.#found({ replica, position, file, bytes, files: [], groups: null, isOld: false }),
          );
        }
      } else if (position !== null && replicas.includes(replica)) {
        this.#fetched.push({ replica, position, name: file });
      } else if (partPattern.test(file)) await this.#files.remove(file);
    }
    for (const replica of replicas) {
      const [newest] = this.of(replica);
      const useful = this.#fetched.filter((one) =>
        one.replica === replica &&
        (newest === undefined || comparePositions(one.position, newest.position) > 0)
      );
      await this.#dropFetched(replica, useful.at(-1)?.name);
    }
  }

  /** A new group may have the name of a removed one. From now on, the checkpoints of that one are not used or offered. */
  assign(replica: string, home: GroupId): void {
    this.#homes.set(replica, home);
  }

  /**
   * The checkpoints of a replica, newest first. Two at the same position have the same order after a restart.
   */
  of(replica: string): Stored[] {
    return this.#all.filter((one) => one.replica === replica && !this.#isForeign(one)).sort((a, b) =>
      comparePositions(b.position, a.position) || a.file.length - b.file.length
    );
  }

  get bytes(): number {
    return this.#all.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** The data files that any checkpoint refers to. */
  get files(): readonly string[] {
    return [...this.#all, ...this.#withdrawn].flatMap(({ files }) => files);
  }

  /** Whether a checkpoint may name data files that have yet to be fetched. */
  get isInstalling(): boolean {
    return this.#isInstalling;
  }

  /** Call this when all checkpoints have their data files and none is being fetched. */
  async finishInstall(): Promise<void> {
    this.#isInstalling = false;
    await this.#files.remove(takeoverFile);
  }

  /** How many files have been found damaged since the process started. */
  get damaged(): number {
    return this.#damaged;
  }

  async write(head: Omit<Head, "cluster" | "isOld">, contents: Contents): Promise<Stored> {
    const file = fileName(head.replica, head.position);
    const part = await PartialFile.create(this.#files, `${file}.part`);
    const chain = new Chain(this.#hash);
    try {
      const writer = new Writer();
      writeHead(writer, { ...head, cluster: this.#cluster, isOld: false });
      await part.append(chain.seal("head", writer.view()));
      await writeBody(part, chain, contents);
      await part.append(chain.seal("end", new Uint8Array(0)));
      return await this.adopt(await part.finish(), { ...head, isOld: false });
    } catch (error) {
      await part.discard();
      throw error;
    }
  }

  /**
   * Starts or resumes receiving a file of `bytes` bytes from peers. Append the bytes unchanged, and `adopt` the
   * complete file. An earlier attempt at the same file is kept as far as its checksums are valid. Attempts at other
   * files are deleted.
   */
  async receive(replica: string, position: Position, bytes: number): Promise<PartialFile> {
    const name = `${fileName(replica, position)}.${bytes}.part`;
    if (!this.#isInstalling) await this.#files.preallocate(takeoverFile, 0);
    this.#isInstalling = true;
    const known = this.#fetched.some((one) => one.name === name);
    await this.#dropFetched(replica, name);
    const whole = known ? await this.#wholeBytes(name, replica, position) : 0;
    if (!known) this.#fetched.push({ replica, position, name });
    return whole === 0
      ? await PartialFile.create(this.#files, name)
      : await PartialFile.resume(this.#files, name, whole);
  }

  /**
   * Registers a complete file as a checkpoint. Deletes all but the two newest, and any partly fetched files. The newest at
   * the position `spared` stays as the second, so that failed installations cannot displace the last usable checkpoint.
   */
  async adopt(
    part: { readonly name: string; readonly bytes: number },
    { replica, position, files, groups, isOld }: Omit<Head, "cluster">,
    spared?: Position,
  ): Promise<Stored> {
    const file = fileName(replica, position);
    // Never overwrite the newest file: two are kept so that damage to one loses nothing.
    const existing = this.#all.find((one) => one.file === file);
    if (existing !== undefined) await this.#renameToCopy(existing);
    await this.#files.rename(part.name, file).catch(async (error) => {
      // Perhaps only the sync of the directory has failed.
      if (!this.#withdrawn.some((one) => one.file === file)) await this.#files.remove(file).catch(() => {});
      throw error;
    });
    this.#fetched = this.#fetched.filter(({ name }) => name !== part.name);
    const stored = { replica, position, file, bytes: part.bytes, files, groups: idsOf(groups), isOld };
    this.#all = [...this.#all, stored];
    const all = this.of(replica);
    const usable = spared &&
      all.find((one) => one !== stored && comparePositions(one.position, spared) === 0);
    const kept = usable ? [stored, usable] : all.slice(0, keptMax);
    for (const old of all) if (!kept.includes(old)) await this.forget(old);
    await this.#dropFetched(replica);
    return stored;
  }

  async #renameToCopy(stored: Stored): Promise<void> {
    const copy = stored.file + copySuffix;
    const onRenamed = (): void => {
      this.#all = this.#all.filter(({ file }) => file !== copy);
      stored.file = copy;
    };
    await this.#files.rename(stored.file, copy).then(onRenamed, async (error) => {
      // As in `adopt`, it may have taken effect.
      if (error.code !== "ENOENT" && !(await this.#files.list()).includes(stored.file)) onRenamed();
      throw error;
    });
  }

  /** Deletes a partial file that is useless or does not fit on the disk. */
  async discard(part: PartialFile): Promise<void> {
    this.#fetched = this.#fetched.filter(({ name }) => name !== part.name);
    await part.discard();
  }

  withdraw(stored: Stored): void {
    this.#all = this.#all.filter((one) => one !== stored);
    if (!this.#withdrawn.includes(stored)) this.#withdrawn.push(stored);
  }

  withdrawnOf(replica: string): Stored[] {
    return this.#withdrawn.filter((one) => one.replica === replica);
  }

  async forget(stored: Stored): Promise<void> {
    this.#withdrawn = this.#withdrawn.filter((one) => one !== stored);
    this.#all = this.#all.filter((one) => one !== stored);
    await this.#files.remove(stored.file);
  }

  /** Like `forget`, but only logs a failure. */
  async tryToForget(stored: Stored): Promise<void> {
    await this.forget(stored).catch((error) =>
      this.#log(`Cannot remove checkpoint "${stored.file}": ${describeSystemError(error)}`)
    );
  }

  async keepOnly(replicas: readonly string[]): Promise<void> {
    for (const one of this.#all) {
      if (!replicas.includes(one.replica) || this.#isForeign(one)) await this.tryToForget(one);
    }
    for (const { replica, name } of this.#fetched) {
      if (replicas.includes(replica)) continue;
      await this.#dropFetched(replica).catch((error) =>
        this.#log(`Cannot remove checkpoint "${name}": ${describeSystemError(error)}`)
      );
    }
  }

  #isForeign({ replica, groups }: Stored): boolean {
    const home = this.#homes.get(replica);
    return home !== undefined && groups !== null && !groups.includes(home);
  }

  /** Deletes a file that `check` found damaged. Rethrows any error other than `corrupt`. */
  async dropDamaged(stored: Stored, error: unknown): Promise<void> {
    if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
    this.#damaged++;
    this.#log(`Checkpoint "${stored.file}" is damaged and will not be used: ${error.message}`);
    await this.forget(stored);
  }

  /** Reads part of the file for a peer. */
  read(stored: Stored, offset: number, length: number): Promise<Uint8Array> {
    this.reads++;
    return this.#files.read(stored.file, offset, Math.min(length, stored.bytes - offset));
  }

  /**
   * Reads a whole file and verifies every block. `body` receives the content after the head. Throws CarillonError
   * `corrupt`.
   */
  async check(
    file: string,
    onHead: (head: Head) => void,
    body: (content: Uint8Array) => void | Promise<void>,
  ): Promise<void> {
    const blocks = new Blocks(this.#files, file, await this.#files.size(file));
    const chain = new Chain(this.#hash);
    for (let first = true;; first = false) {
      const block = await blocks.next();
      const kind = chain.check(block);
      const content = block.subarray(blockHeaderBytes);
      if (first !== (kind === "head")) throw damaged("its head is misplaced");
      if (kind === "head") onHead(this.#ours(readHead(content)));
      else if (kind === "body") await body(content);
      else break;
    }
    if (!blocks.done) throw damaged("it has data after its end block");
  }

  /** Reads and checks only the head. */
  async head({ file, bytes }: Stored): Promise<Head> {
    return this.headOf(await new Blocks(this.#files, file, bytes).next());
  }

  /**
   * Adds the groups and the data files that the checkpoint references. If its head is damaged, the checkpoint and they are
   * unusable.
   */
  async #found(stored: Stored): Promise<Stored> {
    return await this.head(stored).then(
      ({ files, groups, isOld }) => ({ ...stored, files, groups: idsOf(groups), isOld }),
      () => stored,
    );
  }

  /** Reads the head of a complete file that does not have its final name yet. */
  async headOfFile(name: string): Promise<Head> {
    return this.headOf(await new Blocks(this.#files, name, await this.#files.size(name)).next());
  }

  /** Reads the head from a file's first block. Throws CarillonError `corrupt`. */
  headOf(block: Uint8Array): Head {
    if (new Chain(this.#hash).check(block) !== "head") throw damaged("it does not begin with its head");
    return this.#ours(readHead(block.subarray(blockHeaderBytes)));
  }

  /** How many bytes of a partly fetched file are intact blocks of this checkpoint. */
  async #wholeBytes(name: string, replica: string, position: Position): Promise<number> {
    const blocks = new Blocks(this.#files, name, await this.#files.size(name));
    const chain = new Chain(this.#hash);
    let whole = 0;
    try {
      for (; !blocks.done; whole = blocks.at) {
        const block = await blocks.next();
        const kind = chain.check(block);
        if (whole > 0) continue;
        const head = kind === "head" ? this.#ours(readHead(block.subarray(blockHeaderBytes))) : null;
        if (head?.replica !== replica || comparePositions(head.position, position) !== 0) return 0;
      }
    } catch (error) {
      // Bytes that were damaged, or lost in a power failure, are fetched again.
      if (!(error instanceof CarillonError) || error.code !== "corrupt") throw error;
    }
    return whole;
  }

  /** Removes the replica's partly fetched files, except `but`. */
  async #dropFetched(replica: string, but?: string): Promise<void> {
    const stale = this.#fetched.filter((one) => one.replica === replica && one.name !== but);
    this.#fetched = this.#fetched.filter((one) => !stale.includes(one));
    for (const { name } of stale) await this.#files.remove(name);
  }

  #ours(head: Head): Head {
    if (head.cluster !== this.#cluster) throw damaged(`it is for cluster ${JSON.stringify(head.cluster)}`);
    return head;
  }
}

/** Returns a checkpoint's resume point in one group, or undefined if its replica does not include the group. */
export function resumeOf(groups: readonly Resume[], id: number): Resume | undefined {
  return groups.find(({ group }) => group === id);
}

function idsOf(groups: readonly Resume[]): GroupId[] {
  return groups.map(({ group }) => group);
}

/** Reads a file block by block. */
class Blocks {
  readonly #files: Files;
  readonly #file: string;
  readonly #size: number;
  #buffer = new Uint8Array(0);
  #bufferAt = 0;
  #at = 0;

  constructor(files: Files, file: string, size: number) {
    this.#files = files;
    this.#file = file;
    this.#size = size;
  }

  /** The offset after the blocks read so far. */
  get at(): number {
    return this.#at;
  }

  get done(): boolean {
    return this.#at === this.#size;
  }

  async next(): Promise<Uint8Array> {
    const header = await this.#view(blockHeaderBytes);
    const block = await this.#view(blockHeaderBytes + contentBytes(header));
    this.#at += block.byteLength;
    return block;
  }

  async #view(length: number): Promise<Uint8Array> {
    if (this.#at + length > this.#size) throw damaged(`it ends after ${this.#size} bytes, inside a block`);
    const from = this.#at - this.#bufferAt;
    if (from + length <= this.#buffer.byteLength) return this.#buffer.subarray(from, from + length);
    const read = await this.#files.read(
      this.#file,
      this.#at,
      Math.min(Math.max(length, readBytes), this.#size - this.#at),
    );
    if (read.byteLength < length) throw damaged("its file is shorter than it was");
    this.#buffer = read as Uint8Array<ArrayBuffer>;
    this.#bufferAt = this.#at;
    return this.#buffer.subarray(0, length);
  }
}

/**
 * The file name of a checkpoint. Bytes of the replica's name that are not letters, digits, "_" or "-" are
 * written in hexadecimal.
 */
function fileName(replica: string, position: Position): string {
  const name = [...new TextEncoder().encode(replica)].map((byte) => {
    const letter = String.fromCharCode(byte);
    return /[\w-]/.test(letter) ? letter : `.${byte.toString(16).padStart(2, "0")}`;
  }).join("");
  return `checkpoint-${name}-${formatPosition(position)}`;
}

function plain(name: string): string {
  const bytes: number[] = [];
  for (let at = 0; at < name.length; at++) {
    if (name[at] === ".") {
      bytes.push(parseInt(name.slice(at + 1, at + 3), 16));
      at += 2;
    } else bytes.push(name.charCodeAt(at));
  }
  return new TextDecoder().decode(Uint8Array.from(bytes));
}
