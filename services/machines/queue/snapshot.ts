/**
 * The checkpoint section of a group's consumers, sorted by log and name.
 *
 *   consumer: size u32 · log (length u8 · name) · consumer (length u8 · name) · next 7 bytes ·
 *             done, retried, failed 7 bytes each · unfinished records, each:
 *             offset, lease, due 7 bytes each · tries u16 · state u8
 *   state:    is back 1 bit (the lowest) · is unstarted 1 bit · crashes 6 bits
 *   end:      0 u32 · last lease 7 bytes
 *
 * The following items have kinds. A changed layout needs a new kind.
 *
 *   since:    size u32 · 0 u8 · kind 1 u8 · log · consumer · timestamp 7 bytes (after the item of its consumer)
 *   delays:   size u32 · 0 u8 · kind 2 u8 · log · records, each: offset, due 7 bytes each
 */
import { Reader, readU32, Writer } from "../../memory/bytes.ts";
import { corrupt, type ItemLoader } from "../restore.ts";
import type { DataFiles } from "../store/data_files.ts";
import type { Extent } from "../log/outcome.ts";
import type { Due } from "./command.ts";
import { Consumer, type Open } from "./consumer.ts";
import { OffsetHeap } from "./heap.ts";
import { consumerKey, logOfKey, QueueState, type QueuesView } from "./state.ts";

const countedPerStep = 2_000;
const openBytes = 3 * 7 + 2 + 1;
const kindSince = 1;
const kindDelays = 2;

/** The items, in an order that depends on the state alone. */
export function* bytesOf({ consumers, delays }: QueuesView): Generator<Uint8Array, void> {
  for (const [key, consumer] of consumers.entries()) {
    const log = logOfKey(key);
    yield* consumerItems(log, key.slice(log.length + 1), consumer);
  }
  for (const [log, heap] of delays.entries()) yield delaysItem(log, heap.entries());
}

export function* sectionOf(view: QueuesView): Generator<Uint8Array, void> {
  yield* bytesOf(view);
  yield new Writer(4 + 7).u32(0).u53(view.lastLease).out;
}

/** `offsets`: the open records to include. */
export function consumerItems(
  log: string,
  name: string,
  consumer: Consumer,
  offsets: readonly number[] = [...consumer.open.keys()],
): readonly Uint8Array[] {
  const item = itemOf(log, name, consumer, offsets);
  if (consumer.since === 0) return [item];
  return [
    item,
    extra(kindSince, log, 1 + name.length + 7).u8(name.length).binary(name).u53(consumer.since).out,
  ];
}

export function delaysItem(log: string, dues: readonly Due[]): Uint8Array {
  const writer = extra(kindDelays, log, 14 * dues.length);
  for (const [offset, due] of dues) writer.u53(offset).u53(due);
  return writer.out;
}

function extra(kind: number, log: string, more: number): Writer {
  const size = 4 + 3 + log.length + more;
  return new Writer(size).u32(size).u8(0).u8(kind).u8(log.length).binary(log);
}

function itemOf(
  log: string,
  name: string,
  { next, open, done, retried, failed }: Consumer,
  offsets: readonly number[],
): Uint8Array {
  const size = 4 + 2 + log.length + name.length + 4 * 7 + offsets.length * openBytes;
  const writer = new Writer(size).u32(size).u8(log.length).binary(log).u8(name.length).binary(name)
    .u53(next).u53(done).u53(retried).u53(failed);
  for (const offset of new Float64Array(offsets).sort()) {
    const { lease, due, tries, isBack, isUnstarted, crashes = 0 } = open.get(offset)!;
    writer.u53(offset).u53(lease).u53(due).u16(tries).u8(
      (isBack ? 1 : 0) | (isUnstarted ? 2 : 0) | crashes << 2,
    );
  }
  return writer.out;
}

function readOpen(reader: Reader): Open {
  const [lease, due, tries, state] = [reader.u53(), reader.u53(), reader.u16(), reader.u8()];
  const open = { lease, due, tries, isBack: (state & 1) !== 0 };
  return state < 2 ? open : { ...open, crashes: state >> 2, ...(state & 2) !== 0 && { isUnstarted: true } };
}

export class ConsumersLoader implements ItemLoader {
  readonly #state: QueueState;
  readonly #put: (state: QueueState) => void;
  readonly #reader = new Reader();
  readonly #extentOf: (log: string) => Extent | null;

  /** `extentOf`: in the restored state. */
  constructor(
    files: DataFiles,
    put: (state: QueueState) => void,
    extentOf: (log: string) => Extent | null = () => null,
  ) {
    this.#state = new QueueState(files);
    this.#extentOf = extentOf;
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

  takeItem(head: Reader, address: number): void {
    this.#state.rows.load(head, address);
  }

  /** No row refers to another in a way that could stop a command. */
  check(): void {}

  *complete(): Generator<void, void> {
    let counted = 0;
    for (const [key, consumer] of this.#state.consumers.entries()) {
      const log = logOfKey(key);
      this.#state.count(log, key.slice(log.length + 1), consumer, this.#extentOf(log));
      if (++counted % countedPerStep === 0) yield;
    }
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
      const open = readOpen(reader);
      if (offset >= consumer.next) reader.fail();
      consumer.set(offset, open);
    }
    if (!reader.ok || name === "") throw corrupt("a consumer of a log is invalid");
    this.#state.consumers.add(consumerKey(log, name), consumer);
  }

  #takeExtra(reader: Reader): void {
    const kind = reader.u8();
    const log = reader.binary(reader.u8());
    if (kind === kindSince) {
      const consumer = this.#state.consumers.edit(consumerKey(log, reader.binary(reader.u8())));
      if (consumer === undefined) reader.fail();
      else consumer.since = reader.u53();
    } else if (kind === kindDelays) {
      const delays = new OffsetHeap();
      do delays.set(reader.u53(), reader.u53()); while (reader.ok && reader.left > 0);
      this.#state.delays.add(log, delays);
    } else reader.fail();
    if (!reader.done) throw corrupt("an item of a queue is invalid");
  }
}
