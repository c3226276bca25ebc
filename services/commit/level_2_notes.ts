/**
 * The notes on commit votes for a cluster that may still have nodes of 0.1.2. Those take a vote as proof that all earlier
 * commands are ready, so a vote with predecessors is sent as `waiting`. Heads and fields are as in vote_notes.ts.
 *
 *   18 query:             as 25
 *   19 votes:             count u16 · each: id · status u8 · (yes: reads, with the limit 0 for none) · (waiting: groups)
 *   23 frontier query:    position 10 bytes
 *   24 frontier response: passed 10 bytes · groups of the undecided commands
 */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions } from "../../core/position.ts";
import { logService, multicastService } from "../machines/command.ts";
import { idBytes, writeId } from "../machines/parking/command.ts";
import { positionBytes, Reader } from "../memory/bytes.ts";
import type { LocalVotes } from "./local_votes.ts";
import {
  beginNote,
  encodeNote,
  encodeQuery,
  groupsBytes,
  type Note,
  readGroups,
  readQuery,
  readReads,
  readsBytes,
  readVotes,
  writeGroups,
  writeReads,
} from "./vote_notes.ts";
import { isFinal, kinds, type VoteStatus } from "./votes.ts";

const [query, votes, frontierQuery, frontierResponse] = [18, 19, 23, 24];

export function encodeLevel2(note: Note): Uint8Array {
  if (note.kind === "query") return encodeQuery(query, note);
  if (note.kind !== "votes") return encodeNote(note);
  const statuses = note.statuses.map(({ status: { kind, reads, predecessors, blockedBy = [] }, ...id }) => (
    { id, kind: predecessors === undefined ? kind : "waiting", reads, blockedBy }
  ));
  const size = statuses.reduce(
    (sum, { kind, blockedBy }) =>
      sum + idBytes + 1 + (kind === "yes" ? readsBytes : kind === "waiting" ? groupsBytes(blockedBy) : 0),
    2,
  );
  const writer = beginNote(votes, note, size).u16(statuses.length);
  for (const { id, kind, reads, blockedBy } of statuses) {
    writeId(writer, id).u8(kinds.indexOf(kind));
    if (kind === "yes") writeReads(writer, reads ?? { bytes: 0, entries: 0, bytesMax: 0 });
    if (kind === "waiting") writeGroups(writer, blockedBy);
  }
  return writer.out;
}

/**
 * An announcement for nodes of either release. Votes with predecessors go in a note that the older one ignores. Without
 * them, upgraded nodes would decide only one command of a queue for each message between the groups.
 */
export function encodeForBoth(note: Note & { readonly kind: "votes" }): readonly Uint8Array[] {
  const final = note.statuses.filter(({ status }) => isFinal(status));
  const early = note.statuses.filter(({ status }) => !isFinal(status));
  return [
    ...final.length > 0 ? [encodeLevel2({ ...note, statuses: final })] : [],
    ...early.length > 0 ? [encodeNote({ ...note, statuses: early })] : [],
  ];
}

/** Null for malformed notes and for other kinds of note. */
export function decodeLevel2(bytes: Uint8Array): Note | null {
  if (bytes[0] !== query && bytes[0] !== votes) return null;
  const reader = new Reader().reset(bytes, 1);
  const between = { asker: reader.u16(), group: reader.u16() };
  const note = bytes[0] === query ? readQuery(between, reader) : readVotes(between, reader, readStatus);
  return reader.done ? note : null;
}

/** The response to a frontier query, with which the older node votes early. Null if there is none to give. */
export function answerFrontierQuery(bytes: Uint8Array, local: LocalVotes): Uint8Array | null {
  if (bytes[0] !== frontierQuery) return null;
  const reader = new Reader().reset(bytes, 1);
  const [asker, group, position] = [reader.u16(), reader.u16(), reader.position()];
  // A spanned group has its logs in a second replica, and a chain of conflicts may lead to either.
  const replicas = [multicastService, logService].map((service) => local.healthy(group, service));
  if (!reader.done || !replicas.every((replica) => replica !== undefined)) return null;
  const undecided = new Set<GroupId>();
  for (const replica of new Set(replicas)) {
    local.pass(replica, position);
    for (const { participants, decision, outcome } of replica.parking.all) {
      if (decision === null && outcome === null) { for (const voter of participants) undecided.add(voter); }
    }
  }
  const [passed] = replicas.map((replica) => local.passed(replica)).sort(comparePositions);
  const writer = beginNote(frontierResponse, { asker, group }, positionBytes + groupsBytes([...undecided]));
  return writeGroups(writer.position(passed!), [...undecided]).out;
}

function readStatus(reader: Reader): VoteStatus {
  const kind = kinds[reader.u8()] ?? "unknown";
  if (kind === "waiting") return { kind, blockedBy: readGroups(reader) };
  if (kind !== "yes") return { kind };
  const reads = readReads(reader);
  return reads.bytesMax === 0 ? { kind } : { kind, reads };
}
