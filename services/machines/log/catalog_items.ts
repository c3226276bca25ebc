/**
 * The list of logs in a checkpoint, by name.
 *
 *   moved: 255 u8, first, if `Catalog.hasMoved`
 *   entry: name length u8 · name · home group u16 · what follows u8 ·
 *          (1: age, bytes, records that are kept, 7 bytes each) · (2: how often it was deleted, 7 bytes) ·
 *          (4: the group in which it was created u16 · how often it has moved u32)
 *   end:   0 u8
 *
 * A deleted log has home 0. In checkpoint version 2, an entry ends after the group. From version 5, the entries are items of
 * the data files instead.
 *
 * The fence of a group or prefix is stored like a deleted log, with its value as the number of deletions. So it is
 * checkpointed, compared and moved with the rest.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Retention } from "../../api.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import type { Row } from "../../memory/packed_map.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { DataFiles } from "../store/data_files.ts";
import { catalogTag } from "../store/metadata.ts";
import { type Homed, logName, type Relocation, storedName } from "./command.ts";
import { type Layout, StoredMap } from "./stored_map.ts";

export const retentionBytes: number = 3 * 7;
const hasRetention = 1;
const hasGeneration = 2;
const hasRelocation = 4;
const relocationBytes = 6;
const movedMark = 255;

export interface CatalogState {
  readonly entries: StoredMap<CatalogEntry>;
  /** False if no entry has a retention, so that none need be visited. */
  mayRetain: boolean;
  hasMoved: boolean;
}

export const catalogLayout: Layout<CatalogEntry> = {
  tag: catalogTag,
  pack: (
    { home, generations, moved, retention },
  ) => [home, generations, moved?.origin ?? 0, moved?.count ?? 0, ...rowOfRetention(retention)],
  unpack: (row, name) => ({
    name,
    home: row[0] ?? 0,
    retention: row.length > 4 ? retentionOfRow(row.slice(4)) : null,
    generations: row[1] ?? 0,
    moved: row[3] ? { origin: row[2]!, count: row[3] } : undefined,
  }),
};

export function emptyCatalog(files: DataFiles): CatalogState {
  return { entries: new StoredMap(catalogLayout, files), mayRetain: false, hasMoved: false };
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

/** Stored like a fence: the lowest generation of any log that is created from now on. */
export const floorName: string = fenceName(0);

/** Prefixes share this many fences, so that tenants cost no state. That can only make a creator read the configuration again. */
const prefixFences = 1_021;

/** The fences of all prefixes of `name`, from the empty one to the whole name. Their numbers follow those of all groups. */
export function prefixFenceNames(name: string): readonly string[] {
  const slots = [0];
  for (let at = 0; at < name.length; at++) {
    slots.push((slots[at]! * 131 + name.charCodeAt(at)) % prefixFences);
  }
  // Every name has the empty prefix, so that one shares its fence with no other.
  return slots.map((slot, length) => fenceName(2 ** 16 + (length === 0 ? prefixFences : slot)));
}

/** The log must not be deleted. */
export function homedOf({ name, home, generations, moved }: CatalogEntry): Homed {
  const stored = storedName(name, generations);
  return moved === undefined ? { name: stored, home } : { name: stored, home, moved };
}

export function setEntry(state: CatalogState, entry: CatalogEntry): void {
  state.entries.set(entry.name, entry);
  state.mayRetain ||= entry.retention !== null;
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
  return retentionOfRow([reader.u53(), reader.u53(), reader.u53()]);
}

export function rowOfRetention(retention: Retention | null): Row {
  return [retention?.ageMs ?? 0, retention?.bytes ?? 0, retention?.records ?? 0];
}

export function retentionOfRow([ageMs = 0, bytes = 0, records = 0]: Row): Retention | null {
  if (ageMs + bytes + records === 0) return null;
  return {
    ...(ageMs === 0 ? {} : { ageMs }),
    ...(bytes === 0 ? {} : { bytes }),
    ...(records === 0 ? {} : { records }),
  };
}

export function* catalogItems(
  hasMoved: boolean,
  entries: Iterable<readonly [string, CatalogEntry]>,
): Generator<Uint8Array, void> {
  if (hasMoved) yield Uint8Array.of(movedMark);
  for (const [, entry] of entries) {
    const writer = new Writer(entryBytes(entry));
    writeEntry(writer, entry);
    yield writer.out;
  }
  yield new Uint8Array(1);
}

export class CatalogLoader implements Loader {
  readonly #state: CatalogState;
  readonly #isOld: boolean;
  readonly #put: (restored: CatalogState) => void;
  readonly #reader = new Reader();
  #last = "";

  constructor(files: DataFiles, isOld: boolean, put: (restored: CatalogState) => void) {
    this.#state = emptyCatalog(files);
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
      this.#state.hasMoved = true;
      return true;
    }
    const reader = this.#reader.reset(bytes, at, end);
    const entry = readEntry(reader, this.#last, this.#isOld);
    if (entry === null || !reader.done) throw corrupt("an entry of the catalog is invalid");
    setEntry(this.#state, entry);
    this.#last = entry.name;
    return true;
  }

  takeMetadata(_tag: number, head: Reader, address: number): void {
    if (this.#state.entries.load(head, address).retention !== null) this.#state.mayRetain = true;
  }

  finish(): void {
    this.#put(this.#state);
  }
}
