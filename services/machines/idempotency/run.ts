/**
 * A run of idempotency records in the data files. One item has their keys in its head, which a restore reads. The outcomes and
 * scopes are in the bodies of further items, the pieces, which only retries and moves read.
 *
 *   keys:  group u16 · run 10 bytes · 0 u8 · each: key length u8 · key · fingerprint 16 · position 10 bytes · checksum u32
 *   piece: group u16 · run 10 bytes · records up to its end u8; body: each: length u32 · outcome · length + 1 u32 (0: none) · scope
 */
import type { Position } from "../../../core/position.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { fingerprintBytes, type Keyed } from "../command.ts";
import type { IdempotencyRecord } from "./record.ts";

/** So many of the longest keys fit into a head. */
export const runRecordsMax = 224;
export const runHeadBytes: number = 3 + positionBytes;
/** Where the content of both kinds of items begins. */
export const contentAt: number = 3 + runHeadBytes;
const firstBytes = 16 << 10;

/** What the index needs of a record. */
export interface RecordKey extends Keyed {
  readonly position: Position;
  /** Tells different outcomes apart. */
  readonly checksum: number;
}

export type RecordBody = Pick<IdempotencyRecord, "outcome" | "scope">;

/** The content of one item. It only grows, so a snapshot can keep `bytes`. */
export class Content {
  /** −1 until it is in a data file. */
  address = -1;
  /** For a piece, the number of the run's records up to its end. 0 for the keys. */
  end = 0;
  #writer: Writer | null = null;

  get size(): number {
    return this.#writer?.at ?? 0;
  }

  /** Null if only the data file has it. */
  get bytes(): Uint8Array | null {
    return this.#writer?.out.subarray(0, this.#writer.at) ?? null;
  }

  set bytes(bytes: Uint8Array | null) {
    this.#writer = bytes && new Writer(bytes).reset(bytes, bytes.byteLength);
  }

  addKey({ key, fingerprint, position, checksum }: RecordKey): void {
    this.#room(5 + key.length + fingerprintBytes + positionBytes)
      .u8(key.length).binary(key).binary(fingerprint).position(position).u32(checksum);
  }

  addBody({ outcome, scope }: RecordBody): void {
    const short = abbreviated(outcome);
    this.#room(8 + short.length + (scope?.length ?? 0))
      .u32(short.length).binary(short).u32(scope === undefined ? 0 : scope.length + 1).binary(scope ?? "");
  }

  #room(bytes: number): Writer {
    const writer = this.#writer ??= new Writer(firstBytes);
    if (writer.at + bytes <= writer.out.byteLength) return writer;
    return this.#writer = new Writer(2 * writer.at + bytes).bytes(this.bytes!);
  }
}

export class Run {
  /** Unique in its table. */
  readonly id: Position;
  /** For adopted records, a scope that covers them all; empty if none is known. */
  readonly label: string;
  readonly keys: Content = new Content();
  readonly pieces: Content[] = [];
  /** Its block in the index. */
  block = -1;
  count = 0;
  live = 0;
  /** See `summarized`. The first move that reads the whole run makes it, so that writes pay nothing. */
  summary: string | null = null;

  constructor(id: Position, label: string) {
    this.id = id;
    this.label = label;
  }

  get isOpen(): boolean {
    return this.keys.address < 0;
  }

  get contents(): readonly Content[] {
    return [this.keys, ...this.pieces];
  }
}

/** Fails the reader if they are malformed. */
export function readKeys(reader: Reader): RecordKey[] {
  const keys: RecordKey[] = [];
  while (reader.ok && reader.left > 0) {
    const key = reader.binary(reader.u8());
    keys.push({
      key,
      fingerprint: reader.binary(fingerprintBytes),
      position: reader.position(),
      checksum: reader.u32(),
    });
  }
  return keys;
}

/** Splits a piece into the bytes of each record, for `readBody`. */
export function splitPiece(piece: Uint8Array): Uint8Array[] {
  const bodies: Uint8Array[] = [];
  for (const reader = new Reader().reset(piece); reader.ok && reader.left > 0;) {
    const { at } = reader;
    reader.skip(reader.u32());
    reader.skip(Math.max(0, reader.u32() - 1));
    if (reader.ok) bodies.push(piece.subarray(at, reader.at));
  }
  return bodies;
}

export function readBody(bytes: Uint8Array): RecordBody {
  const reader = new Reader().reset(bytes);
  const outcome = expanded(reader.binary(reader.u32()));
  return reader.u32() === 0 ? { outcome } : { outcome, scope: reader.binary(reader.left) };
}

/** In the outcome of a large transaction, each is replaced by its index: JSON has no control characters. Only append to this list. */
const phrases = [
  '},{"kind":"put","number":',
  '},{"kind":"delete","number":',
  '},{"kind":"number","number":',
  '},{"kind":"append","number":',
  '},{"check":',
  ',"existed":',
  ',"value":',
  ',"offset":',
  ',"version":',
];
const abbreviatedBytesMin = 256;

function abbreviated(outcome: string): string {
  if (outcome.length < abbreviatedBytesMin || outcome[0] !== "{") return outcome;
  return phrases.reduce((text, phrase, code) => text.replaceAll(phrase, String.fromCharCode(code)), outcome);
}

function expanded(outcome: string): string {
  if (outcome[0] !== "{") return outcome;
  // deno-lint-ignore no-control-regex
  return outcome.replace(/[\x00-\x1f]/g, (code) => phrases[code.charCodeAt(0)] ?? code);
}
