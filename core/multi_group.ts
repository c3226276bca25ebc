/**
 * Multi-group commands. Each group has them in its own log, in a batch that lists all addressed
 * groups and a *proposed timestamp* slightly ahead of all clocks.
 *
 * - A coordinator whose clock has not passed the proposed timestamp assigns exactly that timestamp:
 *   its group *keeps* it. Otherwise the batch gets a later one, and the group has *missed* it.
 * - If all groups keep it, the commands take effect at that timestamp. Otherwise they have no
 *   effect anywhere, and their proposer retries with a new one.
 *
 * So each log is delivered in its own order, and the outcome follows from decided entries alone.
 *
 * A batch *with commit votes* leaves the second rule to the replicas (services/commit). Each group
 * that has kept the timestamp delivers it without waiting for the others. Nothing in the core
 * carries it from one group to another, so each group's batch may hold only its own part of each
 * command. Only the journals of 0.1.0 and 0.1.1 have batches without commit votes: see group/legacy.
 *
 * A *delegated* batch has commit votes. A node proposes it on behalf of another, which is not a
 * member of all the groups.
 */
import { type Batch, eachCommand, type Entry, packCommands } from "./entry.ts";
import type { GroupId, Micros, Origin, Stamp } from "./ids.ts";

/** Time is divided into **ticks** of this length. Under load, the batches of one tick share their packets and syncs. */
export const tickMicros: Micros = 5_000;

export interface MultiGroupHeader {
  readonly at: Stamp;
  /** In ascending order of groups; at least two, unless the batch is delegated. */
  readonly parts: readonly MultiGroupPart[];
  readonly hasCommitVotes?: boolean;
  /** For a delegated batch, the origin of its commands. It is the same in all groups, unlike that of the batch. */
  readonly delegatedBy?: Origin;
}

/** One attempt to order some commands in `groups`, which are in ascending order. */
export interface Attempt extends Omit<MultiGroupHeader, "parts"> {
  /** Batches without commit votes only drain. */
  readonly hasCommitVotes: true;
  readonly groups: readonly GroupId[];
  /** The commands for each group in which this node proposes: all of `groups`, or one if the attempt is delegated. */
  readonly payloads: ReadonlyMap<GroupId, readonly Uint8Array[]>;
}

/** The batch in one group, with the proposer's sequence number in that group. */
export interface MultiGroupPart {
  readonly group: GroupId;
  readonly sequence: number;
}

/**
 * A pseudo batch index that marks an entry whose multi-group commands have no effect. Such an entry
 * has only one batch, so index 1 is free.
 */
export const missed = 1;

const partBytes = 10;

/** The most that the header adds to a batch for this many groups. */
export function headerBytesMax(groups: number): number {
  return 4 + 8 + partBytes * (groups + 1);
}

/**
 * The body of a multi-group batch starts with an extra, uncounted command: `at f64 · (group u16 ·
 * sequence f64)…`. The sign of `at` is set if the batch has commit votes. A delegated batch begins the list
 * with group 0 and the origin of its commands.
 */
export function packMultiGroup(header: MultiGroupHeader, payloads: readonly Uint8Array[]): Uint8Array {
  const { at, hasCommitVotes, delegatedBy } = header;
  const parts = delegatedBy === undefined
    ? header.parts
    : [{ group: 0, sequence: delegatedBy }, ...header.parts];
  const head = new Uint8Array(8 + partBytes * parts.length);
  const view = new DataView(head.buffer);
  view.setFloat64(0, hasCommitVotes ? -at : at, true);
  parts.forEach(({ group, sequence }, index) => {
    view.setUint16(8 + partBytes * index, group, true);
    view.setFloat64(10 + partBytes * index, sequence, true);
  });
  return packCommands([head, ...payloads]);
}

/**
 * Returns null for malformed bytes. Reads only the header, because a batch may have many commands.
 */
export function readMultiGroup(packed: Uint8Array): MultiGroupHeader | null {
  const length = packed.byteLength < 4
    ? 0
    : new DataView(packed.buffer, packed.byteOffset).getUint32(0, true);
  return length === 0 || length > packed.byteLength - 4 ? null : parseHead(packed.subarray(4, 4 + length));
}

function parseHead(head: Uint8Array): MultiGroupHeader | null {
  const count = (head.byteLength - 8) / partBytes;
  if (!Number.isInteger(count) || count < 2) return null;
  const view = new DataView(head.buffer, head.byteOffset, head.byteLength);
  const signed = view.getFloat64(0, true);
  const at = Math.abs(signed);
  const parts = Array.from({ length: count }, (_, index): MultiGroupPart => ({
    group: view.getUint16(8 + partBytes * index, true),
    sequence: view.getFloat64(10 + partBytes * index, true),
  }));
  const isOrdered = parts.every(({ group }, index) => group > (parts[index - 1]?.group ?? -1));
  const isWhole = [at, ...parts.map(({ sequence }) => sequence)].every((value) =>
    Number.isSafeInteger(value) && value >= 1
  );
  if (!isOrdered || !isWhole) return null;
  if (parts[0]!.group !== 0) return { at, parts, ...signed < 0 && { hasCommitVotes: true } };
  return signed < 0
    ? { at, parts: parts.slice(1), hasCommitVotes: true, delegatedBy: parts[0]!.sequence }
    : null;
}

/** The entry's multi-group batch, which is then its only one; otherwise null. */
export function multiGroupBatch({ batches }: Pick<Entry, "batches">): Batch | null {
  const batch = batches[0];
  return batch?.isMultiGroup === true ? batch : null;
}

/** Whether any command in a multi-group batch starts with one of these bytes. */
export function beginsWithOneOf({ bytes }: Batch, firsts: readonly number[]): boolean {
  let found = false;
  // Index 0 is the header.
  eachCommand(bytes, (payload, index) => found ||= index > 0 && firsts.includes(payload[0] ?? -1));
  return found;
}

/** `withoutEffect`: the entry's marks in the group's `RepeatedBatches`. */
export function isMissed(entry: Entry, withoutEffect: ReadonlySet<number> | null): boolean {
  const batch = multiGroupBatch(entry);
  if (batch === null) return false;
  return hasCommitVotes(batch)
    ? readMultiGroup(batch.bytes)!.at !== entry.stamp
    : withoutEffect?.has(missed) === true;
}

/**
 * For a multi-group batch. The sign is the highest bit of the last byte of `at`, which follows the
 * header's length.
 */
export function hasCommitVotes({ bytes }: Batch): boolean {
  return bytes[11]! >= 0x80;
}

/** For a multi-group batch. */
function isDelegated({ bytes }: Batch): boolean {
  return bytes[12] === 0 && bytes[13] === 0;
}

/** The origin of the commands in a multi-group batch. */
export function originOf(batch: Batch): Origin {
  return isDelegated(batch) ? readMultiGroup(batch.bytes)!.delegatedBy! : batch.origin;
}

/**
 * The group id in the positions of an entry's commands: `group`, whose log has the entry, or the
 * highest addressed group. A multi-group command thus has the same position in all logs, and never
 * precedes the point where a log may still have an unknown command.
 */
export function leadOf(group: GroupId, { batches }: Partial<Pick<Entry, "batches">>): GroupId {
  const batch = batches?.[0];
  if (batch?.isMultiGroup !== true) return group;
  const { bytes } = batch;
  const end = 4 + (bytes[0]! | bytes[1]! << 8);
  return bytes[end - partBytes]! | bytes[end - partBytes + 1]! << 8;
}
