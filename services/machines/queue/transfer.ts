/**
 * The state of one queue on its way to another group. It is cut into pieces of checkpoint items (see snapshot.ts), which
 * can be merged in any order, and repeatedly.
 */
import { CarillonError } from "../../../core/errors.ts";
import { type Reader, readU32, Writer } from "../../memory/bytes.ts";
import { Consumer } from "./consumer.ts";
import { OffsetHeap } from "./heap.ts";
import { bytesOf, ConsumersLoader, emptyState, type QueueState } from "./snapshot.ts";

/** About 200 KiB. */
const recordsPerPiece = 8_192;

export function piecesOf({ consumers, delays }: QueueState, log: string): readonly Uint8Array[] {
  const pieces: Uint8Array[] = [];
  const add = (part: Partial<QueueState>): void => {
    const items = [...bytesOf({ ...emptyState(), ...part })];
    const writer = new Writer(items.reduce((sum, { byteLength }) => sum + byteLength, 0));
    for (const item of items) writer.bytes(item);
    pieces.push(writer.out);
  };
  for (const [name, consumer] of consumers.get(log) ?? []) {
    const open = [...consumer.open];
    do {
      const part = withCounts(new Consumer(0), consumer);
      for (const [offset, record] of open.splice(-recordsPerPiece)) part.set(offset, record);
      add({ consumers: new Map([[log, new Map([[name, part]])]]) });
    } while (open.length > 0);
  }
  for (const dues = delays.get(log)?.entries() ?? []; dues.length > 0;) {
    const part = new OffsetHeap();
    for (const [offset, due] of dues.splice(-recordsPerPiece)) part.set(offset, due);
    add({ delays: new Map([[log, part]]) });
  }
  return pieces;
}

/** The checkpoint items of one queue. Unlike its pieces, they depend on the state alone. */
export function itemsOf({ consumers, delays }: QueueState, log: string): Iterable<Uint8Array> {
  const part = emptyState();
  if (consumers.has(log)) part.consumers.set(log, new Map(consumers.get(log)));
  if (delays.has(log)) part.delays.set(log, delays.get(log)!);
  return bytesOf(part);
}

/** Returns false, and changes nothing, if the piece is malformed. */
export function mergePiece(state: QueueState, log: string, piece: Reader): boolean {
  const part = parse(piece);
  if (part === null) return false;
  for (const [name, copied] of part.consumers.get(log) ?? []) {
    const ofLog = state.consumers.get(log) ?? new Map<string, Consumer>();
    const consumer = withCounts(ofLog.get(name) ?? new Consumer(0), copied);
    for (const [offset, record] of copied.open) consumer.set(offset, record);
    state.consumers.set(log, ofLog.set(name, consumer));
  }
  for (const [offset, due] of part.delays.get(log)?.entries() ?? []) {
    const delays = state.delays.get(log) ?? new OffsetHeap();
    delays.set(offset, due);
    state.delays.set(log, delays);
  }
  return true;
}

function withCounts(consumer: Consumer, { next, since, done, retried, failed }: Consumer): Consumer {
  return Object.assign(consumer, { next, since, done, retried, failed });
}

function parse(piece: Reader): QueueState | null {
  let part = null as QueueState | null;
  const loader = new ConsumersLoader((state) => part = state);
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
