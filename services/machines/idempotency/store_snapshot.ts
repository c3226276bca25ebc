/**
 * The checkpoint section of a `RecordStore`. It names the runs, and has what is in no data file yet.
 *
 *   run: size u32 · id 10 bytes · records u8 · pieces in files u8 · evicted u8 · their numbers u8 each · label length u16 · label
 *        · if it is open: length u32 · keys · the last piece, unless it is in a file
 *   end: 0 u32
 */
import { comparePositions, formatPosition } from "../../../core/position.ts";
import { positionBytes, Reader, readU32, Writer } from "../../memory/bytes.ts";
import { corrupt, type Loader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { blockRecords, type RecordIndex } from "./record_index.ts";
import { Content, readKeys, Run, runRecordsMax, splitPiece } from "./run.ts";
import type { RecordStore } from "./store.ts";

/** `before`: items that precede the runs. */
export function storeItems(store: RecordStore, before?: Items): Items {
  const items = [...store.runs.map((run) => encodeRun(run, store.evictedOf(run))), new Uint8Array(0)]
    .reverse();
  return {
    next: () => before?.next() || (items.length === 0 ? 0 : 4 + items.at(-1)!.length),
    write: (writer) =>
      before?.next() ? before.write(writer) : void writer.u32(items.at(-1)!.length).bytes(items.pop()!),
    close(): void {
      before?.close();
      items.length = 0;
    },
  };
}

function encodeRun(
  { id, count, pieces, label, keys, contents, isOpen }: Run,
  evicted: readonly number[],
): Uint8Array {
  const unwritten = contents.filter(({ address }) => address < 0);
  const openBytes = unwritten.reduce((sum, { size }) => sum + size, isOpen ? 4 : 0);
  const writer = new Writer(positionBytes + 5 + evicted.length + label.length + openBytes);
  writer.position(id).u8(count).u8(pieces.filter(({ address }) => address >= 0).length);
  writer.u8(evicted.length).bytes(Uint8Array.from(evicted)).u16(label.length).binary(label);
  if (isOpen) writer.u32(keys.size);
  for (const { bytes } of unwritten) writer.bytes(bytes!);
  return writer.out;
}

interface Listed {
  readonly run: Run;
  readonly evicted: Uint8Array;
  /** Its items that are still to come. */
  readonly missing: Content[];
}

/** The address of an item that is still to come. */
const awaited = Infinity;
const runsPerStep = 4;

export class StoreLoader implements Loader {
  readonly finish: () => void;
  readonly #store: RecordStore;
  readonly #listed = new Map<string, Listed>();

  /** `store` must be empty. */
  constructor(store: RecordStore, finish: () => void) {
    this.#store = store;
    this.finish = finish;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    return 4 + (end - at < 4 ? 0 : readU32(bytes, at));
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = new Reader().reset(bytes, at + 4, end);
    if (reader.done) return false;
    const [id, count, pieces, evicted] = [
      reader.position(),
      reader.u8(),
      reader.u8(),
      reader.slice(reader.u8()),
    ];
    const run = new Run(id, reader.binary(reader.u16()));
    run.count = count;
    run.pieces.push(...Array.from({ length: pieces }, () => new Content()));
    const missing = [...reader.done ? run.contents : run.pieces];
    for (const content of missing) content.address = awaited;
    if (run.isOpen) run.keys.bytes = reader.slice(reader.u32());
    if (reader.left > 0) {
      run.pieces.push(Object.assign(new Content(), { end: count, bytes: reader.slice(reader.left) }));
    }
    const isValid = reader.ok && evicted.length < count && count + Number(run.isOpen) <= runRecordsMax;
    if (!isValid || this.#listed.has(formatPosition(id))) throw invalid();
    this.#listed.set(formatPosition(id), { run, evicted, missing });
    this.#store.addRun(run, run.isOpen ? runRecordsMax : count);
    if (run.isOpen) setKeys(this.#store.index, run, reader.reset(run.keys.bytes!));
    return true;
  }

  takeMetadata(_tag: number, head: Reader, address: number): void {
    head.u16();
    const listed = this.#listed.get(formatPosition(head.position()));
    const end = head.u8();
    const content = end === 0 ? listed?.missing.shift() : listed?.missing.pop();
    if (!head.ok || content === undefined || (content === listed!.run.keys) !== (end === 0)) throw invalid();
    Object.assign(content, { address, end });
    if (end === 0) setKeys(this.#store.index, listed!.run, head);
  }

  *complete(): Generator<void, void> {
    let done = 0;
    // Repacked runs are listed late, and the index is slow to take old records after newer ones.
    const listed = [...this.#listed.values()].sort((a, b) => comparePositions(a.run.id, b.run.id));
    for (const { run, evicted, missing } of listed) {
      const last = run.pieces.sort((a, b) => a.end - b.end).at(-1);
      if (missing.length > 0 || last?.end !== run.count) throw corrupt("idempotency records are missing");
      if (last.bytes !== null && splitPiece(last.bytes).length !== last.end - (run.pieces.at(-2)?.end ?? 0)) {
        throw invalid();
      }
      for (let number = 0; number < run.count; number++) {
        if (evicted.includes(number)) continue;
        this.#store.index.add(run.block * blockRecords + number);
        run.live++;
      }
      if (++done % runsPerStep === 0) yield;
    }
  }
}

function setKeys(index: RecordIndex, { block, count }: Run, reader: Reader): void {
  const keys = readKeys(reader);
  if (!reader.ok || keys.length !== count) throw invalid();
  keys.forEach((key, number) => index.set(block * blockRecords + number, key));
}

function invalid(): Error {
  return corrupt("a run of idempotency records is invalid");
}
