/** The entries and batches of a group's log, and iteration over their commands. */
import type { Ballot, Instance, Origin, Stamp } from "./ids.ts";

/**
 * Commands that one proposer submitted together. A batch is resent unchanged or as a void one, so (origin,
 * sequence) identifies its commands permanently, and a second occurrence in a log has no effect.
 */
export interface Batch {
  readonly origin: Origin;
  /** Counts the origin's batches in this group, from 1. */
  readonly sequence: number;
  /** Number of commands; at least 1. */
  readonly count: number;
  /** Per command a little-endian u32 length and that many bytes. Acceptors never look inside. */
  readonly bytes: Uint8Array;
  /**
   * Other groups have the same commands: see multi_group.ts. Such a batch has an entry of its own.
   */
  readonly isMultiGroup?: true;
  /** In a proposal: the coordinator drops this copy rather than give it a later timestamp. It is not part of the log. */
  readonly deadline?: Stamp;
}

/** Takes the place of a batch that its proposer has given up, so that the sequence has no gap. Its one command is empty. */
export function voided({ origin, sequence }: Batch): Batch {
  return { origin, sequence, count: 1, bytes: new Uint8Array(4) };
}

export function isVoid({ bytes }: Batch): boolean {
  return bytes.byteLength === 4;
}

/**
 * - `batch`: commands of proposers.
 * - `skip`: slots left empty so that other groups' commands need not wait (merge `rr`).
 * - `start`: fences the log of a new ballot; holds nothing.
 * - `epoch`: names the acceptors of the entries after it (see epoch.ts); its single batch has no
 *   proposer.
 * - `roster`: likewise names the holders of read leases (see roster.ts).
 */
export type EntryKind = "batch" | "skip" | "start" | "epoch" | "roster";

export interface Entry {
  readonly instance: Instance;
  /**
   * The ballot in which the entry was first proposed. Together with the instance, it identifies the
   * content.
   */
  readonly ballot: Ballot;
  /** Timestamp of the first command; command i has `stamp + i`. */
  readonly stamp: Stamp;
  /** Number of timestamps used: one per command, or 1 for other kinds. */
  readonly count: number;
  /** Slots of the group's log before this entry, both filled and skipped. */
  readonly slotBase: number;
  /** Slots this entry fills: its commands, the skipped slots, 0 for `start`, or 1 for `epoch` and `roster`. */
  readonly slots: number;
  readonly kind: EntryKind;
  readonly batches: readonly Batch[];
}

/** Bytes that a batch takes besides its payload, on the wire and on disk. The limits count them too. */
export const batchOverheadBytes = 24;
export const entryOverheadBytes = 64;

export function entryBytes(entry: Entry): number {
  let bytes = entryOverheadBytes;
  for (const batch of entry.batches) bytes += batchOverheadBytes + batch.bytes.byteLength;
  return bytes;
}

/** Puts commands into the body of one batch, in the layout of `Batch.bytes`. */
export function packCommands(payloads: readonly Uint8Array[]): Uint8Array {
  let size = 0;
  for (const payload of payloads) size += 4 + payload.byteLength;
  const bytes = new Uint8Array(size);
  let at = 0;
  for (const payload of payloads) {
    const length = payload.byteLength;
    bytes[at] = length;
    bytes[at + 1] = length >>> 8;
    bytes[at + 2] = length >>> 16;
    bytes[at + 3] = length >>> 24;
    bytes.set(payload, at + 4);
    at += 4 + payload.byteLength;
  }
  return bytes;
}

/**
 * Calls `visit` with each command of a batch body, as a view into it. Throws RangeError if a length in the
 * body is wrong.
 */
export function eachCommand(bytes: Uint8Array, visit: (payload: Uint8Array, index: number) => void): void {
  const end = bytes.byteLength;
  let at = 0;
  for (let index = 0; at < end; index++) {
    if (at + 4 > end) throw new RangeError("Cannot read a batch: it ends inside a length");
    const length = (bytes[at]! | bytes[at + 1]! << 8 | bytes[at + 2]! << 16 | bytes[at + 3]! << 24) >>> 0;
    at += 4;
    if (length > end - at) throw new RangeError("Cannot read a batch: it ends inside a command");
    visit(bytes.subarray(at, at + length), index);
    at += length;
  }
}
