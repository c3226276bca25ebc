/**
 * The checkpoint section of a group's consumers, sorted by log and name. They are small, so they are serialized
 * eagerly.
 *
 *   consumer: size u32 · log (length u8 · name) · consumer (length u8 · name) · next 7 bytes ·
 *             done, retried, failed 7 bytes each · unfinished records, each:
 *             offset, lease, due 7 bytes each · tries u16 · is back u8
 *   end:      0 u32 · last lease 7 bytes
 *
 * Only level 2 commands create the following items, which 0.1.1 rejects. A changed layout needs a new kind.
 *
 *   since:    size u32 · 0 u8 · kind 1 u8 · log · consumer · timestamp 7 bytes (after the item of its consumer)
 *   delays:   size u32 · 0 u8 · kind 2 u8 · log · records, each: offset, due 7 bytes each
 */
import { Reader, readU32, Writer } from "../../memory/bytes.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { Consumer } from "./consumer.ts";
import { OffsetHeap } from "./heap.ts";

export interface QueueState {
  /** By log, then by name. */
  readonly consumers: Map<string, Map<string, Consumer>>;
  /** Each log's delayed records, keyed by their due time. No heap is empty. */
  readonly delays: Map<string, OffsetHeap>;
  /** The timestamp of the last command that granted a lease, or that added a consumer or a delay. */
  lastLease: number;
}

export function emptyState(): QueueState {
  return { consumers: new Map(), delays: new Map(), lastLease: 0 };
}

const openBytes = 3 * 7 + 2 + 1;
const kindSince = 1;
const kindDelays = 2;

/** The items, in an order that depends on the state alone. */
export function* bytesOf({ consumers, delays }: QueueState): Generator<Uint8Array> {
  for (const log of [...consumers.keys()].sort()) {
    const ofLog = consumers.get(log)!;
    for (const name of [...ofLog.keys()].sort()) {
      const consumer = ofLog.get(name)!;
      yield itemOf(log, name, consumer);
      if (consumer.since === 0) continue;
      yield extra(kindSince, log, 1 + name.length + 7).u8(name.length).binary(name).u53(consumer.since).out;
    }
  }
  for (const log of [...delays.keys()].sort()) {
    const dues = delays.get(log)!.entries();
    const writer = extra(kindDelays, log, 14 * dues.length);
    for (const [offset, due] of dues) writer.u53(offset).u53(due);
    yield writer.out;
  }
}

function extra(kind: number, log: string, more: number): Writer {
  const size = 4 + 3 + log.length + more;
  return new Writer(size).u32(size).u8(0).u8(kind).u8(log.length).binary(log);
}

function itemOf(log: string, name: string, { next, open, done, retried, failed }: Consumer): Uint8Array {
  const size = 4 + 2 + log.length + name.length + 4 * 7 + open.size * openBytes;
  const writer = new Writer(size).u32(size).u8(log.length).binary(log).u8(name.length).binary(name)
    .u53(next).u53(done).u53(retried).u53(failed);
  for (const [offset, { lease, due, tries, isBack }] of [...open].sort(([a], [b]) => a - b)) {
    writer.u53(offset).u53(lease).u53(due).u16(tries).u8(isBack ? 1 : 0);
  }
  return writer.out;
}

export class ConsumersItems implements Items {
  readonly #items: Uint8Array[];

  constructor(state: QueueState) {
    this.#items = [...bytesOf(state), new Writer(4 + 7).u32(0).u53(state.lastLease).out];
  }

  next(): number {
    return this.#items[0]?.byteLength ?? 0;
  }

  write(writer: Writer): void {
    writer.bytes(this.#items.shift()!);
  }

  close(): void {
    this.#items.length = 0;
  }
}

export class ConsumersLoader implements Loader {
  readonly #state: QueueState = emptyState();
  readonly #put: (state: QueueState) => void;
  readonly #reader = new Reader();

  constructor(put: (state: QueueState) => void) {
    this.#put = put;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    return end - at < 4 ? 4 : readU32(bytes, at) || 4 + 7;
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (reader.u32() === 0) {
      this.#state.lastLease = reader.u53();
      if (!reader.done) throw corrupt("the end of its list of consumers is invalid");
      return false;
    }
    const log = reader.binary(reader.u8());
    if (log === "") this.#takeExtra(reader);
    else this.#takeConsumer(reader, log);
    return true;
  }

  finish(): void {
    this.#put(this.#state);
  }

  #takeConsumer(reader: Reader, log: string): void {
    const name = reader.binary(reader.u8());
    const consumer = new Consumer(reader.u53());
    consumer.done = reader.u53();
    consumer.retried = reader.u53();
    consumer.failed = reader.u53();
    while (reader.ok && reader.left > 0) {
      const offset = reader.u53();
      const open = { lease: reader.u53(), due: reader.u53(), tries: reader.u16(), isBack: reader.u8() === 1 };
      if (offset >= consumer.next) reader.fail();
      consumer.set(offset, open);
    }
    if (!reader.ok || name === "") throw corrupt("a consumer of a log is invalid");
    const { consumers } = this.#state;
    consumers.set(log, (consumers.get(log) ?? new Map<string, Consumer>()).set(name, consumer));
  }

  #takeExtra(reader: Reader): void {
    const kind = reader.u8();
    const log = reader.binary(reader.u8());
    if (kind === kindSince) {
      const consumer = this.#state.consumers.get(log)?.get(reader.binary(reader.u8()));
      if (consumer === undefined) reader.fail();
      else consumer.since = reader.u53();
    } else if (kind === kindDelays) {
      const delays = new OffsetHeap();
      do delays.set(reader.u53(), reader.u53()); while (reader.ok && reader.left > 0);
      this.#state.delays.set(log, delays);
    } else reader.fail();
    if (!reader.done) throw corrupt("an item of a queue is invalid");
  }
}
