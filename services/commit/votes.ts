/**
 * The vote status of a multi-group command in one group, the decision rule, and the notes with which nodes query
 * votes.
 *
 *   query:    18 u8 · asking group u16 · asked group u16 · count u16 · each: id · service u8
 *   response: 19 u8 · asking group u16 · asked group u16 · count u16 · each: id · status u8 ·
 *             (yes: bytes 7 bytes · entries u32 · limit 7 bytes, 0 without reads) ·
 *             (waiting: blocking groups u16 · each u16)
 *
 * A response may also be sent unasked. Two more notes tell a group which commits it may drop (see commits.ts):
 *
 *   progress query:    21 u8 · asking group u16 · asked group u16 · service u8
 *   progress response: 22 u8 · asking group u16 · asked group u16 · progress, as in parking/command.ts
 *
 * And two tell it when it may vote early (see early_votes.ts):
 *
 *   frontier query:    23 u8 · asking group u16 · asked group u16 · position 10 bytes
 *   frontier response: 24 u8 · asking group u16 · asked group u16 · passed 10 bytes · groups u16 · each u16
 */
import { assert } from "../../core/assert.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { positionBytes, Reader, Writer } from "../memory/bytes.ts";
import {
  idBytes,
  progressBytes,
  readId,
  readList,
  readProgress,
  writeId,
  writeProgress,
} from "../machines/parking/command.ts";
import type { Progress } from "../machines/parking/commits.ts";
import { type CommandId, nameOf, type Reads } from "../machines/parking/parked.ts";
import type { Parking } from "../machines/parking/parking.ts";
import { readsFit } from "./tally.ts";

/**
 * `unknown`: the replica has not reached the command, or is ahead of the querying one. `waiting`: the command is
 * parked behind undecided ones. `absent`: the group has missed the command, or has aborted and dropped it.
 */
const kinds = ["unknown", "waiting", "yes", "no", "absent", "committed"] as const;

export interface VoteStatus {
  readonly kind: typeof kinds[number];
  readonly reads?: Reads | undefined;
  /** With `waiting` from another node: the groups whose votes are missing for the earlier commands. */
  readonly blockedBy?: readonly GroupId[];
}

export interface Asked extends CommandId {
  readonly service: number;
}

export interface Reported extends CommandId {
  readonly status: VoteStatus;
}

export interface GroupFrontier {
  /** The group will deliver no further command up to here. */
  readonly passed: Position;
  /** The groups of all its commands up to there that may be undecided. */
  readonly undecided: readonly GroupId[];
}

export const unknown: VoteStatus = { kind: "unknown" };

/**
 * `passed`: the replica has received everything up to here. `asker`: the group in which the command is still parked.
 */
export function voteStatusOf(parking: Parking, passed: Position, command: Asked, asker: GroupId): VoteStatus {
  const name = nameOf(command);
  const parked = parking.find(name);
  if (parked !== undefined) {
    const { outcome, vote } = parked;
    if (outcome !== null) {
      return { kind: outcome === "commit" ? "committed" : outcome === "abort" ? "no" : "absent" };
    }
    if (vote === null) return { kind: parked.isEarlyYes ? "yes" : "waiting" };
    return { kind: vote.isYes ? "yes" : "no", reads: vote.reads };
  }
  const kept = parking.commits.get(name);
  if (kept !== undefined) return { kind: kept.isAbort ? "no" : "committed" };
  if (comparePositions(passed, command.position) < 0) return unknown;
  return parking.commits.hasDecided(asker, command.service, command.position) ? unknown : { kind: "absent" };
}

/** Whether the command commits; null if that is not known yet. Takes one status for each of its groups. */
export function decisionOf(statuses: readonly VoteStatus[]): boolean | null {
  assert(statuses.length > 0, "Cannot decide a command that has no participants");
  const some = (wanted: VoteStatus["kind"]): boolean => statuses.some(({ kind }) => kind === wanted);
  if (some("committed")) return true;
  // An abort needs all votes too. Failed checks are reads, which must all be made before any group releases its keys. And
  // after `recover`, a group may lack a command that another has committed.
  if (some("unknown") || some("waiting")) return null;
  return !some("no") && !some("absent") && readsFit(statuses.map(({ reads }) => reads));
}

const query = 18;
const response = 19;
const progressQuery = 21;
const progressResponse = 22;
const frontierQuery = 23;
const frontierResponse = 24;
const noteKinds = [query, response, progressQuery, progressResponse, frontierQuery, frontierResponse];
const headBytes = 5;
const readsBytes = 18;

interface Between {
  readonly asker: GroupId;
  readonly group: GroupId;
}

export type Note =
  | Between & { readonly kind: "query"; readonly commands: readonly Asked[] }
  | Between & {
    readonly kind: "response";
    readonly statuses: readonly Reported[];
  }
  | Between & { readonly kind: "progress-query"; readonly service: number }
  | Between & { readonly kind: "progress"; readonly progress: Progress }
  | Between & { readonly kind: "frontier-query"; readonly position: Position }
  | Between & { readonly kind: "frontier"; readonly frontier: GroupFrontier };

export function encodeNote(note: Note): Uint8Array {
  const head = (kind: number, size: number): Writer =>
    new Writer(headBytes + size).u8(kind).u16(note.asker).u16(note.group);
  const begin = (kind: number, count: number, size: number): Writer => head(kind, 2 + size).u16(count);
  if (note.kind === "progress-query") return head(progressQuery, 1).u8(note.service).out;
  if (note.kind === "progress") {
    const writer = head(progressResponse, progressBytes(note.progress));
    writeProgress(writer, note.progress);
    return writer.out;
  }
  if (note.kind === "frontier-query") return head(frontierQuery, positionBytes).position(note.position).out;
  if (note.kind === "frontier") {
    const { passed, undecided } = note.frontier;
    const writer = head(frontierResponse, positionBytes + 2 + 2 * undecided.length).position(passed);
    for (const value of [undecided.length, ...undecided]) writer.u16(value);
    return writer.out;
  }
  if (note.kind === "query") {
    const writer = begin(query, note.commands.length, note.commands.length * (idBytes + 1));
    for (const command of note.commands) writeId(writer, command).u8(command.service);
    return writer.out;
  }
  const size = note.statuses.reduce(
    (sum, { status }) => sum + idBytes + 1 + detailBytes(status),
    0,
  );
  const writer = begin(response, note.statuses.length, size);
  for (const { status: { kind, reads, blockedBy = [] }, ...id } of note.statuses) {
    writeId(writer, id).u8(kinds.indexOf(kind));
    if (kind === "yes") writer.u53(reads?.bytes ?? 0).u32(reads?.entries ?? 0).u53(reads?.bytesMax ?? 0);
    if (kind === "waiting") { for (const value of [blockedBy.length, ...blockedBy]) writer.u16(value); }
  }
  return writer.out;
}

function detailBytes({ kind, blockedBy = [] }: VoteStatus): number {
  return kind === "yes" ? readsBytes : kind === "waiting" ? 2 + 2 * blockedBy.length : 0;
}

/** Null for malformed notes and for other kinds of note. */
export function decodeNote(bytes: Uint8Array): Note | null {
  const reader = new Reader().reset(bytes);
  const kind = reader.u8();
  if (!noteKinds.includes(kind)) return null;
  const between = { asker: reader.u16(), group: reader.u16() };
  const each = <T>(read: () => T): T[] => readList(reader, reader.u16(), read);
  const note: Note = kind === progressQuery
    ? { kind: "progress-query", ...between, service: reader.u8() }
    : kind === progressResponse
    ? { kind: "progress", ...between, progress: readProgress(reader) }
    : kind === frontierQuery
    ? { kind: "frontier-query", ...between, position: reader.position() }
    : kind === frontierResponse
    ? {
      kind: "frontier",
      ...between,
      frontier: { passed: reader.position(), undecided: each(() => reader.u16()) },
    }
    : kind === query
    ? { kind: "query", ...between, commands: each(() => ({ ...readId(reader), service: reader.u8() })) }
    : {
      kind: "response",
      ...between,
      statuses: each(() => ({ ...readId(reader), status: readStatus(reader) })),
    };
  return reader.done ? note : null;
}

function readStatus(reader: Reader): VoteStatus {
  const kind = kinds[reader.u8()] ?? "unknown";
  if (kind === "waiting") return { kind, blockedBy: readList(reader, reader.u16(), () => reader.u16()) };
  if (kind !== "yes") return { kind };
  const reads = { bytes: reader.u53(), entries: reader.u32(), bytesMax: reader.u53() };
  return reads.bytesMax === 0 ? { kind } : { kind, reads };
}
