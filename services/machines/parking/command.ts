/**
 * The command that writes decisions into a group's log, after the header that every command has:
 *
 *   decisions u16 · each: id · (11 u8 · count u8, for a run) · step
 *   progress u16 · each: group u16 · service u8 · up to 10 bytes · open u32 · each: position 10 bytes
 *   fence, if any: group u16 · rank u53 · is closed u8
 *   id:     position 10 bytes · origin 7 bytes
 *   step:   0 abort, 1 commit, 2 void u8; 3 withdrawn u8 · groups; 4 prepared to abort, 5 to commit, 6 fenced u8;
 *           7 renounced u8 · groups; 8 abort, 9 commit, 10 void u8 · distrust u16
 *   groups: count u16 · each u16
 *
 * A *run* is the commands of one batch from this one on, whose timestamps are consecutive. They all take the step.
 * A group that is forced to continue without its quorum logs `65535 u16 · group u16` instead.
 */
import type { GroupId, Origin } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { positionBytes, type Reader, Writer } from "../../memory/bytes.ts";
import { headerBytes } from "../command.ts";
import type { Fence, Progress } from "./commits.ts";
import type { CommandId } from "./parked.ts";
import { phases, type Stage, type Step } from "./stage.ts";

export interface Decision extends CommandId {
  /** `blockedBy`: the groups that the earlier commands wait for. */
  readonly step: Step | { readonly kind: "withdraw"; readonly blockedBy: readonly GroupId[] };
  /** Every node reads runs then. */
  readonly prepares?: boolean;
}

export interface Run<T> {
  readonly first: T;
  count: number;
}

export interface Resolve {
  readonly decisions: readonly Decision[];
  readonly progress: readonly Progress[];
  readonly fence?: Fence;
}

export const idBytes: number = positionBytes + 7;
export const fenceBytes = 10;
/** By their codes. */
export const endings = ["abort", "commit", "void"] as const;
const results = [null, "abort", "commit"] as const;
const recoveredMark = 0xffff;
const runMark = 11;

/** Room for the header is left in front. */
export function encodeResolve({ decisions, progress, fence }: Resolve): Uint8Array {
  let size = progress.reduce((sum, one) => sum + progressBytes(one), 4);
  const runs = runsOf(decisions, (a, b) => !!a.prepares && !!b.prepares && isSameStep(a.step, b.step));
  for (const { first, count } of runs) size += runBytes(count) + stepBytes(first.step);
  const writer = new Writer(headerBytes + size + (fence === undefined ? 0 : fenceBytes));
  writer.at = headerBytes;
  writer.u16(runs.length);
  for (const run of runs) writeStep(writeRun(writer, run, runMark), run.first.step);
  writer.u16(progress.length);
  for (const one of progress) writeProgress(writer, one);
  if (fence !== undefined) writeFence(writer, fence);
  return writer.out;
}

export function encodeRecovered(group: GroupId): Uint8Array {
  const writer = new Writer(headerBytes + 4);
  writer.at = headerBytes;
  return writer.u16(recoveredMark).u16(group).out;
}

/** Null if the command is malformed. */
export function readResolve(reader: Reader): Resolve | { readonly recovered: GroupId } | null {
  const count = reader.u16();
  if (count === recoveredMark) return { recovered: reader.u16() };
  const decisions = readRuns(reader, count, runMark, readStep, (position, origin, step) => ({
    position,
    origin,
    step,
  }));
  const progress = readList(reader, reader.u16(), () => readProgress(reader));
  if (reader.done) return { decisions, progress };
  const fence = readFence(reader);
  return reader.done ? { decisions, progress, fence } : null;
}

/** Joins each command to the one before it, if that has the previous timestamp and they are alike. */
export function runsOf<T extends CommandId>(all: readonly T[], areAlike: (a: T, b: T) => boolean): Run<T>[] {
  const runs: Run<T>[] = [];
  for (const one of all) {
    const run = runs.at(-1);
    const isNext = run !== undefined && run.count < 255 && one.origin === run.first.origin &&
      comparePositions(one.position, later(run.first.position, run.count)) === 0;
    if (isNext && areAlike(run.first, one)) run.count++;
    else runs.push({ first: one, count: 1 });
  }
  return runs;
}

export function runBytes(count: number): number {
  return idBytes + (count > 1 ? 2 : 0);
}

/** `mark` differs from the first byte of what follows. */
export function writeRun(writer: Writer, { first, count }: Run<CommandId>, mark: number): Writer {
  return count > 1 ? writeId(writer, first).u8(mark).u8(count) : writeId(writer, first);
}

/** One item for each command. `read` gets the first byte of what the commands of a run share. */
export function readRuns<Shared, T>(
  reader: Reader,
  runs: number,
  mark: number,
  read: (reader: Reader, code: number) => Shared,
  itemOf: (position: Position, origin: Origin, shared: Shared) => T,
): T[] {
  const items: T[] = [];
  for (let left = runs; left > 0 && reader.ok; left--) {
    const [{ position, origin }, code] = [readId(reader), reader.u8()];
    const count = code === mark ? reader.u8() : 1;
    const shared = read(reader, code === mark ? reader.u8() : code);
    for (let at = 0; at < count; at++) items.push(itemOf(later(position, at), origin, shared));
  }
  return items;
}

function later({ major, group, minor }: Position, by: number): Position {
  return { major: major + by, group, minor };
}

function isSameStep(a: Decision["step"], b: Decision["step"]): boolean {
  if (a.kind === "end" && b.kind === "end") return a.ending === b.ending && a.distrust === b.distrust;
  if (a.kind === "prepare" && b.kind === "prepare") return a.result === b.result;
  return a.kind === "fence" && b.kind === "fence";
}

function stepBytes(step: Decision["step"]): number {
  if (step.kind === "withdraw") return 1 + groupsBytes(step.blockedBy);
  if (step.kind === "renounce") return 1 + groupsBytes(step.without);
  return step.kind === "end" && step.distrust !== undefined ? 3 : 1;
}

function writeStep(writer: Writer, step: Decision["step"]): Writer {
  switch (step.kind) {
    case "end":
      if (step.distrust === undefined) return writer.u8(endings.indexOf(step.ending));
      return writer.u8(8 + endings.indexOf(step.ending)).u16(step.distrust);
    case "withdraw":
      return writeGroups(writer.u8(3), step.blockedBy);
    case "prepare":
      return writer.u8(4 + endings.indexOf(step.result));
    case "fence":
      return writer.u8(6);
    case "renounce":
      return writeGroups(writer.u8(7), step.without);
  }
}

function readStep(reader: Reader, code: number): Decision["step"] {
  if (code < 3) return { kind: "end", ending: endings[code]! };
  if (code === 3) return { kind: "withdraw", blockedBy: readGroups(reader) };
  if (code < 6) return { kind: "prepare", result: code === 5 ? "commit" : "abort" };
  if (code === 6) return { kind: "fence" };
  if (code === 7) return { kind: "renounce", without: readGroups(reader) };
  if (code > 10) reader.fail();
  return { kind: "end", ending: endings[code - 8]!, distrust: reader.u16() };
}

export function stageBytes({ without }: Stage): number {
  return 1 + groupsBytes(without);
}

/** `phase + 4 × (0 not prepared, 1 to abort, 2 to commit) u8 · groups` */
export function writeStage(writer: Writer, { phase, result, without }: Stage): Writer {
  return writeGroups(writer.u8(phases.indexOf(phase) + 4 * results.indexOf(result)), without);
}

export function readStage(reader: Reader): Stage {
  const code = reader.u8();
  if (code >= 4 * results.length) reader.fail();
  return { phase: phases[code % 4]!, result: results[code >> 2] ?? null, without: readGroups(reader) };
}

export function writeId(writer: Writer, { position, origin }: CommandId): Writer {
  return writer.position(position).u53(origin);
}

export function readId(reader: Reader): CommandId {
  return { position: reader.position(), origin: reader.u53() };
}

export function groupsBytes(groups: readonly GroupId[]): number {
  return 2 + 2 * groups.length;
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
