/**
 * The state of one queue on its way to another group. It is cut into pieces of checkpoint items (see snapshot.ts), which
 * can be merged in any order, and repeatedly. Its tables travel apart (row_copy.ts).
 */
import { CarillonError } from "../../../core/errors.ts";
import { type Reader, readU32, Writer } from "../../memory/bytes.ts";
import { DataFiles } from "../store/data_files.ts";
import { Consumer } from "./consumer.ts";
import { OffsetHeap } from "./heap.ts";
import { consumerItems, ConsumersLoader, delaysItem } from "./snapshot.ts";
import { consumerKey, consumersOf, type QueueState } from "./state.ts";

/** About 200 KiB. */
const recordsPerPiece = 8_192;

/** Serializes one consumer at a time, so the log must have been handed over. */
export function* piecesOf(state: QueueState, log: string): Generator<Uint8Array, void> {
  for (const [name, consumer] of consumersOf(state, log)) {
    const open = [...consumer.open.keys()];
    const pieces: Uint8Array[] = [];
    do {
      const items = consumerItems(log, name, consumer, open.splice(-recordsPerPiece));
      const writer = new Writer(items.reduce((sum, { byteLength }) => sum + byteLength, 0));
      for (const item of items) writer.bytes(item);
      pieces.push(writer.out);
    } while (open.length > 0);
    yield* pieces;
  }
  for (const dues = state.delays.get(log)?.entries() ?? []; dues.length > 0;) {
    yield delaysItem(log, dues.splice(-recordsPerPiece));
  }
}

/** The checkpoint items of one queue, and the fingerprints of its tables. Unlike its pieces, they depend on the state alone. */
export function* itemsOf(state: QueueState, log: string): Generator<Uint8Array, void> {
  for (const [name, consumer] of consumersOf(state, log)) yield* consumerItems(log, name, consumer);
  const delays = state.delays.get(log);
  if (delays !== undefined) yield delaysItem(log, delays.entries());
  for (const table of state.rows.tables(log)) yield state.rows.fingerprint(table);
}

/** Returns false, and changes nothing, if the piece is malformed. */
export function mergePiece(state: QueueState, log: string, piece: Reader): boolean {
  const part = parse(piece);
  if (part === null) return false;
  const { consumers, delays } = state;
  for (const [name, copied] of consumersOf(part, log)) {
    const key = consumerKey(log, name);
    const consumer = withCounts(consumers.edit(key) ?? consumers.add(key, new Consumer(0)), copied);
    for (const [offset, record] of copied.open) consumer.set(offset, record);
  }
  for (const [offset, due] of part.delays.get(log)?.entries() ?? []) {
    (delays.edit(log) ?? delays.add(log, new OffsetHeap())).set(offset, due);
  }
  return true;
}

function withCounts(consumer: Consumer, { next, since, done, retried, failed }: Consumer): Consumer {
  return Object.assign(consumer, { next, since, done, retried, failed });
}

function parse(piece: Reader): QueueState | null {
  let part = null as QueueState | null;
  const loader = new ConsumersLoader(new DataFiles(), (state) => part = state);
  try {
    while (!piece.done) {
      const { bytes, at, left } = piece;
      const size = left < 4 ? 0 : readU32(bytes, at);
      if (size <= 4 || size > left) return null;
      loader.take(bytes, at, at + size);
      piece.skip(size);
    }
  } catch (error) {
    if (error instanceof CarillonError && error.code === "corrupt") return null;
    throw error;
  }
  loader.finish();
  return part;
}
