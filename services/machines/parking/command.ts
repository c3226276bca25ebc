/**
 * The command that writes decisions into a group's log, after the header that every command has:
 *
 *   decisions u16 · each: id · 0 abort, 1 commit, 2 void, 3 withdrawn u8 · (withdrawn: groups u16 · each u16)
 *   progress u16 · each: group u16 · service u8 · up to 10 bytes · open u32 · each: position 10 bytes
 *   fence, if any: group u16 · rank u53 · is closed u8
 *   id: position 10 bytes · origin 7 bytes
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { headerBytes } from "../command.ts";
import type { Fence, Progress } from "./commits.ts";
import type { CommandId } from "./parked.ts";

export interface Decision extends CommandId {
  readonly commits: boolean;
  /** It aborts because some group has not voted, so the votes of the others are no result. */
  readonly isVoid?: boolean;
  /** Present for a withdrawal: the groups that the earlier commands wait for. */
  readonly blockedBy?: readonly GroupId[];
}

export interface Resolve {
  readonly decisions: readonly Decision[];
  readonly progress: readonly Progress[];
  readonly fence?: Fence;
}

export const idBytes: number = positionBytes + 7;
export const fenceBytes = 10;

/** Room for the header is left in front. */
export function encodeResolve({ decisions, progress, fence }: Resolve): Uint8Array {
  let size = progress.reduce((sum, one) => sum + progressBytes(one), 4 + decisions.length * (idBytes + 1));
  for (const { blockedBy } of decisions) if (blockedBy !== undefined) size += 2 + 2 * blockedBy.length;
  const writer = new Writer(headerBytes + size + (fence === undefined ? 0 : fenceBytes));
  writer.at = headerBytes;
  writer.u16(decisions.length);
  for (const decision of decisions) {
    const { commits, isVoid, blockedBy } = decision;
    writeId(writer, decision).u8(blockedBy !== undefined ? 3 : commits ? 1 : isVoid ? 2 : 0);
    if (blockedBy !== undefined) writeGroups(writer, blockedBy);
  }
  writer.u16(progress.length);
  for (const one of progress) writeProgress(writer, one);
  if (fence !== undefined) writeFence(writer, fence);
  return writer.out;
}

/** Null if the command is malformed. */
export function readResolve(reader: Reader): Resolve | null {
  const decisions = readList(reader, reader.u16(), () => {
    const { position, origin } = readId(reader);
    const code = reader.u8();
    if (code === 3) return { position, origin, commits: false, blockedBy: readGroups(reader) };
    return { position, origin, commits: code === 1, isVoid: code === 2 };
  });
  const progress = readList(reader, reader.u16(), () => readProgress(reader));
  if (reader.done) return { decisions, progress };
  const fence = readFence(reader);
  return reader.done ? { decisions, progress, fence } : null;
}

export function writeId(writer: Writer, { position, origin }: CommandId): Writer {
  return writer.position(position).u53(origin);
}

export function readId(reader: Reader): CommandId {
  return { position: reader.position(), origin: reader.u53() };
}

export function writeGroups(writer: Writer, groups: readonly GroupId[]): Writer {
  writer.u16(groups.length);
  for (const group of groups) writer.u16(group);
  return writer;
}

export function readGroups(reader: Reader): GroupId[] {
  return readList(reader, reader.u16(), () => reader.u16());
}

export function writeFence(writer: Writer, { group, rank, isClosed }: Fence): void {
  writer.u16(group).u53(rank).u8(isClosed ? 1 : 0);
}

export function readFence(reader: Reader): Fence {
  return { group: reader.u16(), rank: reader.u53(), isClosed: reader.u8() === 1 };
}

export function progressBytes({ open }: Progress): number {
  return 7 + positionBytes * (1 + open.length);
}

export function writeProgress(writer: Writer, { group, service, upTo, open }: Progress): void {
  writer.u16(group).u8(service).position(upTo).u32(open.length);
  for (const position of open) writer.position(position);
}

export function readProgress(reader: Reader): Progress {
  const head = { group: reader.u16(), service: reader.u8(), upTo: reader.position() };
  return { ...head, open: readList<Position>(reader, reader.u32(), () => reader.position()) };
}

/** Ends early if the reader fails, so that a wrong count costs nothing. */
export function readList<T>(reader: Reader, count: number, read: () => T): T[] {
  const list: T[] = [];
  while (list.length < count && reader.ok) list.push(read());
  return list;
}
