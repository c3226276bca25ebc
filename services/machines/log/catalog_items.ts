/**
 * The list of logs in a checkpoint, by name.
 *
 *   moved: 255 u8, first, if `Catalog.hasMoved`
 *   entry: name length u8 · name · home group u16 · what follows u8 ·
 *          (1: age, bytes, records that are kept, 7 bytes each) · (2: how often it was deleted, 7 bytes) ·
 *          (4: the group in which it was created u16 · how often it has moved u32)
 *   end:   0 u8
 *
 * A deleted log has home 0. In checkpoint version 2, an entry ends after the group.
 *
 * From command level 5, the fence of a group is stored like a deleted log, with its value as the number of deletions. So it is
 * checkpointed, compared and moved with the rest.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Retention } from "../../api.ts";
import { Reader, type Writer } from "../../memory/bytes.ts";
import { Tree } from "../../memory/tree.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { logName, type Relocation } from "./command.ts";

export const retentionBytes: number = 3 * 7;
const hasRetention = 1;
const hasGeneration = 2;
const hasRelocation = 4;
const relocationBytes = 6;
const movedMark = 255;

export interface CatalogState {
  /** The index in `homes` of each log, by name. */
  readonly names: Tree;
  readonly homes: GroupId[];
  readonly retentions: Map<string, Retention>;
  readonly generations: Map<string, number>;
  readonly relocations: Map<string, Relocation>;
  readonly hasMoved: boolean;
}

export function emptyCatalog(): CatalogState {
  return {
    names: new Tree(),
    homes: [],
    retentions: new Map(),
    generations: new Map(),
    relocations: new Map(),
    hasMoved: false,
  };
}

export interface CatalogEntry {
  readonly name: string;
  /** 0 if the log was deleted. */
  readonly home: GroupId;
  readonly retention: Retention | null;
  readonly generations: number;
  readonly moved?: Relocation | undefined;
}

/** No log has such a name. */
export function fenceName(group: GroupId): string {
  return `#${group}`;
}

export function entryOf(
  { homes, retentions, generations, relocations }: CatalogState,
  name: string,
  index: number,
): CatalogEntry {
  return {
    name,
    home: homes[index]!,
    retention: retentions.get(name) ?? null,
    generations: generations.get(name) ?? 0,
    moved: relocations.get(name),
  };
}

/** Adds an entry whose name is new. */
export function addEntry(
  state: CatalogState,
  { name, home, retention, generations, moved }: CatalogEntry,
): void {
  state.names.set(name, state.homes.length);
  state.homes.push(home);
  if (retention !== null) state.retentions.set(name, retention);
  if (generations > 0) state.generations.set(name, generations);
  if (moved !== undefined) state.relocations.set(name, moved);
}

export function entryBytes({ name, retention, generations, moved }: CatalogEntry): number {
  return 4 + name.length + (retention === null ? 0 : retentionBytes) + (generations === 0 ? 0 : 7) +
    (moved ? relocationBytes : 0);
}

export function writeEntry(
  writer: Writer,
  { name, home, retention, generations, moved }: CatalogEntry,
): void {
  writer.u8(name.length).binary(name).u16(home)
    .u8(
      (retention === null ? 0 : hasRetention) + (generations === 0 ? 0 : hasGeneration) +
        (moved ? hasRelocation : 0),
    );
  if (retention !== null) writeRetention(writer, retention);
  if (generations > 0) writer.u53(generations);
  if (moved !== undefined) writer.u16(moved.origin).u32(moved.count);
}

/** Null if it is malformed, or its name does not come after `last`. */
export function readEntry(reader: Reader, last: string, isOld = false): CatalogEntry | null {
  const name = reader.binary(reader.u8());
  const home = reader.u16();
  const follows = isOld ? 0 : reader.u8();
  const retention = follows & hasRetention ? readRetention(reader) : null;
  const generations = follows & hasGeneration ? reader.u53() : 0;
  const moved = follows & hasRelocation ? { origin: reader.u16(), count: reader.u32() } : undefined;
  const isNamed = logName.test(name) || home === 0 && /^#\d+$/.test(name);
  const isValid = reader.ok && isNamed && name > last && (home > 0 || generations > 0);
  return isValid ? { name, home, retention, generations, moved } : null;
}

export function writeRetention(writer: Writer, { ageMs = 0, bytes = 0, records = 0 }: Retention): Writer {
  return writer.u53(ageMs).u53(bytes).u53(records);
}

/** Null if there is no limit. */
export function readRetention(reader: Reader): Retention | null {
  const [ageMs, bytes, records] = [reader.u53(), reader.u53(), reader.u53()];
  if (ageMs + bytes + records === 0) return null;
  return {
    ...(ageMs === 0 ? {} : { ageMs }),
    ...(bytes === 0 ? {} : { bytes }),
    ...(records === 0 ? {} : { records }),
  };
}

/** The entries at the time of the snapshot. In the state, only `names` and the end of `homes` may still change. */
export class CatalogItems implements Items {
  readonly #state: CatalogState;
  /** Entries with this index or a higher one were created after the snapshot. */
  readonly #count: number;
  /** The entry to write next. Until `next` has found it, the last one written. */
  #name = "";
  #index = -1;
  #isMarkDue: boolean;
  #ended = false;

  constructor(state: CatalogState) {
    this.#state = state;
    this.#count = state.homes.length;
    this.#isMarkDue = state.hasMoved;
  }

  next(): number {
    if (this.#ended) return 0;
    if (this.#isMarkDue) return 1;
    this.#index = -1;
    this.#state.names.walk(this.#name, null, false, this.#visit);
    return this.#index < 0 ? 1 : entryBytes(entryOf(this.#state, this.#name, this.#index));
  }

  write(writer: Writer): void {
    if (this.#isMarkDue) {
      writer.u8(movedMark);
      this.#isMarkDue = false;
      return;
    }
    this.#ended = this.#index < 0;
    if (this.#ended) writer.u8(0);
    else writeEntry(writer, entryOf(this.#state, this.#name, this.#index));
  }

  close(): void {
    this.#ended = true;
  }

  readonly #visit = (name: string, index: number): boolean => {
    if (name === this.#name || index >= this.#count) return true;
    this.#name = name;
    this.#index = index;
    return false;
  };
}

export class CatalogLoader implements Loader {
  #state: CatalogState = emptyCatalog();
  readonly #isOld: boolean;
  readonly #put: (restored: CatalogState) => void;
  readonly #reader = new Reader();
  #last = "";

  constructor(isOld: boolean, put: (restored: CatalogState) => void) {
    this.#isOld = isOld;
    this.#put = put;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (bytes[at] === 0 || bytes[at] === movedMark) return 1;
    const size = (this.#isOld ? 3 : 4) + bytes[at]!;
    if (this.#isOld || end - at < size) return size;
    const follows = bytes[at + size - 1]!;
    return size + (follows & hasRetention ? retentionBytes : 0) + (follows & hasGeneration ? 7 : 0) +
      (follows & hasRelocation ? relocationBytes : 0);
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    if (bytes[at] === 0) return false;
    if (bytes[at] === movedMark && this.#last === "" && !this.#state.hasMoved) {
      this.#state = { ...this.#state, hasMoved: true };
      return true;
    }
    const reader = this.#reader.reset(bytes, at, end);
    const entry = readEntry(reader, this.#last, this.#isOld);
    if (entry === null || !reader.done) throw corrupt("an entry of the catalog is invalid");
    addEntry(this.#state, entry);
    this.#last = entry.name;
    return true;
  }

  finish(): void {
    this.#put(this.#state);
  }
}
