/**
 * The checkpoint section of a history. Closed runs are in the data files, so it has only their names, and the open run.
 *
 *   a blob of: oldest position 10 bytes · evicted records of the first run u16 · runs u32 · each: name ·
 *   name of the run closed last · latest position 10 bytes · open run: size u16 · records ·
 *   parked commands u32 · each: position 10 bytes ·
 *   large command: records from its first to the end u32 · its records u32 (0: none) · bytes u53 · index bytes u53 ·
 *   (if 2^15 is added to the evicted records: size u32 · erased ranges, see erased.ts) ·
 *   arrivals (JSON, may be empty)
 *
 *   name: last position 10 bytes · ordinal u32
 *
 * A run or an item that is missing does not fail the restore: the history then begins after it.
 */
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { positionBytes, Reader, Writer } from "../../memory/bytes.ts";
import { blobItems, BlobLoader } from "../blob.ts";
import { corrupt, type HistoryLoader } from "../restore.ts";
import type { Items } from "../snapshot.ts";
import { Changes, runMark } from "./changes.ts";
import type { Entries } from "./entries.ts";
import { Erased } from "./erased.ts";
import type { StoredHistory } from "./history.ts";
import { RetainedItems } from "./retained_items.ts";
import {
  hasChecksum,
  hasPrevious,
  isLate,
  keyAt,
  noAddress,
  placeholderKind,
  positionAt,
  putKind,
  type Run,
  type RunName,
} from "./run.ts";

const nameBytes = positionBytes + 4;
const erasedFollow = 2 ** 15;
const noBytes = new Uint8Array(0);
const everything = [{ from: "", to: null }];

export function historyItems({ changes, large, arrivals, erased }: StoredHistory): Items {
  const { runs, open, held } = changes;
  const closed = runs.filter((run) => run !== open);
  const records = open?.bytes.subarray(0, open.used) ?? noBytes;
  const moved = arrivals ?? noBytes;
  const size = positionBytes * (2 + held.size) + nameBytes * (closed.length + 1) + 34 + records.length +
    moved.length + (erased === null ? 0 : 4 + erased.length);
  const writer = new Writer(size).position(changes.oldest);
  const evicted = changes.first - (runs[0]?.first ?? changes.first);
  writer.u16(erased === null ? evicted : evicted + erasedFollow).u32(closed.length);
  for (const { last, ordinal } of [...closed, changes.closed]) writer.position(last).u32(ordinal);
  writer.position(changes.last).u16(records.length).bytes(records).u32(held.size);
  for (const { position } of held.values()) writer.position(position);
  const { from, to, bytes: largeBytes, indexBytes } = large ??
    { from: changes.end, to: changes.end, bytes: 0, indexBytes: 0 };
  writer.u32(changes.end - from).u32(to - from).u53(largeBytes).u53(indexBytes);
  if (erased !== null) writer.u32(erased.length).bytes(erased);
  return blobItems(writer.bytes(moved).out);
}

interface Section {
  readonly oldest: Position;
  readonly evicted: number;
  readonly names: readonly RunName[];
  readonly closed: RunName;
  readonly last: Position;
  readonly open: Uint8Array;
  readonly held: readonly Position[];
  readonly large: Readonly<Record<"back" | "records" | "bytes" | "indexBytes", number>>;
  readonly erased: Uint8Array | null;
  readonly arrivals: Uint8Array | null;
}

export class KvHistoryLoader implements HistoryLoader {
  /** Null if the checkpoint has no history. Set by `link`. */
  stored: StoredHistory | null = null;
  readonly #entries: Entries;
  readonly #blob = new BlobLoader();
  #section: Section | null = null;
  /** By `textOf` their names. */
  readonly #runs = new Map<string, { readonly records: Uint8Array; readonly address: number }>();
  readonly #items = new RetainedItems();

  constructor(entries: Entries) {
    this.#entries = entries;
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    return this.#blob.measure(bytes, at, end);
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const section = this.#blob.take(bytes, at, end);
    if (section === null) return true;
    const reader = new Reader().reset(section);
    const list = <T>(read: () => T): T[] => {
      const all: T[] = [];
      for (let left = reader.u32(); left > 0 && reader.ok; left--) all.push(read());
      return all;
    };
    const [oldest, evicted] = [reader.position(), reader.u16()];
    this.#section = {
      oldest,
      evicted: evicted % erasedFollow,
      names: list(() => readName(reader)),
      closed: readName(reader),
      last: reader.position(),
      open: reader.slice(reader.u16()),
      held: list(() => reader.position()),
      large: { back: reader.u32(), records: reader.u32(), bytes: reader.u53(), indexBytes: reader.u53() },
      erased: evicted < erasedFollow ? null : reader.slice(reader.u32()),
      arrivals: reader.left === 0 ? null : reader.slice(reader.left),
    };
    if (!reader.done) throw corrupt("its history is invalid");
    return false;
  }

  finish(): void {}

  takeRetained(head: Reader, address: number): void {
    if (head.u8() !== runMark) return this.#items.add(head, address);
    this.#runs.set(textOf(readName(head)), { records: head.slice(head.left), address });
  }

  *link(): Generator<void, void> {
    const section = this.#section;
    if (section === null) return;
    const { files } = this.#entries;
    const changes = yield* this.#load(section);
    if (section.erased !== null) changes.erased = Erased.read(section.erased);
    const placeholders = new Map<string, number>();
    let damagedUpTo = 0;
    for (const run of changes.runs) {
      damagedUpTo = Math.max(damagedUpTo, this.#linkReplaced(changes, run, placeholders));
      yield;
    }
    for (const run of changes.runs) {
      damagedUpTo = Math.max(damagedUpTo, this.#linkCurrent(changes, run));
      yield;
    }
    while (changes.first < damagedUpTo) changes.shift();
    for (const address of this.#items.unclaimed()) files.free(address);
    for (const { address } of this.#runs.values()) files.free(address);
    for (const position of section.held) {
      const name = formatPosition(position);
      changes.held.set(name, { position, ranges: everything, placeholder: placeholders.get(name) ?? -1 });
    }
    const { back, records, ...size } = section.large;
    const from = changes.end - back;
    const large = records === 0 || from < changes.first
      ? null
      : { from, to: from + records, ...size, unreadSince: null };
    this.stored = { changes, large, arrivals: section.arrivals, erased: section.erased };
  }

  /** The records after the last missing run, without addresses. */
  *#load({ oldest, evicted, names, closed, last, open }: Section): Generator<void, Changes> {
    const missing = names.findLastIndex((name) => !this.#runs.has(textOf(name)));
    const changes = new Changes(names[missing]?.last ?? oldest, this.#entries.files);
    const load = (records: Uint8Array, last: Position): Run => {
      if (!changes.load(records, last)) throw corrupt("a record of its history is invalid");
      return changes.open!;
    };
    for (const name of names.slice(missing + 1)) {
      const { records, address } = this.#runs.get(textOf(name))!;
      this.#runs.delete(textOf(name));
      Object.assign(load(records, name.last), { address, ordinal: name.ordinal }).trim();
      changes.open = null;
      yield;
    }
    if (open.length > 0) load(open, last);
    Object.assign(changes, { closed, last });
    if (evicted > changes.end && missing < 0) throw corrupt("its history is invalid");
    if (missing < 0) changes.skip(evicted);
    return changes;
  }

  /** Finds the retained items of a run's records. Returns the number of the record after the last that lacks one. */
  #linkReplaced(changes: Changes, run: Run, placeholders: Map<string, number>): number {
    const { files } = this.#entries;
    const items = this.#items;
    let damagedUpTo = 0;
    for (let record = Math.max(changes.first - run.first, 0); record < run.count; record++) {
      const number = run.first + record;
      const at = run.start(record);
      const length = run.keyLength(record);
      const isErased = changes.isErased(run, record);
      if (run.has(record, hasPrevious) && !isErased) {
        const first = items.find(run.bytes, run.keyEnd(record), at + keyAt, length);
        const checksum = run.checksum(record);
        const address = items.claim(first, (one) => checksum === null || files.checksum(one) === checksum);
        run.addresses[2 * record + 1] = address;
        const writer = items.takeWriter(first);
        if (address === noAddress) {
          // No reader needs an older late change, whose erasure may be forgotten.
          if (comparePositions(run.position(record), changes.oldest) >= 0) damagedUpTo = number + 1;
        } else if (writer >= 0) {
          const { addresses, first } = changes.runOf(writer);
          addresses[2 * (writer - first)] = address;
        }
      }
      if (isErased && run.has(record, hasChecksum)) this.#freeErased(run, record);
      changes.account(run, record);
      const kind = run.kind(record);
      if (kind === putKind && !isErased) {
        items.setWriter(items.find(run.bytes, at + positionAt, at + keyAt, length), number);
      }
      if (kind === placeholderKind) placeholders.set(formatPosition(run.position(record)), number);
      const placeholder = run.has(record, isLate)
        ? placeholders.get(formatPosition(run.position(record)))
        : undefined;
      if (placeholder === undefined) continue;
      const late = changes.lates.get(placeholder) ?? { from: number, count: 0 };
      late.count++;
      changes.lates.set(placeholder, late);
    }
    return damagedUpTo;
  }

  /**
   * An erasure in steps may have left the item that a command has written and replaced itself. A later record could claim that
   * in place of the command's last item, which has the same key and version. So only a single one may remain.
   */
  #freeErased(run: Run, record: number): void {
    const { files } = this.#entries;
    const items = this.#items;
    const first = items.find(run.bytes, run.keyEnd(record), run.start(record) + keyAt, run.keyLength(record));
    let unclaimed = 0;
    items.claim(first, () => ++unclaimed < 0);
    if (unclaimed < 2) return;
    const address = items.claim(first, (one) => files.checksum(one) === run.checksum(record));
    if (address !== noAddress) files.free(address);
  }

  /** Like `#linkReplaced`, for the puts that no record has replaced. */
  #linkCurrent(changes: Changes, run: Run): number {
    const { index } = this.#entries;
    const items = this.#items;
    let damagedUpTo = 0;
    for (let record = Math.max(changes.first - run.first, 0); record < run.count; record++) {
      if (
        run.kind(record) !== putKind || run.written(record) !== noAddress || changes.isErased(run, record)
      ) continue;
      const position = run.position(record);
      const [at, length] = [run.start(record), run.keyLength(record)];
      if (index.findBytes(run.bytes, at + keyAt, length) && index.isAt(position)) {
        run.addresses[2 * record] = index.address;
        continue;
      }
      const address = items.claim(items.find(run.bytes, at + positionAt, at + keyAt, length), () => true);
      run.addresses[2 * record] = address;
      if (address !== noAddress) changes.keepWritten({ run, record });
      // No cursor can reach a late change whose placeholder is evicted, so its item need not have been kept.
      else if (comparePositions(position, changes.oldest) >= 0) damagedUpTo = run.first + record + 1;
    }
    return damagedUpTo;
  }
}

function readName(reader: Reader): RunName {
  return { last: reader.position(), ordinal: reader.u32() };
}

function textOf({ last, ordinal }: RunName): string {
  return formatPosition(last) + ordinal;
}
