/**
 * Encodes one copy of the superblock: a whole sector, with the copy's number and a checksum over all of it.
 *
 * sector = magic u32 · format u16 · copy u8 · 0 u8 · body length u32 · body · 0… · checksum u32
 */
import type { NodeId } from "../../../core/ids.ts";
import { DecodeError, Reader, Writer } from "../../codec/bytes.ts";
import { readList, writeList } from "../../codec/snapshot_metadata.ts";
import { type Crc32, sectorBytes } from "./frame.ts";
import type { Chain } from "./window.ts";

/** The contents of the superblock. */
export interface SuperblockState {
  /** The command level, from 2 on. It is stored as format `level + 2`, which releases that would skip its commands refuse. */
  readonly level?: number;
  /** Incremented by every update. */
  readonly version: number;
  readonly cluster: string;
  /** From format 7 on, once the node has learned it. It never changes. */
  readonly clusterId?: string;
  readonly node: NodeId;
  /** Random. Seeds the chain of frame checksums, so that a segment of another directory is rejected. */
  readonly seed: number;
  /** A random id, shared only by a directory and its copies. */
  readonly directory: number;
  /** The inode numbers of the directory and this file, which differ in a copy. Empty until they are known. */
  readonly place: string;
  /** Starts at 1, and is incremented when the journal is quarantined or a copy is adopted. */
  readonly incarnation: number;
  /** The node may have lost promises, and must not vote based on these records alone. */
  readonly rejoining: boolean;
  /** The segment at which recovery starts, and the end of the chain before it. All later segments are required. */
  readonly base: number;
  readonly behind: Chain;
  /** The newest segment known to have held a durable record. */
  readonly reached: number;
  /** Older segments, ascending, retained only to serve reads of old entries. */
  readonly retained: readonly Run[];
  /** Segments up to `upTo` are damaged, and quarantined under this name. */
  readonly aside: { readonly upTo: number; readonly name: string } | null;
}

/** Consecutive segments, with the chain before the first and after the last. */
export interface Run {
  readonly first: number;
  readonly last: number;
  readonly before: Chain;
  readonly behind: Chain;
}

/**
 * The directory format. Format 2 has the same superblock layout, but its checkpoints have no data files, and its
 * releases would treat current checkpoints as damaged.
 */
export const format = 3;
const oldFormat = 2;
/** The same layout, which may end with `clusterId` from format 7 on; see `level`. */
export const newestFormat = 9;
const magic = 0x4b424c43;
const headBytes = 12;

/** This many runs always fit into the sector, whatever else is in it. */
export const runsMax = 60;
export const clusterBytesMax = 512;

/** Thrown for a copy in a newer format. Magic, format number and checksum have the same offsets in every format. */
export class NewerFormat extends Error {
  readonly format: number;

  constructor(format: number) {
    super(`format ${format}`);
    this.format = format;
  }
}

export function encodeCopy(state: SuperblockState, copy: number, crc32: Crc32): Uint8Array {
  const writer = new Writer(sectorBytes);
  writer.u32(magic);
  writer.u16(state.level === undefined ? format : state.level + 2);
  writer.u8(copy);
  writer.u8(0);
  writer.u32(0);
  writer.u53(state.version);
  writer.utf8(state.cluster);
  writer.u16(state.node);
  writer.u32(state.seed);
  writer.u32(state.directory);
  writer.utf8(state.place);
  writer.u32(state.incarnation);
  writer.bool(state.rejoining);
  writer.u53(state.base);
  writeChain(writer, state.behind);
  writer.u53(state.reached);
  writeList(writer, state.retained, (run) => {
    writer.u53(run.first);
    writer.u53(run.last);
    writeChain(writer, run.before);
    writeChain(writer, run.behind);
  });
  writer.bool(state.aside !== null);
  if (state.aside !== null) {
    writer.u53(state.aside.upTo);
    writer.utf8(state.aside.name);
  }
  if (state.clusterId !== undefined) writer.utf8(state.clusterId);
  writer.patchU32(8, writer.length - headBytes);
  writer.skip(sectorBytes - 4 - writer.length);
  writer.u32(crc32(writer.view()));
  return writer.copy();
}

/** The format in which an intact copy was written. */
export function formatOf(sector: Uint8Array): number {
  return sector[4]! | sector[5]! << 8;
}

/** Returns null unless the sector is an intact copy with this number. Throws NewerFormat. */
export function decodeCopy(sector: Uint8Array, copy: number, crc32: Crc32): SuperblockState | null {
  if (sector.byteLength !== sectorBytes) return null;
  const end = sectorBytes - 4;
  const view = new DataView(sector.buffer, sector.byteOffset, sectorBytes);
  if (view.getUint32(0, true) !== magic || view.getUint32(end, true) !== crc32(sector.subarray(0, end))) {
    return null;
  }
  const found = formatOf(sector);
  if (found < oldFormat || found > newestFormat) throw new NewerFormat(found);
  const length = view.getUint32(8, true);
  if (sector[6] !== copy || length > end - headBytes) return null;
  try {
    const reader = new Reader(sector.subarray(headBytes, headBytes + length));
    const state = readState(reader);
    reader.end();
    return found > format ? { ...state, level: found - 2 } : state;
  } catch (error) {
    if (error instanceof DecodeError) return null;
    throw error;
  }
}

function readState(reader: Reader): SuperblockState {
  return {
    version: reader.u53(),
    cluster: reader.utf8(),
    node: reader.u16(),
    seed: reader.u32(),
    directory: reader.u32(),
    place: reader.utf8(),
    incarnation: reader.u32(),
    rejoining: reader.bool(),
    base: reader.u53(),
    behind: readChain(reader),
    reached: reader.u53(),
    retained: readList(reader, 40, () => ({
      first: reader.u53(),
      last: reader.u53(),
      before: readChain(reader),
      behind: readChain(reader),
    })),
    aside: reader.bool() ? { upTo: reader.u53(), name: reader.utf8() } : null,
    ...reader.remaining > 0 && { clusterId: reader.utf8() },
  };
}

function writeChain(writer: Writer, { sequence, crc }: Chain): void {
  writer.u53(sequence);
  writer.u32(crc);
}

function readChain(reader: Reader): Chain {
  return { sequence: reader.u53(), crc: reader.u32() };
}
