/**
 * A checkpoint is a replica's whole state as a byte sequence: its data files, then the idempotency table of each
 * group that it subscribes to, then each machine.
 *
 *   version u8 · sections · 0 u8
 *   section: kind u8 · group or service number u16 · items, then an end mark
 *   kinds:   1: idempotency table, 2: machine, 3: data files, 4: adopted idempotency records, if there are any,
 *            5: the history of the machine before it, 6: gaps and borrowed positions, 7: retained messages,
 *            9: etcd's revision, 8: a group's applied resends, if there are any, 10: evicted idempotency records,
 *            12: the mark of a reserve of idempotency records; with the number 1, of the adopted ones
 *
 * The sections and their order depend on the replica's groups and machines, so a replica rejects the checkpoint of a
 * different one. Version 4 (0.2.0 and 0.3.0) has whole sections instead of metadata items.
 * Version 3 (0.1.2) has no history. Version 2 (0.1.0) has no data files: the machine sections contain all values.
 */
import type { Position } from "../../core/position.ts";
import { Reader, type Writer } from "../memory/bytes.ts";
import type { DataFile, Room, StoredItems } from "./store/data_file.ts";
import type { DataFiles } from "./store/data_files.ts";
import { firstTag, recordsTag, resentTag } from "./store/metadata.ts";
import { FilesItems, FilesLoader, isDead, isMarked, type Needed } from "./store/snapshot.ts";
import { multicastService, parkingService } from "./command.ts";
import type { State } from "./machine.ts";
import {
  corrupt,
  type HistoryLoader,
  type ItemLoader,
  type Loader,
  type Restore,
  type RetainedLoader,
} from "./restore.ts";
import type { Items } from "./snapshot.ts";

export const idempotencyKind = 1;
export const machineKind = 2;
const filesKind = 3;
export const adoptedKind = 4;
const historyKind = 5;
export const positionsKind = 6;
export const messagesKind = 7;
export const resentKind = 8;
export const revisionsKind = 9;
export const evictionsKind = 10;
export const reserveKind = 12;

/** One part of a replica's state. */
export interface Section {
  readonly kind: number;
  /** The group of an idempotency table, or the service number of a machine. */
  readonly number: number;
  readonly state: State;
}

/** The table of contents of a full data file. */
export interface Table extends StoredItems {
  /** Positions the reader at an item's head, after the length field. */
  readonly head: (item: number, reader: Reader) => Reader;
}

export interface ReplicaRestore extends Restore {
  /** The data files of the new state. */
  readonly files: DataFiles;
  /** The data files that the checkpoint refers to. Known once all its bytes are added. */
  readonly needed: readonly Needed[];
  /**
   * Loads the live items of these files, yielding between short steps. Call `takeOwn` after the last file. Both throw
   * CarillonError `corrupt`.
   */
  take(tables: ReadonlyMap<Needed, Table>): Generator<void, void>;
  takeOwn(): Generator<void, void>;
  /**
   * Replaces the replica's state with the restored one. Throws CarillonError `corrupt` if that is incomplete, and
   * returns false if the replica has advanced past it in the meantime. In both cases nothing changes.
   */
  finish(): boolean;
}

const version = 5;
const versionWithoutMetadata = 4;
const versionWithoutHistory = 3;
const oldVersion = 2;
const headBytes = 3;
/** Items loaded between two yields, and the bytes of their heads. */
const itemsPerStep = 5_000;
const bytesPerStep = 256 << 10;

/** The section of a metadata item, whose `head` is after the tag. Each group has a table of idempotency records, so those name it. */
export function ownerOf<Part extends Section>(
  parts: readonly Part[],
  tag: number,
  { bytes, at }: Reader,
): Part | undefined {
  return parts.find(({ state, number }) =>
    state.tags?.includes(tag) && (!namesGroup(tag) || number === (bytes[at]! | bytes[at + 1]! << 8))
  );
}

function namesGroup(tag: number): boolean {
  return tag === recordsTag || tag === resentTag;
}

export class CheckpointItems implements Items {
  readonly files: FilesItems;
  /** The head and the items of each section, all captured at the same moment. */
  readonly #sections: readonly { readonly kind: number; readonly number: number; readonly items: Items }[];
  /** The section whose items come next, after its head. −1 before the version, null after the end. */
  #at: number | null = -1;
  #head = true;

  constructor(sections: readonly Section[], position: Position, files: DataFiles) {
    this.files = new FilesItems(files);
    this.#sections = [
      { kind: filesKind, number: 0, items: this.files },
      ...sections.filter(({ state }) => state.isBlank !== true).flatMap(({ kind, number, state }) => [
        { kind, number, items: state.snapshot(position, true) },
        ...state.snapshotHistory ? [{ kind: historyKind, number, items: state.snapshotHistory() }] : [],
      ]),
    ];
  }

  next(): number {
    if (this.#at === null) return 0;
    if (this.#at >= 0 && !this.#head) {
      const size = this.#sections[this.#at]!.items.next();
      if (size > 0) return size;
      this.#at++;
      this.#head = true;
    }
    return this.#at < 0 || this.#at === this.#sections.length ? 1 : headBytes;
  }

  write(writer: Writer): void {
    const at = this.#at!;
    if (at < 0) {
      writer.u8(version);
      this.#at = 0;
    } else if (at === this.#sections.length) {
      writer.u8(0);
      this.#at = null;
    } else if (this.#head) {
      writer.u8(this.#sections[at]!.kind).u16(this.#sections[at]!.number);
      this.#head = false;
    } else {
      this.#sections[at]!.items.write(writer);
    }
  }

  close(): void {
    this.#at = null;
    for (const { items } of this.#sections) items.close();
  }
}

interface SectionLoader {
  readonly kind: number;
  readonly number: number;
  readonly loader: Loader | ItemLoader;
  /** Called if the checkpoint omits this part. Null if the part is required. */
  readonly clear: (() => void) | null;
}

export class CheckpointLoader implements Loader {
  readonly #sections: readonly Section[];
  readonly #position: Position;
  readonly #files: DataFiles;
  readonly #list: FilesLoader;
  /** Empty before the version. */
  #parts: readonly SectionLoader[] = [];
  /** The parts that the checkpoint omits. */
  readonly #missing: SectionLoader[] = [];
  #hasMetadata = false;
  #at = 0;
  #head = true;
  /** The loader of data file items, by service number. */
  readonly #takers: (ItemLoader | undefined)[] = [];
  /** The same for metadata items, by tag. */
  readonly #owners: (Loader | undefined)[] = [];
  #history: HistoryLoader | null = null;
  #messages: RetainedLoader | null = null;
  readonly #reader = new Reader();

  /** `files` must be empty. */
  constructor(sections: readonly Section[], position: Position, files: DataFiles) {
    this.#sections = sections;
    this.#position = position;
    this.#files = files;
    this.#list = new FilesLoader(files);
    files.beginLoading();
  }

  /** The full data files that the checkpoint refers to. */
  get needed(): readonly Needed[] {
    return this.#list.needed;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (!this.#head) return this.#parts[this.#at]!.loader.measure(bytes, at, end);
    return this.#parts.length === 0 || bytes[at] === 0 ? 1 : headBytes;
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    if (!this.#head) {
      if (!this.#parts[this.#at]!.loader.take(bytes, at, end)) {
        this.#at++;
        this.#head = true;
      }
      return true;
    }
    if (this.#parts.length === 0) {
      this.#parts = this.#begin(bytes[at]!);
      return true;
    }
    const kind = bytes[at]!;
    const number = kind === 0 ? 0 : bytes[at + 1]! | bytes[at + 2]! << 8;
    const isNext = (part: SectionLoader): boolean => part.kind === kind && part.number === number;
    const index = this.#parts.findIndex((part, index) =>
      index >= this.#at && (part.clear === null || isNext(part))
    );
    const next = index < 0 ? this.#parts.length : index;
    this.#missing.push(...this.#parts.slice(this.#at, next));
    this.#parts = this.#parts.toSpliced(this.#at, next - this.#at);
    const part = this.#parts[this.#at];
    if (kind === 0 && part === undefined) return false;
    if (part === undefined || !isNext(part)) throw corrupt("it belongs to a different replica");
    if (kind === historyKind) this.#history = part.loader as HistoryLoader;
    if (kind === messagesKind) this.#messages = part.loader as RetainedLoader;
    this.#head = false;
    return true;
  }

  /** Loads the live items of a full data file, yielding periodically to other work. Throws `corrupt`. */
  *takeFile(needed: Needed, table: Table): Generator<void, void> {
    const { count } = needed;
    const { length } = table.ends;
    if (length !== count) throw corrupt(`a data file has ${length} items, not ${count}`);
    const file = this.#files.adopt(table);
    for (let from = 0; from < count;) {
      if (from > 0 || count > itemsPerStep / 10) yield;
      from = this.#takeItems(file, needed, table, from, Math.min(from + itemsPerStep, count));
    }
  }

  /** A separate function, because runtimes optimize a loop with a `yield` less well. Returns the next item. */
  #takeItems(file: DataFile, { dead, retained }: Needed, table: Table, from: number, to: number): number {
    let bytes = 0;
    for (let item = from; item < to; item++) {
      const isRetained = isMarked(retained, item);
      if (isDead(dead, item) && !isRetained) continue;
      file.revive(item);
      if (isRetained) file.retain(item);
      const head = table.head(item, this.#reader);
      bytes += head.left;
      this.#takeItem(head, file, item);
      if (bytes >= bytesPerStep) return item + 1;
    }
    return to;
  }

  /** Loads the items stored in the checkpoint itself. Call it once, after all bytes and files have been added. */
  *takeOwn(): Generator<void, void> {
    const file = this.#files.newest;
    const room: Room = { bytes: new Uint8Array(0), at: 0 };
    for (let item = 0, taken = 0; item < this.#list.ownItems; item++) {
      if (item % itemsPerStep === itemsPerStep - 1 || taken >= bytesPerStep) {
        taken = 0;
        yield;
      }
      if (!file.isLive(item)) continue;
      file.locate(item, room);
      const { bytes, at } = room;
      const size = file.size(item);
      const head = size < 2 ? size : bytes[at]! | bytes[at + 1]! << 8;
      if (head + 2 > size) throw corrupt("an item is invalid");
      this.#takeItem(this.#reader.reset(bytes, at + 2, at + 2 + head), file, item);
      taken += head;
    }
    for (const { loader } of this.#parts) if (loader.complete !== undefined) yield* loader.complete();
    if (this.#history !== null) yield* this.#history.link();
  }

  /** Throws `corrupt` if something is missing. */
  check(): void {
    for (const { loader } of this.#parts) if ("check" in loader) loader.check();
  }

  finish(): void {
    // Parked commands vote on the other parts, and wake readers of them.
    const isLast = ({ kind, number }: SectionLoader): boolean =>
      kind === machineKind && number === parkingService;
    for (const last of [false, true]) {
      for (const part of this.#missing) if (isLast(part) === last) part.clear!();
      for (const part of this.#parts) if (isLast(part) === last) part.loader.finish();
    }
    this.#files.endLoading();
  }

  #begin(found: number): readonly SectionLoader[] {
    if (found < oldVersion || found > version) {
      throw corrupt(`its format is version ${found}, and this program supports ${oldVersion} to ${version}`);
    }
    this.#hasMetadata = found > versionWithoutMetadata;
    this.#list.hasHistory = found > versionWithoutHistory;
    const parts = this.#sections.flatMap(({ kind, number, state }): SectionLoader[] => {
      const loader: Loader | ItemLoader =
        (found === oldVersion ? state.restoreOld?.(this.#position, this.#files) : undefined) ??
          state.restore(this.#position, this.#files, this.#hasMetadata);
      const clear = state.clear === undefined ? null : () => state.clear!(this.#position, this.#files);
      const history = this.#list.hasHistory ? (loader as Partial<ItemLoader>).history : undefined;
      return [
        { kind, number, clear, loader },
        ...history === undefined ? [] : [{ kind: historyKind, number, clear: () => {}, loader: history }],
      ];
    });
    return found === oldVersion
      ? parts
      : [{ kind: filesKind, number: 0, clear: null, loader: this.#list }, ...parts];
  }

  #takeItem(head: Reader, file: DataFile, item: number): void {
    const address = this.#files.address(file, item);
    if (file.isRetained(item)) {
      const loader = head.bytes[head.at] === multicastService ? this.#messages : this.#history;
      // A blank machine is left out with its history, and checkpoints up to 0.2.0 have no messages.
      return loader === null ? this.#files.free(address) : loader.takeRetained(head, address);
    }
    const service = head.u8();
    const size = file.size(item);
    if (service < firstTag) {
      return (this.#takers[service] ??= this.#taker(service)).takeItem(head, address, size);
    }
    file.markMetadata(item);
    (this.#owners[service] ?? this.#owner(service, head)).takeMetadata!(service, head, address, size);
  }

  #owner(tag: number, head: Reader): Loader {
    const section = ownerOf(this.#sections, tag, head);
    const part = this.#parts.find(({ kind, number }) => kind === section?.kind && number === section.number);
    if (!this.#hasMetadata || part?.loader.takeMetadata === undefined) {
      throw corrupt("an item belongs to an unknown section");
    }
    if (!namesGroup(tag)) this.#owners[tag] = part.loader;
    return part.loader;
  }

  #taker(service: number): ItemLoader {
    const part = this.#parts.find(({ kind, number }) => kind === machineKind && number === service);
    if (part === undefined || !("takeItem" in part.loader)) {
      throw corrupt("an item belongs to an unknown service");
    }
    return part.loader;
  }
}
