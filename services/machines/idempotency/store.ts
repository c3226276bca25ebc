/**
 * A set of idempotency records: runs in the data files, and their index in memory (docs/design/services.md). Only the newest run is
 * open. A run is freed with its last record.
 */
import { comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { Reader, Writer } from "../../memory/bytes.ts";
import type { DataFiles } from "../store/data_files.ts";
import type { FilesView } from "../store/view.ts";
import type { IdempotencyRecord, KeyedRecord } from "./record.ts";
import { blockRecords, digestOf, RecordIndex } from "./record_index.ts";
import {
  Content,
  contentAt,
  readBody,
  readKeys,
  type RecordBody,
  type RecordKey,
  Run,
  runHeadBytes,
  runRecordsMax,
  splitPiece,
} from "./run.ts";
import { type DataFilter, mayHave, summarized } from "./scope.ts";

/** The record of an earlier request. */
export interface Known extends Pick<IdempotencyRecord, "fingerprint" | "position"> {
  /** A promise if it is on disk, so no replicated state may depend on it. Call it before the next command. */
  outcome(): string | Promise<string>;
}

/** The keys of some records, in batches, as they were when this function was made. The view must be of that moment too. */
export type CapturedKeys = (view: FilesView) => AsyncIterable<readonly Omit<RecordKey, "checksum">[]>;

/** A record that has been read from a run. */
export interface Copy {
  readonly run: Run;
  readonly id: number;
  readonly key: RecordKey;
  readonly body: RecordBody;
}

/** A retry reads one piece. */
const pieceBytes = 64 << 10;
const runRecordsMin = 128;
/** The memory of the objects of a run, and of an item. */
const runBytes = 500;
const itemBytes = 80;

export class RecordStore {
  readonly index: RecordIndex = new RecordIndex();
  readonly #files: DataFiles;
  readonly #tag: number;
  readonly #group: number;
  /** By `formatPosition` of their ids, oldest first. */
  readonly #runs = new Map<string, Run>();
  readonly #byBlock = new Map<number, Run>();
  #open: Run | null = null;
  #holdsItems: boolean;
  #held = 0;
  /** The unfinished calls of `from`. */
  #readers = 0;

  /** `holdsItems`: keeps a copy of all items in memory until `release`. Unvoted transactions need the outcomes at once. */
  constructor(
    files: DataFiles,
    { tag, group, holdsItems }: {
      readonly tag: number;
      readonly group: number;
      readonly holdsItems: boolean;
    },
  ) {
    this.#files = files;
    this.#tag = tag;
    this.#group = group;
    this.#holdsItems = holdsItems;
  }

  get heldBytes(): number {
    return this.index.heldBytes + this.#runs.size * runBytes + this.#held;
  }

  get runs(): readonly Run[] {
    return [...this.#runs.values()];
  }

  /** `id` names the run if the record begins one. Returns the bytes that it will take in the data files. */
  add(key: RecordKey, body: RecordBody, id: Position, label = ""): number {
    if (this.#open !== null && this.#open.label !== label) this.#close(this.#open);
    const run = this.#open ?? this.addRun(new Run(id, label), runRecordsMax);
    const bytes = this.#append(run, key, body);
    this.index.add(run.block * blockRecords + run.count - 1);
    // The keys choose where a run ends, so a replica that has loaded whole records soon writes the same items as the others.
    if (run.count === runRecordsMax || run.count >= runRecordsMin && digestOf(key.key)[1]! % 32 === 0) {
      this.#close(run);
    }
    return bytes;
  }

  #append(run: Run, key: RecordKey, body: RecordBody): number {
    if (run.pieces.at(-1)?.address !== -1) run.pieces.push(new Content());
    const piece = run.pieces.at(-1)!;
    const before = run.keys.size + piece.size;
    run.keys.addKey(key);
    piece.addBody(body);
    const bytes = run.keys.size + piece.size - before;
    this.#held += bytes;
    this.index.set(run.block * blockRecords + run.count, key);
    run.live++;
    piece.end = ++run.count;
    if (piece.size >= pieceBytes) this.#write(run, piece);
    return bytes;
  }

  addRun(run: Run, records: number): Run {
    run.block = this.index.addBlock(records);
    this.#runs.set(formatPosition(run.id), run);
    this.#byBlock.set(run.block, run);
    if (run.isOpen) this.#open = run;
    this.#held += heldBy(run);
    return run;
  }

  /** That of the oldest record with this idempotency key. */
  majorOf(key: string): number | undefined {
    const id = this.index.find(key)[0];
    return id === undefined ? undefined : this.index.major(id);
  }

  /** Evicts the oldest records, until at most `countMax` are left and none is before `majorMin`. Returns the last one's major, or −1. */
  evict(countMax: number, majorMin: number): number {
    const { index } = this;
    let major = -1;
    while (index.size > countMax || index.size > 0 && index.major(index.oldest) < majorMin) {
      major = this.evictAt(0);
    }
    return major;
  }

  /** Evicts the record that has `rank` records before it, and returns its major. */
  evictAt(rank: number): number {
    const id = this.index.at(rank);
    const [run, major] = [this.#runOf(id), this.index.major(id)];
    this.index.removeAt(rank);
    if (--run.live === 0) this.#free(run);
    return major;
  }

  /** Reads the remaining records of a closed run, for `repack`. */
  async copiesOf(run: Run): Promise<readonly Copy[]> {
    const keys = run.live === 0 ? [] : readKeys(new Reader().reset(await this.#read(run.keys)));
    const copies: Copy[] = [];
    for (const [at, piece] of run.pieces.entries()) {
      if (run.live === 0) return [];
      const first = run.pieces[at - 1]?.end ?? 0;
      const numbers = Array.from({ length: piece.end - first }, (_, number) => first + number)
        .filter((number) => this.index.has(run.block * blockRecords + number));
      const bodies = numbers.length === 0 ? [] : splitPiece(await this.#read(piece));
      for (const number of numbers) {
        const id = run.block * blockRecords + number;
        copies.push({ run, id, key: keys[number]!, body: readBody(bodies[number - first]!) });
      }
    }
    return copies;
  }

  /** Moves the records into new runs, and frees their old ones. Returns false while `from` is reading, which would miss them. */
  repack(copies: readonly Copy[]): boolean {
    if (this.#readers > 0) return false;
    const left = copies.filter(({ run, id }) => run.live > 0 && this.index.has(id))
      .sort((a, b) => comparePositions(a.key.position, b.key.position));
    const open = this.#open;
    // The new runs get the names of old ones.
    const old = new Set(left.map(({ run }) => run));
    for (const run of old) this.#runs.delete(formatPosition(run.id));
    const names = Array.from(old, ({ id }) => id);
    for (const [label, copies] of Map.groupBy(left, ({ run }) => run.label)) {
      for (let at = 0; at < copies.length; at += runRecordsMax) {
        const run = this.addRun(new Run(names.shift()!, label), runRecordsMax);
        for (const { id, key, body } of copies.slice(at, at + runRecordsMax)) {
          this.#append(run, key, body);
          this.index.replace(id, run.block * blockRecords + run.count - 1);
        }
        this.#close(run);
      }
    }
    for (const run of old) this.#release(run);
    this.#open = open;
    return true;
  }

  drop(runs: readonly Run[]): void {
    if (runs.length > 0) this.index.removeBlocks(new Set(runs.map(({ block }) => block)));
    for (const run of runs) this.#free(run);
  }

  known(id: number): Known {
    return {
      fingerprint: this.index.fingerprint(id),
      position: this.index.position(id),
      outcome: () => {
        const number = id % blockRecords;
        const piece = this.#runOf(id).pieces.find(({ end }) => number < end)!;
        const outcome = (bytes: Uint8Array): string =>
          readBody(splitPiece(bytes).at(number - piece.end)!).outcome;
        const bytes = this.#read(piece);
        return bytes instanceof Promise ? bytes.then(outcome) : outcome(bytes);
      },
    };
  }

  /** The records from `position` on, in batches. With `data`, runs without any of its records are mostly skipped, as empty batches. */
  async *from(position: Position, data?: DataFilter): AsyncGenerator<readonly KeyedRecord[]> {
    const blocks = new Set<number>();
    for (const id of this.index.ids.subarray(this.index.countBefore(position))) {
      blocks.add(Math.floor(id / blockRecords));
    }
    this.#readers++;
    try {
      for (const run of this.runs.filter(({ block }) => blocks.has(block))) {
        const names = run.summary ?? (run.label || null);
        if (run.live === 0 || data !== undefined && names !== null && !mayHave(names, data)) yield [];
        else yield* this.#recordsOf(run, position, data !== undefined && run.summary === null && !run.isOpen);
      }
    } finally {
      this.#readers--;
    }
  }

  async *#recordsOf(run: Run, from: Position, summarizes: boolean): AsyncGenerator<readonly KeyedRecord[]> {
    const keys = readKeys(new Reader().reset(await this.#read(run.keys)));
    let [number, summary] = [0, ""];
    for (const piece of run.pieces) {
      const bytes = run.live === 0 ? null : await this.#read(piece);
      // After its eviction, its addresses and its block may belong to other runs.
      if (run.live === 0) return;
      const bodies = splitPiece(bytes!).slice(0, keys.length - number).map(readBody);
      if (summarizes) summary = summarized([summary, ...bodies.map(({ scope }) => scope)]);
      yield bodies.flatMap((body) => {
        const { key, fingerprint, position } = keys[number]!;
        const isWanted = this.index.has(run.block * blockRecords + number++) &&
          comparePositions(position, from) >= 0;
        return isWanted ? [{ key, fingerprint, position, ...body }] : [];
      });
    }
    if (summarizes && run.live > 0 && run.summary === null) this.#held += (run.summary = summary).length;
  }

  /** The numbers of a run's evicted records. */
  evictedOf({ block, count, live }: Run): readonly number[] {
    if (live === count) return [];
    return Array.from({ length: count }, (_, number) => number).filter((number) =>
      !this.index.has(block * blockRecords + number)
    );
  }

  /** The order of positions reads each run about once only if the records have arrived in about that order. */
  captureKeys(order: "position" | "arrival"): CapturedKeys {
    const runs = new Map(this.runs.map((run) => {
      const { address, bytes } = run.keys;
      return [run.block, {
        address,
        bytes,
        evicted: this.evictedOf(run),
        left: run.live,
        keys: null as RecordKey[] | null,
      }];
    }));
    const ids = order === "position" ? this.index.ids.slice() : null;
    return async function* (view) {
      const load = async ({ address, bytes }: Pick<Content, "address" | "bytes">): Promise<RecordKey[]> =>
        readKeys(new Reader().reset(bytes ?? (await view.item(address)).subarray(contentAt)));
      if (ids === null) {
        for (const run of runs.values()) {
          yield (await load(run)).filter((_, number) => !run.evicted.includes(number));
        }
        return;
      }
      const batch: RecordKey[] = [];
      for (const id of ids) {
        const run = runs.get(Math.floor(id / blockRecords))!;
        batch.push((run.keys ??= await load(run))[id % blockRecords]!);
        if (--run.left === 0) run.keys = null;
        if (batch.length === blockRecords) yield batch.splice(0);
      }
      yield batch;
    };
  }

  /** Ends `holdsItems`. */
  release(): void {
    if (!this.#holdsItems) return;
    this.#holdsItems = false;
    for (const content of this.runs.flatMap(({ contents }) => contents)) {
      if (content.address < 0) continue;
      this.#held -= content.size;
      content.bytes = null;
    }
  }

  /** See `State.metadataMoved`. */
  moved(head: Reader, from: number, to: number): boolean {
    head.u16();
    const content = this.#runs.get(formatPosition(head.position()))?.contents.find(({ address }) =>
      address === from
    );
    if (content !== undefined) content.address = to;
    return content !== undefined;
  }

  #runOf(id: number): Run {
    return this.#byBlock.get(Math.floor(id / blockRecords))!;
  }

  #close(run: Run): void {
    for (const content of run.contents) if (content.address < 0) this.#write(run, content);
    this.index.trimBlock(run.block, run.count);
    this.#open = null;
  }

  /** The item does not count towards its file, since its records were announced. */
  #write(run: Run, content: Content): void {
    const [files, bytes] = [this.#files, content.bytes!];
    const body = content === run.keys ? 0 : bytes.length;
    content.address = files.addMetadata(
      this.#tag,
      runHeadBytes + bytes.length - body,
      contentAt + bytes.length,
      body,
    );
    new Writer(0).reset(files.bytes, files.at).u16(this.#group).position(run.id).u8(content.end).bytes(bytes);
    content.bytes = this.#holdsItems ? bytes.slice() : null;
    this.#held += itemBytes + content.size - bytes.length;
  }

  #free(run: Run): void {
    this.#runs.delete(formatPosition(run.id));
    this.#release(run);
  }

  #release(run: Run): void {
    for (const { address } of run.contents) if (address >= 0) this.#files.free(address);
    this.#held -= heldBy(run);
    run.live = 0;
    this.index.trimBlock(run.block, 0);
    this.#byBlock.delete(run.block);
    if (run === this.#open) this.#open = null;
  }

  #inMemory({ bytes, address }: Content): Uint8Array | null {
    const files = this.#files;
    if (bytes !== null || !files.locate(address)) return bytes;
    return files.bytes.slice(files.at + contentAt, files.at + files.size(address));
  }

  #read(content: Content): Uint8Array | Promise<Uint8Array> {
    const bytes = this.#inMemory(content);
    if (bytes !== null) return bytes;
    const item = this.#files.read(content.address);
    return item instanceof Promise
      ? item.then((bytes) => bytes.subarray(contentAt))
      : item.subarray(contentAt);
  }
}

function heldBy({ contents, label, summary }: Run): number {
  return contents.reduce(
    (sum, { address, size }) => sum + size + (address < 0 ? 0 : itemBytes),
    label.length + (summary?.length ?? 0),
  );
}
