/**
 * The list of all logs, with each one's home group and retention. The home group is authoritative for whether the
 * log exists and is still there, so a node with a stale catalog finds out there. The first group that
 * spans no others orders the catalog until it moves to the cluster's own group; see services/log/catalog_move.ts.
 *
 *   create: 1 · strict u8 · home group u16 · name length u8 · name
 *   retain: 2 · only if nothing is set u8 · age in ms, bytes, records 7 bytes each, 0 for no limit ·
 *           name length u8 · name
 *   remove: 3 · generation 7 bytes · name length u8 · name
 *   which:  4 · name length u8 · name
 *   seal:   5
 *   copy:   6 · is the last u8 · length u8 · name of the entry before · entries as in a checkpoint
 *   rehome: 7 · home group u16 · logs u16 · each: name length u8 · stored name · earlier moves u32
 *   remember: 8 · the outcome of a `which` in the first group, which is thereby stored under its idempotency key
 *   replace: 9 · lost group u16 · as in create
 *   fence:  10 · group u16 · 2 × the rank of a configuration + (the group is closed in it: 1), 7 bytes
 *   sweep:  11 · floor 7 bytes · length u8 · the first name to visit
 *   create at key: 12 · as create, for a log that is placed like the key of its name
 *   create at key, ranked: 13 · the rank of the creator's configuration 7 bytes · as create
 *   fence prefix: 14 · the rank of a configuration 7 bytes · length u8 · prefix
 *   create beside: 15 · as create · length u8 · the name of a log, whose group replaces `home` if it is listed
 *
 * `remove` follows the deletion in the home group, and `generation` identifies the log; see `storedName`. `which`
 * changes nothing. Its result is stored under the idempotency key of a deletion, so that a retry refers to the same
 * generation.
 *
 * A log with a retention is created with `create` and `retain`.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { binaryString, type Reader, Writer } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import { headerBytes } from "../command.ts";
import { type BadRequest, badRequest, type Machine, type Outcomes } from "../machine.ts";
import type { Retention } from "../../api.ts";
import type { Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import {
  type CatalogEntry,
  catalogItems,
  CatalogLoader,
  type CatalogState,
  emptyCatalog,
  entryBytes,
  fenceName,
  floorName,
  homedOf,
  prefixFenceNames,
  readEntry,
  readRetention,
  retentionBytes,
  setEntry,
  writeEntry,
  writeRetention,
} from "./catalog_items.ts";
import { type Homed, logName, plainName } from "./command.ts";
import type { MovingLog } from "./move_command.ts";
import { sameRetention } from "./retention.ts";
import { DataFiles } from "../store/data_files.ts";
import { catalogTag } from "../store/metadata.ts";
import { lazyItems } from "./lazy_items.ts";
import type { StoredView } from "./stored_map.ts";

export const opCreate = 1;
export const opRetain = 2;
export const opRemove = 3;
export const opWhich = 4;
export const opSeal = 5;
export const opCopy = 6;
export const opRehome = 7;
export const opRemember = 8;
export const opReplace = 9;
export const opCreateAtKey = 12;
export const opFence = 10;
export const opSweep = 11;
export const opCreateRanked = 13;
export const opFencePrefix = 14;
export const opCreateBeside = 15;

const entriesPerSweep = 2_000;

/** `next`: the name at which to continue; null at the end. */
export type SweepResult = { readonly kind: "swept"; readonly next: string | null } | BadRequest;

/** The group is closed in the configuration of this rank, so no log was created; see services/log/fences.ts. */
export interface Fenced {
  readonly kind: "fenced";
  readonly group: GroupId;
  readonly rank: number;
}

/** The key of the name may have moved in a configuration of up to this rank, which the creator lacks. No log was created. */
export interface Outdated {
  readonly kind: "stale";
  readonly rank: number;
}

type FenceResult = { readonly kind: "noted" } | BadRequest;

/** This group does not have the catalog. Nothing has changed. */
export interface Moved {
  readonly kind: "moved";
}

/** `stale`: another node has already copied these entries. */
export type CopyResult = { readonly kind: "copied" | "stale" } | BadRequest;

type SealResult = { readonly kind: "sealed" } | BadRequest;

export type CatalogResult =
  /** The log exists now, and in the required group if the request was strict. */
  | { readonly kind: "found"; readonly home: GroupId; readonly generation: number; readonly created: boolean }
  /** The log exists, but not in the required group. */
  | { readonly kind: "differs"; readonly home: GroupId; readonly generation: number }
  | BadRequest;

export type RetainResult =
  | { readonly kind: "retained" }
  /** A different retention is already set, and the request was conditional. */
  | { readonly kind: "kept" }
  | { readonly kind: "absent" }
  | BadRequest;

export type WhichResult =
  | { readonly kind: "named"; readonly home: GroupId; readonly generation: number }
  | { readonly kind: "absent" }
  | BadRequest;

/** The log is no longer listed; it may have been removed earlier. */
export type RemoveResult = { readonly kind: "removed" } | BadRequest;

export type RehomeResult = { readonly kind: "rehomed" } | BadRequest;

/** Room for the header is left in front. `strict`: the log must be in this group, or have been created there. */
export function encodeCreate(name: string, home: GroupId, strict: boolean, isAtKey = false): Uint8Array {
  const writer = new Writer(headerBytes + 5 + name.length);
  writer.at = headerBytes;
  return writer.u8(isAtKey ? opCreateAtKey : opCreate).u8(strict ? 1 : 0).u16(home).u8(name.length).binary(
    name,
  ).out;
}

/** Like a creation at the key of the name, whose owner is `home` in the configuration of this rank. */
export function encodeCreateRanked(name: string, home: GroupId, rank: number): Uint8Array {
  const writer = new Writer(headerBytes + 12 + name.length);
  writer.at = headerBytes;
  return writer.u8(opCreateRanked).u53(rank).u8(0).u16(home).u8(name.length).binary(name).out;
}

/** Like a creation in the group that has the log `other` when it is applied. A later move of both then finds it. */
export function encodeCreateBeside(name: string, home: GroupId, other: string): Uint8Array {
  const writer = new Writer(headerBytes + 6 + name.length + other.length);
  writer.at = headerBytes;
  writer.u8(opCreateBeside).u8(0).u16(home).u8(name.length).binary(name);
  return writer.u8(other.length).binary(other).out;
}

/** Like a creation, which first removes a log of this name in the `lost` group. The name is never free in between. */
export function encodeReplace(name: string, lost: GroupId, home: GroupId, strict: boolean): Uint8Array {
  const writer = new Writer(headerBytes + 7 + name.length);
  writer.at = headerBytes;
  return writer.u8(opReplace).u16(lost).u8(strict ? 1 : 0).u16(home).u8(name.length).binary(name).out;
}

/** `retention`: null to keep everything. `ifUnset`: only if the log has no retention yet. */
export function encodeRetain(name: string, retention: Retention | null, ifUnset: boolean): Uint8Array {
  const writer = new Writer(headerBytes + 3 + retentionBytes + name.length);
  writer.at = headerBytes;
  writer.u8(opRetain).u8(ifUnset ? 1 : 0);
  return writeRetention(writer, retention ?? {}).u8(name.length).binary(name).out;
}

export function encodeRemove(name: string, generation: number): Uint8Array {
  const writer = new Writer(headerBytes + 9 + name.length);
  writer.at = headerBytes;
  return writer.u8(opRemove).u53(generation).u8(name.length).binary(name).out;
}

export function encodeWhich(name: string): Uint8Array {
  const writer = new Writer(headerBytes + 2 + name.length);
  writer.at = headerBytes;
  return writer.u8(opWhich).u8(name.length).binary(name).out;
}

export function encodeSeal(): Uint8Array {
  const writer = new Writer(headerBytes + 1);
  writer.at = headerBytes;
  return writer.u8(opSeal).out;
}

/** `after`: the name of the entry before these, or "". */
export function encodeCopy(after: string, entries: readonly CatalogEntry[], isLast: boolean): Uint8Array {
  const size = entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
  const writer = new Writer(headerBytes + 3 + after.length + size);
  writer.at = headerBytes;
  writer.u8(opCopy).u8(isLast ? 1 : 0).u8(after.length).binary(after);
  for (const entry of entries) writeEntry(writer, entry);
  return writer.out;
}

/** Lists logs in the group that has taken ownership of them. */
export function encodeRehome(home: GroupId, logs: readonly MovingLog[]): Uint8Array {
  const writer = new Writer(logs.reduce((sum, { name }) => sum + 5 + name.length, headerBytes + 5));
  writer.at = headerBytes;
  writer.u8(opRehome).u16(home).u16(logs.length);
  for (const { name, moves } of logs) writer.u8(name.length).binary(name).u32(moves);
  return writer.out;
}

/** The highest rank prevails, so late and repeated commands do no harm. */
export function encodeFence(group: GroupId, rank: number, isClosed: boolean): Uint8Array {
  const writer = new Writer(headerBytes + 10);
  writer.at = headerBytes;
  return writer.u8(opFence).u16(group).u53(2 * rank + (isClosed ? 1 : 0)).out;
}

/** The highest rank prevails here too. */
export function encodeFencePrefix(prefix: string, rank: number): Uint8Array {
  const writer = new Writer(headerBytes + 9 + prefix.length);
  writer.at = headerBytes;
  return writer.u8(opFencePrefix).u53(rank).u8(prefix.length).binary(prefix).out;
}

/** Raises the floor, and removes the entries of deleted logs that it makes redundant from one page. */
export function encodeSweepCatalog(floor: number, from: string): Uint8Array {
  const writer = new Writer(headerBytes + 9 + from.length);
  writer.at = headerBytes;
  return writer.u8(opSweep).u53(floor).u8(from.length).binary(from).out;
}

export function encodeRemember(outcome: string): Uint8Array {
  const writer = new Writer(headerBytes + 1 + outcome.length);
  writer.at = headerBytes;
  return writer.u8(opRemember).binary(outcome).out;
}

/** An idempotency record does not name its service. Other services have such an outcome only for a malformed command. */
export function isOutcomeOfWhich(outcome: string): boolean {
  return outcome === "\0" || outcome.length === 10 && outcome[0] === "\x01";
}

/** Only `which` and `remember` carry an idempotency key. */
const outcomes: Outcomes = {
  write(result) {
    const which = result as WhichResult | Moved;
    if (which.kind === "moved") return null;
    if (which.kind !== "named") return "\0";
    return binaryString(new Writer(10).u8(1).u16(which.home).u53(which.generation).out);
  },
  read(reader): WhichResult {
    if (reader.u8() === 0) return { kind: "absent" };
    return { kind: "named", home: reader.u16(), generation: reader.u53() };
  },
};

export class Catalog implements Machine {
  readonly outcomes: Outcomes = outcomes;
  readonly tags: readonly number[] = [catalogTag];
  /** For quotas. Null: any entry may have changed. */
  onChange: ((name: string | null) => void) | null = null;
  #state: CatalogState;
  /** A call looks its log up several times. */
  #recent: CatalogEntry | undefined;
  readonly #isTarget: boolean;
  /** Only a checkpoint of the cluster's own group may leave the catalog out. */
  readonly clear?: (position: Position, files: DataFiles) => void;

  /**
   * `isTarget`: this is the catalog of the cluster's own group, which accepts only `copy` until the move is complete.
   */
  constructor(isTarget: boolean = false, files: DataFiles = new DataFiles()) {
    this.#state = emptyCatalog(files);
    this.#isTarget = isTarget;
    if (isTarget) this.clear = (_, files) => this.#replace(emptyCatalog(files));
  }

  /** In the first group: it is sealed. In the cluster's own group: it has arrived. */
  get hasMoved(): boolean {
    return this.#state.hasMoved;
  }

  get isBlank(): boolean {
    return this.#isTarget && !this.#state.hasMoved && this.#state.entries.size === 0;
  }

  apply(
    _position: Position,
    reader: Reader,
  ):
    | CatalogResult
    | RetainResult
    | RemoveResult
    | WhichResult
    | SealResult
    | CopyResult
    | RehomeResult
    | FenceResult
    | SweepResult
    | Fenced
    | Outdated
    | Moved {
    const op = reader.u8();
    if (op === opSeal) return this.#seal(reader);
    if (op === opCopy) return this.#copy(reader);
    if (op === opRemember) return this.#remember(reader);
    if (this.#state.hasMoved !== this.#isTarget) return { kind: "moved" };
    if (op === opRetain) return this.#isTarget ? badRequest : this.#retain(reader);
    if (op === opRemove) return this.#remove(reader);
    if (op === opWhich) return this.#which(reader);
    if (op === opRehome) return this.#rehome(reader);
    if (op === opFence || op === opFencePrefix) return this.#fence(op, reader);
    if (op === opSweep) return this.#sweep(reader);
    return this.#create(op, reader);
  }

  #fence(op: number, reader: Reader): FenceResult {
    const group = op === opFence ? reader.u16() : null;
    const value = reader.u53();
    const name = group === null ? prefixFenceNames(reader.binary(reader.u8())).at(-1)! : fenceName(group);
    if (!reader.done) return badRequest;
    if (value > this.#generation(name)) this.#set({ name, home: 0, retention: null, generations: value });
    return { kind: "noted" };
  }

  #sweep(reader: Reader): SweepResult {
    const [floor, from] = [reader.u53(), reader.binary(reader.u8())];
    if (!reader.done) return badRequest;
    if (floor > this.#generation(floorName)) {
      this.#set({ name: floorName, home: 0, retention: null, generations: floor });
    }
    this.#recent = undefined;
    let left = entriesPerSweep;
    for (const [name, { home, generations }] of this.#state.entries.entries(from)) {
      if (left-- === 0) return { kind: "swept", next: name };
      if (home === 0 && generations <= floor && logName.test(name)) this.#state.entries.delete(name);
    }
    return { kind: "swept", next: null };
  }

  #remember(reader: Reader): WhichResult {
    const result = outcomes.read(reader) as WhichResult;
    return this.#isTarget && reader.done ? result : badRequest;
  }

  #seal(reader: Reader): SealResult {
    if (this.#isTarget || !reader.done) return badRequest;
    this.#state.hasMoved = true;
    return { kind: "sealed" };
  }

  #copy(reader: Reader): CopyResult {
    const isLast = reader.u8();
    const after = reader.binary(reader.u8());
    const entries: CatalogEntry[] = [];
    while (reader.ok && !reader.done) {
      const entry = readEntry(reader, entries.at(-1)?.name ?? after);
      if (entry === null) return badRequest;
      entries.push(entry);
    }
    if (!this.#isTarget || isLast > 1 || !reader.done) return badRequest;
    if (this.#state.hasMoved || after !== this.lastCopied) return { kind: "stale" };
    for (const entry of entries) this.#set(entry);
    this.#state.hasMoved = isLast === 1;
    return { kind: "copied" };
  }

  /** The last name, also of a deleted log; "" if there is none. */
  get lastCopied(): string {
    return this.#state.entries.lastKey;
  }

  /** Like `all`, but with deleted logs, fences and complete entries. */
  entries(cursor: string, limit: number): CatalogEntry[] {
    const entries: CatalogEntry[] = [];
    for (const [, entry] of this.#state.entries.entries(`${cursor}\0`)) {
      if (entries.push(entry) >= limit) break;
    }
    return entries;
  }

  /** The lowest rank of a configuration by which a new log may be placed at the key of this name. */
  rankRequired(name: string): number {
    return Math.max(...prefixFenceNames(name).map((fence) => this.#generation(fence)));
  }

  #create(op: number, reader: Reader): CatalogResult | Fenced | Outdated {
    const isAtKey = op === opCreateAtKey || op === opCreateRanked;
    if (op !== opCreate && !isAtKey && op !== opReplace && op !== opCreateBeside) return badRequest;
    const rank = op === opCreateRanked ? reader.u53() : 0;
    const lost = op === opReplace ? reader.u16() : null;
    const strict = reader.u8();
    const wanted = reader.u16();
    const name = reader.binary(reader.u8());
    const home = op === opCreateBeside ? this.home(reader.binary(reader.u8())) ?? wanted : wanted;
    if (strict > 1 || home === 0 || !reader.done || !logName.test(name)) return badRequest;
    const fence = this.#generation(fenceName(home));
    const isUnlisted = (this.home(name) ?? lost) === lost;
    const required = isUnlisted && isAtKey ? this.rankRequired(name) : 0;
    if (rank < required) return { kind: "stale", rank: required };
    if (isUnlisted && fence % 2 === 1) return { kind: "fenced", group: home, rank: (fence - 1) / 2 };
    if (this.home(name) === lost) this.#unlist(name);
    const existing = this.home(name);
    const generation = this.generation(name);
    if (existing === undefined) {
      this.#set({ name, home, retention: null, generations: generation });
      return { kind: "found", home, generation, created: true };
    }
    // A program that names the group at every start must keep working after an operator has moved its log.
    const isThere = existing === home || this.#entry(name)!.moved?.origin === home;
    if (strict === 1 && !isThere) return { kind: "differs", home: existing, generation };
    return { kind: "found", home: existing, generation, created: false };
  }

  #remove(reader: Reader): RemoveResult {
    const generation = reader.u53();
    const name = reader.binary(reader.u8());
    if (!reader.done) return badRequest;
    if (this.home(name) !== undefined && this.#generation(name) === generation) {
      this.#unlist(name);
    }
    return { kind: "removed" };
  }

  #unlist(name: string): void {
    this.#set({ name, home: 0, retention: null, generations: this.#generation(name) + 1 });
  }

  #rehome(reader: Reader): RehomeResult {
    const home = reader.u16();
    const logs: MovingLog[] = [];
    for (let left = reader.u16(); left > 0 && reader.ok; left--) {
      logs.push({ name: reader.binary(reader.u8()), moves: reader.u32() });
    }
    if (!reader.done || home === 0) return badRequest;
    for (const { name: stored, moves } of logs) {
      const name = plainName(stored);
      const listed = this.find(name);
      // The command may be a late duplicate, and the log may have moved again or been recreated since.
      if (listed?.name !== stored || (listed.moved?.count ?? 0) !== moves) continue;
      const moved = { origin: listed.moved?.origin ?? listed.home, count: moves + 1 };
      this.#set({ ...this.#entry(name)!, home, moved });
    }
    return { kind: "rehomed" };
  }

  #which(reader: Reader): WhichResult {
    const name = reader.binary(reader.u8());
    if (!reader.done) return badRequest;
    const home = this.home(name);
    return home === undefined
      ? { kind: "absent" }
      : { kind: "named", home, generation: this.#generation(name) };
  }

  #entry(name: string): CatalogEntry | undefined {
    return this.#recent?.name === name ? this.#recent : this.#recent = this.#state.entries.get(name);
  }

  #set(entry: CatalogEntry): void {
    setEntry(this.#state, this.#recent = entry);
    this.onChange?.(entry.name);
  }

  /** That of the log, or of the next one with this name. */
  generation(name: string): number {
    const floor = this.home(name) === undefined ? this.#state.entries.get(floorName)?.generations : 0;
    return Math.max(this.#generation(name), floor ?? 0);
  }

  /** As stored. */
  #generation(name: string): number {
    return this.#entry(name)?.generations ?? 0;
  }

  #retain(reader: Reader): RetainResult {
    const ifUnset = reader.u8();
    const retention = readRetention(reader);
    const name = reader.binary(reader.u8());
    if (ifUnset > 1 || !reader.done) return badRequest;
    if (this.home(name) === undefined) return { kind: "absent" };
    const existing = this.retention(name);
    if (ifUnset === 1 && existing !== null && !sameRetention(existing, retention)) return { kind: "kept" };
    this.#set({ ...this.#entry(name)!, retention });
    return { kind: "retained" };
  }

  /** Null if the log keeps everything. */
  retention(name: string): Retention | null {
    return this.#entry(name)?.retention ?? null;
  }

  /** With deleted logs and fences. */
  get size(): number {
    return this.#state.entries.size;
  }

  /** See `CatalogState`. */
  get mayRetain(): boolean {
    return this.#state.mayRetain;
  }

  /** Undefined if there is no such log. */
  home(name: string): GroupId | undefined {
    return this.#entry(name)?.home || undefined;
  }

  /** Whether a log of this name has been deleted, and its entry has not been swept yet. */
  wasDeleted(name: string): boolean {
    return this.#entry(name)?.home === 0;
  }

  /** The log's stored name and home group. Undefined if there is no such log. */
  find(name: string): Homed | undefined {
    const entry = this.#entry(name);
    return entry === undefined || entry.home === 0 ? undefined : homedOf(entry);
  }

  /** The entries as they are now, with deleted logs and fences. */
  view(): StoredView<CatalogEntry> {
    return this.#state.entries.view();
  }

  /** The logs with this prefix, by name. A deleted one has home 0, so that callers can bound their work. */
  *under(prefix: string, from: string = prefix): Generator<Homed, void> {
    for (const [, entry] of this.#state.entries.entries(from, `${prefix}\xff`)) yield homedOf(entry);
  }

  /** The first `limit` logs whose names come after `cursor`, sorted by name. */
  all(cursor = "", limit = Infinity): { readonly name: string; readonly home: GroupId }[] {
    const all: { readonly name: string; readonly home: GroupId }[] = [];
    // No name sorts between a name and the same name with a zero byte appended.
    for (const [name, { home }] of this.#state.entries.entries(`${cursor}\0`)) {
      if (home > 0 && all.push({ name, home }) >= limit) break;
    }
    return all;
  }

  digest(): string {
    const hash = new Hash();
    const entries = this.entries("", Infinity);
    for (const { name, home, retention, moved } of entries) {
      if (home > 0) hash.text(name).number(home);
      if (retention !== null) hash.text(JSON.stringify(retention));
      if (moved !== undefined) hash.number(moved.origin).number(moved.count);
    }
    for (const { name, generations } of entries) if (generations > 0) hash.text(name).number(generations);
    if (this.#state.hasMoved) hash.text("moved");
    return hash.digest();
  }

  metadataMoved(_tag: number, head: Reader, from: number, to: number): boolean {
    return this.#state.entries.moved(head, from, to);
  }

  get heldBytes(): number {
    return this.#state.entries.heldBytes;
  }

  snapshot(_position?: Position, hasMetadata = false): Items {
    return lazyItems(catalogItems(this.hasMoved, hasMetadata ? [] : this.view().entries()));
  }

  restore(_position?: Position, files: DataFiles = new DataFiles()): Loader {
    return new CatalogLoader(files, false, this.#replace);
  }

  restoreOld(_position?: Position, files: DataFiles = new DataFiles()): Loader {
    return new CatalogLoader(files, true, this.#replace);
  }

  readonly #replace = (state: CatalogState): void => {
    this.#state = state;
    this.#recent = undefined;
    this.onChange?.(null);
  };
}
