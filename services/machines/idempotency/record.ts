/**
 * Serializes whole idempotency records, for moves and in checkpoints before version 5.
 *
 *   record: key length u8 · key · fingerprint 16 · position 10 bytes · outcome length u16 · outcome
 *   end:    0 u8
 *
 * A longer outcome has the length 65535 · 0 u8 · length u32. Only JSON gets that long, and it never begins with 0.
 * The top bit of the fingerprint's first byte announces a scope after the outcome: length u32 · scope.
 */
import type { Position } from "../../../core/position.ts";
import { positionBytes, Reader, readU32, type Writer } from "../../memory/bytes.ts";
import { fingerprintBytes, type Keyed } from "../command.ts";
import { corrupt, type Loader } from "../restore.ts";

const middleBytes = fingerprintBytes + positionBytes;
const shortBytesMax = 0xffff;
const longLengthBytes = 5;
const scopedBit = 128;

/** What is stored for one command with an idempotency key. */
export interface IdempotencyRecord {
  readonly fingerprint: string;
  readonly position: Position;
  /** The result as the machine wrote it; empty if the command had no part for this replica. */
  readonly outcome: string;
  /** See scope.ts. Absent if the record has passed through a checkpoint or a move of a release before 0.3.0. */
  readonly scope?: string | undefined;
}

export type KeyedRecord = IdempotencyRecord & Keyed;

export function keyedRecordBytes(
  { key, outcome, scope }: Pick<KeyedRecord, "key" | "outcome" | "scope">,
): number {
  return 3 + key.length + middleBytes + outcome.length +
    (outcome.length > shortBytesMax ? longLengthBytes : 0) + (scope === undefined ? 0 : 4 + scope.length);
}

export function writeKeyedRecord(
  writer: Writer,
  { key, fingerprint, position, outcome, scope }: KeyedRecord,
): void {
  writer.u8(key.length).binary(key).binary(fingerprint).position(position);
  if (scope !== undefined) writer.out[writer.at - middleBytes]! |= scopedBit;
  if (outcome.length > shortBytesMax) writer.u16(shortBytesMax).u8(0).u32(outcome.length);
  else writer.u16(outcome.length);
  writer.binary(outcome);
  if (scope !== undefined) writer.u32(scope.length).binary(scope);
}

/** The next record; null at the end, or if the reader has failed. */
export function readKeyedRecord(reader: Reader): KeyedRecord | null {
  const key = reader.binary(reader.u8());
  if (key === "") return null;
  const fingerprint = reader.binary(fingerprintBytes);
  const position = reader.position();
  const outcome = readOutcome(reader);
  const first = fingerprint.charCodeAt(0);
  if ((first & scopedBit) === 0) return reader.ok ? { key, fingerprint, position, outcome } : null;
  const scope = reader.binary(reader.u32());
  const plain = String.fromCharCode(first - scopedBit) + fingerprint.slice(1);
  return reader.ok ? { key, fingerprint: plain, position, outcome, scope } : null;
}

function readOutcome(reader: Reader): string {
  const length = reader.u16();
  if (length < shortBytesMax) return reader.binary(length);
  const first = reader.binary(1);
  return first === "\0" ? reader.binary(reader.u32()) : first + reader.binary(length - 1);
}

export class IdempotencyLoader implements Loader {
  readonly #keep: (record: KeyedRecord) => boolean;
  readonly #finished: () => void;
  readonly #reader = new Reader();

  /** `keep` returns false for an invalid record. */
  constructor(keep: (record: KeyedRecord) => boolean, finished: () => void) {
    this.#keep = keep;
    this.#finished = finished;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (bytes[at] === 0) return 1;
    const head = 3 + bytes[at]! + middleBytes;
    if (end - at < head) return head;
    const length = bytes[at + head - 2]! | bytes[at + head - 1]! << 8;
    const isLong = length === shortBytesMax && end - at >= head + longLengthBytes && bytes[at + head] === 0;
    const size = head + (isLong ? longLengthBytes + readU32(bytes, at + head + 1) : length);
    if (bytes[at + 1 + bytes[at]!]! < scopedBit) return size;
    return size + 4 + (end - at < size + 4 ? 0 : readU32(bytes, at + size));
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (bytes[at] === 0) return false;
    const record = readKeyedRecord(reader);
    if (record === null || !reader.done || !this.#keep(record)) {
      throw corrupt("an idempotency key is invalid");
    }
    return true;
  }

  finish(): void {
    this.#finished();
  }
}
