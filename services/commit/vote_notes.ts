/**
 * The notes in which groups exchange commit votes. Each begins with its kind u8 · asking group u16 · asked group u16.
 *
 *   25 query:             count u16 · each: id · service u8 (plus 128 if the command is prepared)
 *   26 votes:             count u16 · each: id · (15 u8 · count u8, for a run: see parking/command.ts) ·
 *                         status u8 (index in `kinds`, plus 16, 32, 64 and 128 for these fields) ·
 *                         reads: bytes 7 bytes · entries u32 · limit 7 bytes ·
 *                         predecessors u8 · each: id · service u8 · groups ·
 *                         blocked by: groups ·
 *                         stage, as in parking/command.ts
 *   27 follow:            nothing more; the asking group is 0
 *   21 progress query:    service u8
 *   22 progress response: progress, as in parking/command.ts
 *
 *   groups: count u16 · each u16
 *
 * Votes are also sent unasked; for a follower, the asking group is 0.
 */
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { Reader, Writer } from "../memory/bytes.ts";
import {
  groupsBytes,
  idBytes,
  progressBytes,
  readGroups,
  readId,
  readList,
  readProgress,
  readRuns,
  readStage,
  runBytes,
  runsOf,
  stageBytes,
  writeGroups,
  writeId,
  writeProgress,
  writeRun,
  writeStage,
} from "../machines/parking/command.ts";
import type { Progress } from "../machines/parking/commits.ts";
import { type CommandId, nameOf, type Reads } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import { type Asked, kinds, type VoteStatus } from "./votes.ts";

export interface Reported extends CommandId {
  readonly status: VoteStatus;
  /** Every node reads runs then. */
  readonly prepares?: boolean | undefined;
}

export interface Between {
  readonly asker: GroupId;
  readonly group: GroupId;
}

export type Note =
  | Between & { readonly kind: "query"; readonly commands: readonly Asked[] }
  | Between & { readonly kind: "votes"; readonly statuses: readonly Reported[] }
  | Between & { readonly kind: "follow" }
  | Between & { readonly kind: "progress-query"; readonly service: number }
  | Between & { readonly kind: "progress"; readonly progress: Progress };

const codes = { "progress-query": 21, progress: 22, query: 25, votes: 26, follow: 27 } as const;
const [hasReads, hasPredecessors, hasBlockedBy, hasStage] = [16, 32, 64, 128];
const preparesFlag = 128;
const readsBytes = 18;
const runMark = 15;

export function encodeNote(note: Note): Uint8Array {
  const begin = (size: number): Writer =>
    new Writer(5 + size).u8(codes[note.kind]).u16(note.asker).u16(note.group);
  switch (note.kind) {
    case "follow":
      return begin(0).out;
    case "progress-query":
      return begin(1).u8(note.service).out;
    case "progress": {
      const writer = begin(progressBytes(note.progress));
      writeProgress(writer, note.progress);
      return writer.out;
    }
    case "query": {
      const writer = begin(2 + note.commands.length * (idBytes + 1)).u16(note.commands.length);
      for (const command of note.commands) {
        writeId(writer, command).u8(command.service + (command.prepares ? preparesFlag : 0));
      }
      return writer.out;
    }
    case "votes": {
      const runs = runsOf(note.statuses, areAlike);
      MARK: mark?.("commit: a note has a run of votes", runs.length < note.statuses.length, note.group);
      const size = runs.reduce(
        (sum, { first, count }) => sum + runBytes(count) + statusBytes(first.status),
        2,
      );
      const writer = begin(size).u16(runs.length);
      for (const run of runs) writeStatus(writeRun(writer, run, runMark), run.first.status);
      return writer.out;
    }
  }
}

/** Null for malformed notes and for other kinds of note. */
export function decodeNote(bytes: Uint8Array): Note | null {
  const reader = new Reader().reset(bytes);
  const note = readNote(reader.u8(), { asker: reader.u16(), group: reader.u16() }, reader);
  return reader.done ? note : null;
}

function readNote(code: number, between: Between, reader: Reader): Note | null {
  switch (code) {
    case codes.follow:
      return { kind: "follow", ...between };
    case codes["progress-query"]:
      return { kind: "progress-query", ...between, service: reader.u8() };
    case codes.progress:
      return { kind: "progress", ...between, progress: readProgress(reader) };
    case codes.query:
      return readQuery(between, reader);
    case codes.votes:
      return readVotes(between, reader);
    default:
      return null;
  }
}

function readQuery(between: Between, reader: Reader): Note {
  const commands = readList(reader, reader.u16(), () => {
    const [id, code] = [readId(reader), reader.u8()];
    return { ...id, service: code % preparesFlag, ...code >= preparesFlag && { prepares: true } };
  });
  return { kind: "query", ...between, commands };
}

function readVotes(between: Between, reader: Reader): Note {
  const statuses = readRuns(reader, reader.u16(), runMark, readStatus, (position, origin, status) => ({
    position,
    origin,
    status,
  }));
  return { kind: "votes", ...between, statuses };
}

function areAlike(a: Reported, b: Reported): boolean {
  const isPlain = ({ prepares, status: { reads, predecessors, blockedBy, stage } }: Reported): boolean =>
    prepares === true && !reads && !predecessors && !blockedBy && (stage?.phase ?? "open") === "open";
  return isPlain(a) && isPlain(b) && a.status.kind === b.status.kind &&
    a.status.stage?.result === b.status.stage?.result;
}

function statusBytes({ reads, predecessors, blockedBy, stage }: VoteStatus): number {
  const named = predecessors?.reduce((sum, one) => sum + idBytes + 1 + groupsBytes(one.participants), 1);
  return 1 + (reads ? readsBytes : 0) + (named ?? 0) + (blockedBy ? groupsBytes(blockedBy) : 0) +
    (stage ? stageBytes(stage) : 0);
}

function writeStatus(writer: Writer, { kind, reads, predecessors, blockedBy, stage }: VoteStatus): void {
  writer.u8(
    kinds.indexOf(kind) + (reads ? hasReads : 0) + (predecessors ? hasPredecessors : 0) +
      (blockedBy ? hasBlockedBy : 0) + (stage ? hasStage : 0),
  );
  if (reads) writeReads(writer, reads);
  if (predecessors) {
    writer.u8(predecessors.length);
    for (const one of predecessors) writeGroups(writeId(writer, one).u8(one.service), one.participants);
  }
  if (blockedBy) writeGroups(writer, blockedBy);
  if (stage) writeStage(writer, stage);
}

function readStatus(reader: Reader, code: number): VoteStatus {
  return {
    kind: kinds[code % hasReads] ?? "unknown",
    reads: code & hasReads ? readReads(reader) : undefined,
    predecessors: code & hasPredecessors
      ? readList(reader, reader.u8(), () => readPredecessor(reader))
      : undefined,
    blockedBy: code & hasBlockedBy ? readGroups(reader) : undefined,
    stage: code & hasStage ? readStage(reader) : undefined,
  };
}

function readPredecessor(reader: Reader): MultiGroupId {
  const id = readId(reader);
  const { position, origin } = id;
  return { position, origin, name: nameOf(id), service: reader.u8(), participants: readGroups(reader) };
}

function writeReads(writer: Writer, { bytes, entries, bytesMax }: Reads): void {
  writer.u53(bytes).u32(entries).u53(bytesMax);
}

function readReads(reader: Reader): Reads {
  return { bytes: reader.u53(), entries: reader.u32(), bytesMax: reader.u53() };
}
