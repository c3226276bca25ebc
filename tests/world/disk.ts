/**
 * A disk with a page cache. On power loss, each unsynced sector is lost, torn or kept. A killed process loses only its
 * writes in flight. Faults make the disk slow, full or failing. Unwritten sectors read as zeros and use no memory.
 */
import type { Millis } from "../../core/ids.ts";
import { CarillonError } from "../../core/errors.ts";
import type { Disk, DiskFile } from "../../edge/runtime.ts";
import type { Prng } from "../sim/prng.ts";
import type { Buggify, Point } from "./buggify.ts";
import type { Incarnation } from "./machine.ts";

export const sectorBytes = 4_096;
const youngSyncs = 4;
const dataPattern = /^data-[0-9a-f]{32}$/;

type Done = (error: Error | null) => void;
type Sectors = Map<number, Uint8Array>;

interface File {
  size: number;
  /** The content as processes see it, up to the last byte that was ever written. */
  seen: Uint8Array;
  /** The content after a power loss. These arrays are never written to again. */
  readonly safe: Sectors;
  /** Sectors that are written but not yet durable. */
  readonly dirty: Set<number>;
  /** When each write was made that no completed sync covers. */
  unsynced: Millis[];
  /** The original content of corrupted sectors. */
  readonly originals: Sectors;
}

export interface DiskFaults {
  readonly syncMinMs: Millis;
  readonly syncTypicalMs: Millis;
  /** Shares of the unsynced sectors that a power loss tears and keeps whole. The rest are lost. */
  readonly torn: number;
  readonly whole: number;
  /** A slow disk delays only the syncs of the journal, so a node with `async` keeps acknowledging. */
  readonly slowsOnlyJournalSyncs?: boolean;
}

export interface DiskEvents {
  /** These bytes of the journal have become durable. A data file alone does not restore a value. */
  onSafe(bytes: Uint8Array): void;
  /** A process has asked to write these bytes. */
  onWritten?(bytes: Uint8Array): void;
}

export class SimDisk {
  readonly root: string;
  faults: DiskFaults;
  /** Added to every write and sync while it lasts. */
  slowMs: Millis = 0;
  full = false;
  /** The operations that have failed for lack of space. */
  refusals = 0;
  /** The next sync fails, and half of its sectors are silently marked clean. */
  failSync = false;
  failWrite = false;
  #files = new Map<string, File>();
  #replaced = new Map<string, File>();
  readonly #prng: Prng;
  readonly #buggify: Buggify;
  readonly #events: DiskEvents;
  /** Sectors that the last few syncs of the journal made durable. */
  readonly #young: { readonly file: File; readonly sectors: readonly number[] }[] = [];
  #locked = false;

  constructor(root: string, faults: DiskFaults, prng: Prng, buggify: Buggify, events: DiskEvents) {
    this.#buggify = buggify;
    this.root = root;
    this.faults = faults;
    this.#prng = prng;
    this.#events = events;
  }

  get names(): string[] {
    return [...this.#files.keys()];
  }

  /** The time of the oldest write to the journal that is not durable; Infinity if all are. */
  get unsyncedSince(): Millis {
    const journal = [...this.#files].filter(([name]) => name.startsWith("journal-"));
    return Math.min(...journal.map(([, { unsynced }]) => unsynced[0] ?? Infinity));
  }

  /** The disk as this process sees it. */
  open(incarnation: Incarnation): Disk {
    return {
      root: this.root,
      list: () => this.#later(incarnation, 0.05, () => [...this.#files.keys()]),
      read: (file, offset, length) =>
        this.#later(
          incarnation,
          0.1 + this.#injectedMs("slow-read", 50),
          () => readFrom(this.#file(file), offset, length),
        ),
      size: (file) => this.#later(incarnation, 0.02, () => this.#file(file).size),
      preallocate: (file, bytes) => this.#preallocate(incarnation, file, bytes),
      open: (file) => this.#later(incarnation, 0.02, () => this.#open(incarnation, file)),
      replace: (file, bytes) => this.#later(incarnation, this.#syncMs(), () => this.#replace(file, bytes)),
      rename: (file, name) =>
        this.#later(incarnation, 0.2, () => {
          this.#files.set(name, this.#file(file));
          this.#files.delete(file);
        }),
      place: (file) => this.#later(incarnation, 0.02, () => `${this.root} ${file}`),
      remove: (file) => this.#later(incarnation, 0.2, () => void this.#files.delete(file)),
      lock: () => this.#lock(),
    };
  }

  /** What a power loss leaves of a sector; null if it was never written. */
  safe(name: string, sector: number): Uint8Array | null {
    return this.#files.get(name)?.safe.get(sector) ?? null;
  }

  /** What processes see of a file, one character for each byte. */
  text(name: string): string {
    const { seen } = this.#file(name);
    return Buffer.from(seen.buffer, seen.byteOffset, seen.byteLength).toString("latin1");
  }

  /** Creates an empty file, as an operator would. */
  touch(name: string): void {
    this.#files.set(name, newFile(0));
  }

  /** Removes everything, as if the disk had been replaced. */
  wipe(): void {
    [this.#replaced, this.#files] = [this.#files, new Map()];
    this.#young.length = 0;
  }

  /** Undoes the last `wipe`, and discards what was written since. */
  putBack(): void {
    this.#files = this.#replaced;
    this.#young.length = 0;
  }

  /**
   * Flips one durable bit and returns its location. The journal's newest writes get at most one, because in a recycled
   * segment more can be indistinguishable from a torn tail.
   */
  flip(prng: Prng): string | null {
    const places = [...this.#files].map(([name, file]) => {
      const young = new Set(
        this.#young.filter((each) => each.file === file).flatMap(({ sectors }) => sectors),
      );
      if (![...young].some((sector) => file.originals.has(sector))) young.clear();
      return { name, file, old: [...file.safe.keys()].filter((sector) => !young.has(sector)) };
    }).filter(({ old }) => old.length > 0);
    const journal = places.filter(({ name }) => name.startsWith("journal-"));
    if (places.length === 0) return null;
    const { name, file, old } = prng.pick(journal.length > 0 && prng.chance(0.6) ? journal : places);
    return flipIn(prng, name, file, prng.pick(old));
  }

  /** Discards what the journal's last syncs made durable. This is indistinguishable from a torn tail. */
  cutTail(prng: Prng): void {
    const cut = this.#young.splice(prng.int(this.#young.length));
    for (const { file, sectors } of cut) {
      for (const sector of sectors) {
        file.safe.delete(sector);
        file.seen.fill(0, sector * sectorBytes, (sector + 1) * sectorBytes);
      }
    }
  }

  /** Flips one bit in the newest checkpoint of a replica that has an older one, and returns its location. */
  spoil(prng: Prng): string | null {
    const ending = /-[0-9a-f]{20}(\.copy)?$/;
    const all = [...this.#files.keys()].filter((name) => name.startsWith("checkpoint-") && ending.test(name))
      .sort();
    const replicaOf = (name: string): string => name.replace(ending, "");
    const spare = all.filter((name, index) =>
      replicaOf(name) !== replicaOf(all[index + 1] ?? "") &&
      replicaOf(name) === replicaOf(all[index - 1] ?? "")
    );
    if (spare.length === 0) return null;
    const name = prng.pick(spare);
    const file = this.#files.get(name)!;
    return flipIn(prng, name, file, prng.pick([...file.safe.keys()]));
  }

  /** Flips one bit in a data file that is intact `elsewhere`, and returns its location. */
  rot(prng: Prng, elsewhere: (name: string) => boolean): string | null {
    const names = [...this.#files.keys()].filter((name) => dataPattern.test(name) && elsewhere(name));
    if (names.length === 0) return null;
    const name = prng.pick(names);
    const file = this.#files.get(name)!;
    return flipIn(prng, name, file, prng.pick([...file.safe.keys()]));
  }

  /** Whether the file exists and is intact. */
  hasWhole(name: string): boolean {
    return this.#files.get(name)?.originals.size === 0;
  }

  /** Repairs the corrupt data files that are not intact `elsewhere`, and returns their names. */
  restore(elsewhere: (name: string) => boolean): string[] {
    const lost = [...this.#files].filter(([name, { originals }]) =>
      originals.size > 0 && dataPattern.test(name) && !elsewhere(name)
    );
    for (const [, { originals, safe, seen }] of lost) {
      for (const [sector, bytes] of originals) {
        safe.set(sector, bytes);
        seen.set(bytes, sector * sectorBytes);
      }
      originals.clear();
    }
    return lost.map(([name]) => name);
  }

  processEnded(): void {
    this.#locked = false;
  }

  losePower(): void {
    const { torn, whole } = this.faults;
    for (const file of this.#files.values()) {
      for (const sector of file.dirty) {
        const chance = this.#prng.unit();
        const written = sectorOf(file, sector);
        if (chance < whole) file.safe.set(sector, written);
        else if (chance < whole + torn) {
          file.safe.set(sector, tear(file.safe.get(sector), written, this.#prng.between(1, 7) * 512));
        }
      }
      file.dirty.clear();
      file.unsynced = [];
      file.seen.fill(0);
      for (const [sector, bytes] of file.safe) file.seen.set(bytes, sector * sectorBytes);
    }
  }

  heal(): void {
    this.faults = { ...this.faults, syncMinMs: 0.1, syncTypicalMs: 0.2 };
    this.slowMs = 0;
    this.full = false;
    this.failSync = false;
    this.failWrite = false;
  }

  async #preallocate(incarnation: Incarnation, name: string, bytes: number): Promise<void> {
    // A power loss before this completes leaves a partial file.
    await this.#later(incarnation, 0.02, () => {
      this.#requireSpace();
      this.#files.set(name, newFile(Math.floor(bytes / 2)));
    });
    await this.#later(incarnation, this.#syncMs() + this.#injectedMs("slow-preallocate", 300), () => {
      this.#file(name).size = bytes;
    });
  }

  #replace(name: string, bytes: Uint8Array): void {
    this.#requireSpace();
    this.#events.onWritten?.(bytes);
    const file = newFile(bytes.byteLength);
    writeTo(file, 0, bytes);
    for (const sector of file.dirty) file.safe.set(sector, sectorOf(file, sector));
    file.dirty.clear();
    this.#files.set(name, file);
  }

  #open(incarnation: Incarnation, name: string): DiskFile {
    const file = this.#file(name);
    const write: DiskFile["write"] = (offset, bytes, done) => {
      this.#events.onWritten?.(bytes);
      incarnation.after(this.#writeMs(), () => {
        if (this.failWrite) {
          this.failWrite = false;
          // A part of the bytes may have been written.
          writeTo(file, offset, bytes.subarray(0, sectorBytes));
          return done(ioError("write"));
        }
        writeTo(file, offset, bytes);
        file.unsynced.push(incarnation.machine.loop.queue.now);
        done(null);
      });
    };
    return {
      write,
      commit: (offset, bytes, done) =>
        write(offset, bytes, (error) => error ? done(error) : this.#sync(incarnation, name, file, done)),
      sync: (done) => this.#sync(incarnation, name, file, done),
      read: (offset, length) =>
        this.#later(
          incarnation,
          0.1 + this.#injectedMs("slow-read", 50),
          () => readFrom(file, offset, length),
        ),
      close: () => Promise.resolve(),
    };
  }

  #sync(incarnation: Incarnation, name: string, file: File, done: Done): void {
    const upTo = [...file.dirty];
    const { now: beganAt } = incarnation.machine.loop.queue;
    const isJournal = name.startsWith("journal-");
    incarnation.after(this.#syncMs(isJournal), () => {
      if (this.failSync) {
        this.failSync = false;
        // The kernel marks these pages clean, although they were not written.
        for (const sector of upTo) if (this.#prng.chance(0.5)) file.dirty.delete(sector);
        return done(ioError("fdatasync"));
      }
      file.unsynced = file.unsynced.filter((at) => at > beganAt);
      const safe = upTo.filter((sector) => file.dirty.delete(sector));
      for (const sector of safe) file.safe.set(sector, sectorOf(file, sector));
      if (isJournal) {
        if (this.#young.push({ file, sectors: safe }) > youngSyncs) this.#young.shift();
        this.#tellSafe(file, safe);
      }
      done(null);
    });
  }

  /** Reports adjacent sectors together, because a mark may span two. */
  #tellSafe(file: File, sectors: number[]): void {
    sectors.sort((a, b) => a - b);
    for (let from = 0; from < sectors.length;) {
      let to = from + 1;
      while (to < sectors.length && sectors[to] === sectors[to - 1]! + 1) to++;
      // These sectors have just been synced, so their cached content is their durable content.
      this.#events.onSafe(
        file.seen.subarray(sectors[from]! * sectorBytes, (sectors[to - 1]! + 1) * sectorBytes),
      );
      from = to;
    }
  }

  #lock(): Promise<() => Promise<void>> {
    if (this.#locked) {
      return Promise.reject(
        new CarillonError("config", `Cannot use "${this.root}": another process is using it`),
      );
    }
    this.#locked = true;
    return Promise.resolve(() => {
      this.#locked = false;
      return Promise.resolve();
    });
  }

  #requireSpace(): void {
    if (!this.full) return;
    this.refusals++;
    throw noSpace();
  }

  #writeMs(): Millis {
    return 0.02 + this.#slowMs(false);
  }

  #slowMs(isJournalSync: boolean): Millis {
    return isJournalSync || !this.faults.slowsOnlyJournalSyncs ? this.slowMs : 0;
  }

  #syncMs(isJournal = false): Millis {
    return this.faults.syncMinMs + this.#prng.longTail(this.faults.syncTypicalMs) + this.#slowMs(isJournal) +
      this.#injectedMs("slow-sync", 300);
  }

  #injectedMs(point: Point, mostMs: Millis): Millis {
    return (this.#buggify.strikes(point) ?? 0) * mostMs;
  }

  /** Resolves after `ms`, or never if the process has exited by then. */
  #later<T>(incarnation: Incarnation, ms: Millis, act: () => T): Promise<T> {
    return new Promise((resolve, reject) => {
      incarnation.after(ms, () => {
        try {
          resolve(act());
        } catch (error) {
          reject(error);
        }
      });
    });
  }

  #file(name: string): File {
    const file = this.#files.get(name);
    if (file === undefined) throw Object.assign(new Error(`Cannot find "${name}"`), { code: "ENOENT" });
    return file;
  }
}

function flipIn(prng: Prng, name: string, file: File, sector: number): string {
  const before = file.safe.get(sector)!;
  if (!file.originals.has(sector)) file.originals.set(sector, before);
  const bytes = before.slice();
  let at = prng.int(sectorBytes);
  // Most of a sector is often empty, and a bit changed there would not matter.
  for (let tries = 0; tries < 20 && bytes[at] === 0; tries++) at = prng.int(sectorBytes);
  bytes[at] = bytes[at]! ^ 1 << prng.int(8);
  file.safe.set(sector, bytes);
  // If processes have written there since, the next sync will overwrite the change.
  if (!file.dirty.has(sector)) file.seen[sector * sectorBytes + at] = bytes[at]!;
  return `"${name}" at byte ${sector * sectorBytes + at}`;
}

function newFile(size: number): File {
  return {
    size,
    seen: new Uint8Array(0),
    safe: new Map(),
    dirty: new Set(),
    unsynced: [],
    originals: new Map(),
  };
}

function sectorOf({ seen }: File, sector: number): Uint8Array {
  return seen.slice(sector * sectorBytes, (sector + 1) * sectorBytes);
}

function writeTo(file: File, offset: number, bytes: Uint8Array): void {
  const end = offset + bytes.byteLength;
  const last = Math.ceil(end / sectorBytes);
  if (last * sectorBytes > file.seen.byteLength) {
    const room = new Uint8Array(Math.max(last * sectorBytes, 2 * file.seen.byteLength));
    room.set(file.seen);
    file.seen = room;
  }
  file.seen.set(bytes, offset);
  for (let sector = Math.floor(offset / sectorBytes); sector < last; sector++) file.dirty.add(sector);
  file.size = Math.max(file.size, end);
}

/** Everything after the last byte that was written is zeros. */
function readFrom({ seen, size }: File, offset: number, length: number): Uint8Array {
  const bytes = Math.max(Math.min(offset + length, size) - offset, 0);
  if (offset + bytes <= seen.byteLength) return seen.slice(offset, offset + bytes);
  const padded = new Uint8Array(bytes);
  padded.set(seen.subarray(offset));
  return padded;
}

/** The first bytes of the new sector, the rest of the old. */
function tear(before: Uint8Array | undefined, written: Uint8Array, at: number): Uint8Array {
  const torn = new Uint8Array(sectorBytes);
  if (before !== undefined) torn.set(before);
  torn.set(written.subarray(0, at));
  return torn;
}

function noSpace(): Error {
  return Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });
}

function ioError(call: string): Error {
  return Object.assign(new Error(`EIO: i/o error, ${call}`), { code: "EIO" });
}
