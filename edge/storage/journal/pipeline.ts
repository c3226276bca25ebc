/** Group commit: the next batch fills while one is written and synced. A batch costs one write and one sync. */
import { assert } from "../../../core/assert.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import { Writer } from "../../codec/bytes.ts";
import type { Clock, DiskFile } from "../../runtime.ts";
import type { Histogram } from "../../util/histogram.ts";
import { Batch, type Done } from "./batch.ts";
import { type Crc32, payloadBytesMax } from "./frame.ts";
import { location } from "./locations.ts";
import type { LogIndex } from "./log_index.ts";
import type { Payload } from "./payload.ts";
import type { Tail } from "./recovery.ts";
import type { Segments } from "./segments.ts";
import { newSyncHistogram } from "./stats.ts";
import type { Chain } from "./window.ts";

/**
 * A batch of this size is closed, to bound the latency of its first records. With its last record it usually stays
 * below 4 MiB, where its buffer would double.
 */
const batchBytesMax = (4 << 20) - (256 << 10);
/** Buffers are pooled for three batches: the one being written, the one waiting, and the first of the next segment. */
const writersMax = 3;
/** In `async` mode, a sync starts at most this long after a write. */
const lazySyncMs = 50;
/**
 * A mark is written after this much idle time. It proves that the last records were durable, so that recovery can
 * tell damage to them from a torn tail.
 */
const markAfterMs: Millis = 1_000;
const markGraceMs: Millis = 250;

export interface PipelineOptions {
  readonly root: string;
  readonly clock: Clock;
  readonly crc32: Crc32;
  readonly durability: "sync" | "async";
  readonly segments: Segments;
  readonly index: LogIndex;
  readonly onFailure: (error: Error) => void;
  /** The first batch in a segment is durable. */
  readonly onReached: (segment: number) => void;
}

export class Pipeline {
  readonly syncSeconds: Histogram = newSyncHistogram();
  records = 0;
  batches = 0;
  bytesWritten = 0;
  readonly #options: PipelineOptions;
  /** Unwritten batches. The first is being written, and the last accepts new records. */
  readonly #queue: Batch[] = [];
  readonly #writers: Writer[] = [];
  #writing = false;
  /** The segment being written, and its open file. */
  #file: { readonly number: number; readonly file: DiskFile } | null = null;
  /** The position of the next batch while the queue is empty. */
  #next = { segment: 1, offset: 0 };
  #seed = 0;
  /** Sequence number and checksum of the last frame sealed. */
  #sequence = 0;
  #crc = 0;
  /**
   * The last frame known to be durable, and the last one written. Invariant: #durable ≤ #written ≤ #sequence.
   */
  #durable = 0;
  #written = 0;
  /** The last frame that needs no mark after it. */
  #marked = 0;
  #reached = 0;
  /** When the last batch was written, not counting marks. */
  #busyAt: Millis = 0;
  #lazySync: Promise<void> | null = null;
  #cancelSync: (() => void) | null = null;
  #cancelMark: (() => void) | null = null;
  #failure: Error | null = null;
  #onIdle: (() => void) | null = null;

  constructor(options: PipelineOptions) {
    this.#options = options;
  }

  /** Resumes where recovery ended. In an empty journal `tail` is null, and writing starts with `segment`. */
  begin(seed: number, behind: Chain, segment: number, tail: Tail | null): void {
    const { sequence, crc } = tail === null ? behind : tail.chain;
    this.#seed = seed;
    this.#crc = crc;
    this.#sequence = this.#written = this.#durable = sequence;
    this.#marked = tail !== null && !tail.marked ? 0 : sequence;
    this.#reached = tail === null ? 0 : tail.segment;
    this.#busyAt = this.#options.clock.now().mono;
    this.#next = tail === null ? { segment, offset: 0 } : { segment: tail.segment, offset: tail.offset };
    if (tail === null) this.#options.segments.prepare(segment);
    this.#markSoon();
  }

  get failure(): Error | null {
    return this.#failure;
  }

  get queuedBytes(): number {
    let bytes = 0;
    for (const batch of this.#queue) bytes += batch.bytes;
    return bytes;
  }

  get busy(): boolean {
    return this.#queue.length > 0;
  }

  /** The newest segment with a durable record, and the last frame written. */
  get written(): { readonly segment: number; readonly sequence: number } {
    return { segment: this.#reached, sequence: this.#written };
  }

  /** The position at which the next batch would start. */
  get end(): { readonly segment: number; readonly offset: number } {
    const last = this.#queue.at(-1);
    return last === undefined ? this.#next : { segment: last.segment, offset: last.end };
  }

  append(payloads: readonly Payload[], done: Done): void {
    if (this.#failure !== null) return this.#options.clock.soon(() => done(this.#failure));
    this.#append(payloads, done);
  }

  /** Like `append`, but places the records at the start of a segment. Returns its number. */
  appendInNew(payloads: readonly Payload[], done: Done): number {
    const { segment, offset } = this.end;
    const begins = { segment: offset === 0 ? segment : segment + 1, offset: 0 };
    if (this.#failure === null) this.#newBatch(begins);
    this.append(payloads, done);
    return begins.segment;
  }

  /** Resolves when everything appended so far is durable. Rejects if a write or sync fails. */
  async sync(): Promise<void> {
    const last = this.#queue.at(-1);
    if (last !== undefined) {
      await new Promise<void>((resolve, reject) =>
        last.dones.push((error) => error === null ? resolve() : reject(error))
      );
    }
    await this.syncWritten();
  }

  /** The same for what has been written. Concurrent callers share a sync. */
  async syncWritten(): Promise<void> {
    const upTo = this.#written;
    while (this.#durable < upTo && this.#failure === null) await (this.#lazySync ?? this.#beginSync());
    if (this.#failure !== null) throw this.#failure;
  }

  /** Returns the payload of the record at this location if it is still queued. */
  waiting(segment: number, offset: number): Uint8Array | null {
    for (const batch of this.#queue) {
      if (batch.segment !== segment) continue;
      const payload = batch.payload(offset);
      if (payload !== null) return payload;
    }
    return null;
  }

  async close(): Promise<void> {
    this.#cancelMark?.();
    await this.#idle();
    if (this.#failure === null && this.#written > this.#marked) {
      // The mark proves that the last records were durable, in case they become unreadable.
      await this.#syncLazily();
      this.#mark();
      await this.#idle();
      await this.#syncLazily();
    }
    this.#cancelSync?.();
    this.#cancelMark?.();
    await this.#lazySync;
    await this.#file?.file.close().catch(() => {});
    this.#file = null;
    this.#failure ??= new Error("Cannot append to the journal: it is closed");
  }

  /** Stops all writing and reports the error, because the contents of the disk are now unknown. */
  fail(cause: Error): void {
    if (this.#failure !== null) return;
    const error = cause instanceof CarillonError ? cause : new CarillonError(
      "internal",
      `Cannot write the journal in "${this.#options.root}": ${cause.message}`,
      { cause },
    );
    this.#failure = error;
    this.#options.onFailure(error);
    for (const batch of this.#queue.splice(0)) for (const done of batch.dones) done(error);
    this.#onIdle?.();
  }

  #idle(): Promise<void> {
    if (this.#queue.length === 0 || this.#failure !== null) return Promise.resolve();
    return new Promise((resolve) => this.#onIdle = resolve);
  }

  #append(payloads: readonly Payload[], done: Done): void {
    let batch = this.#openBatch();
    for (const payload of payloads) batch = this.#add(payload);
    batch.dones.push(done);
    this.#pump();
  }

  /** Returns the batch that currently accepts records. */
  #openBatch(): Batch {
    const last = this.#queue.at(-1);
    if (last !== undefined && !(this.#writing && this.#queue.length === 1) && last.bytes < batchBytesMax) {
      return last;
    }
    return this.#newBatch(this.end);
  }

  #newBatch({ segment, offset }: { readonly segment: number; readonly offset: number }): Batch {
    const batch = new Batch(segment, offset, this.#writers.pop() ?? new Writer(64 << 10));
    this.#queue.push(batch);
    return batch;
  }

  /** Returns the buffer of a finished batch to the pool. */
  #keepWriter(batch: Batch): void {
    const writer = batch.release();
    if (writer !== null && this.#writers.length < writersMax) this.#writers.push(writer);
  }

  #add(payload: Payload | null): Batch {
    const { segments, index } = this.#options;
    let batch = this.#openBatch();
    let offset = batch.add(payload);
    assert(
      batch.bytes <= payloadBytesMax,
      `Cannot append to the journal: a batch of ${batch.bytes} bytes is too large`,
    );
    const capacity = segments.capacity(batch.segment);
    if (batch.end > capacity && batch.offset === 0 && batch.records === 1) {
      // A record larger than a segment gets a segment of its own size.
      segments.prepare(batch.segment, batch.end);
    } else if (batch.end > capacity) {
      // A batch never spans segments, so a record that does not fit starts the next one.
      const full = batch;
      if (full.records === 1) this.#queue.pop();
      batch = this.#newBatch({ segment: full.segment + 1, offset: 0 });
      offset = full.moveLastTo(batch);
      if (full.records === 0) this.#keepWriter(full);
      segments.prepare(batch.segment, batch.end);
    } else if (batch.end > capacity / 2) {
      segments.prepare(batch.segment + 1);
    }
    if (payload !== null) index.note(payload, () => location(batch.segment, offset));
    return batch;
  }

  /** Starts writing the first queued batch, unless a write is in progress. */
  #pump(): void {
    const batch = this.#queue[0];
    if (this.#writing || batch === undefined || this.#failure !== null) return;
    this.#writing = true;
    if (this.#file?.number === batch.segment) return this.#write(batch, this.#file.file);
    this.#switchTo(batch.segment).then(
      (file) => this.#write(batch, file),
      (error: Error) => this.fail(error),
    );
  }

  /** Opens the next segment once the current one is fully durable, so that at most one segment has a torn tail. */
  async #switchTo(number: number): Promise<DiskFile> {
    if (this.#file !== null) {
      await this.#syncLazily();
      if (this.#failure !== null) throw this.#failure;
      await this.#file.file.close();
      this.#file = null;
    }
    const file = await this.#options.segments.open(number);
    this.#file = { number, file };
    return file;
  }

  #write(batch: Batch, file: DiskFile): void {
    const { clock, crc32, segments, durability } = this.#options;
    if (this.#failure !== null) return;
    const startedAt = clock.now().mono;
    if (!batch.marks) this.#busyAt = startedAt;
    if (batch.offset === 0) segments.begun(batch.segment, { sequence: this.#sequence, crc: this.#crc });
    const { bytes, sequence, crc } = batch.seal(
      this.#sequence + 1,
      this.#durable,
      this.#crc,
      crc32,
      this.#seed,
    );
    this.#crc = crc;
    this.#sequence = sequence;
    const written = (error: Error | null): void => {
      if (error) return this.fail(error);
      this.bytesWritten += bytes.byteLength;
      this.#onWritten(batch);
    };
    const synced = (error: Error | null): void => {
      if (error) return this.fail(error);
      this.#observe(startedAt);
      this.#durable = this.#sequence;
      written(null);
    };
    if (durability === "async" || batch.marks) file.write(batch.offset, bytes, written);
    else if (this.#durable === this.#written) file.commit(batch.offset, bytes, synced);
    // The mark before this batch is not durable yet, and has to be as well.
    else {
      file.write(
        batch.offset,
        bytes,
        (error) => error ? this.fail(error) : this.#syncAfterMark(file, synced),
      );
    }
  }

  /** Linux reports a failed write to only one of two overlapping syncs, so the mark's own has to succeed too. */
  #syncAfterMark(file: DiskFile, done: Done): void {
    file.sync((error) => {
      const finish = (): void => done(error ?? this.#failure);
      if (this.#lazySync === null) finish();
      else void this.#lazySync.then(finish);
    });
  }

  #onWritten(batch: Batch): void {
    this.#queue.shift();
    this.#writing = false;
    this.#written = this.#sequence;
    if (batch.marks) this.#marked = this.#sequence;
    else this.records += batch.records;
    this.batches++;
    if (this.#queue.length === 0) this.#next = { segment: batch.segment, offset: batch.end };
    this.#keepWriter(batch);
    if (this.#durable < this.#written) this.#syncSoon();
    else this.#onDurable();
    // Start the next write first, because the callbacks take time.
    this.#pump();
    for (const done of batch.dones) done(null);
    if (this.#queue.length === 0) this.#onIdle?.();
  }

  #onDurable(): void {
    if (this.#file !== null && this.#file.number > this.#reached) {
      this.#reached = this.#file.number;
      this.#options.onReached(this.#reached);
    }
    this.#markSoon();
  }

  /** Arms one timer for many batches. When it fires, it checks for writes in the meantime. */
  #markSoon(): void {
    if (this.#cancelMark !== null || this.#marked >= this.#written) return;
    const { clock } = this.#options;
    this.#cancelMark = clock.wakeAt(Math.max(this.#busyAt + markAfterMs, clock.now().mono), () => {
      this.#cancelMark = null;
      // Records still in flight call this again once they are durable.
      if (this.#queue.length > 0 || this.#durable < this.#written) return;
      if (clock.now().mono < this.#busyAt + markAfterMs) this.#markSoon();
      else this.#mark();
    }, markGraceMs);
  }

  #mark(): void {
    if (this.#failure !== null) return;
    this.#add(null);
    this.#pump();
  }

  #syncSoon(): void {
    if (this.#cancelSync !== null || this.#lazySync !== null) return;
    const { clock } = this.#options;
    this.#cancelSync = clock.wakeAt(clock.now().mono + lazySyncMs, () => {
      this.#cancelSync = null;
      void this.#syncLazily();
    });
  }

  /** Makes everything written so far durable. Never rejects: errors go to `fail`. */
  async #syncLazily(): Promise<void> {
    // Another caller may have waited too, and started the next sync.
    let awaited: Promise<void> | null;
    do await (awaited = this.#lazySync); while (this.#lazySync !== awaited);
    if (this.#failure !== null || this.#file === null || this.#durable === this.#written) return;
    await this.#beginSync();
  }

  #beginSync(): Promise<void> {
    const upTo = this.#written;
    const { file } = this.#file!;
    const startedAt = this.#options.clock.now().mono;
    this.#lazySync = new Promise((resolve) =>
      file.sync((error) => {
        this.#lazySync = null;
        if (error) {
          this.fail(error);
        } else {
          this.#observe(startedAt);
          this.#durable = Math.max(this.#durable, upTo);
          if (this.#durable < this.#written) this.#syncSoon();
          else this.#onDurable();
        }
        resolve();
      })
    );
    return this.#lazySync;
  }

  #observe(startedAt: Millis): void {
    this.syncSeconds.observe((this.#options.clock.now().mono - startedAt) / 1_000);
  }
}
