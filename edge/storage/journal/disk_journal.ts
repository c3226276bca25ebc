/** The on-disk journal: append, read, rebase and trim. The write path is in pipeline.ts, recovery in recovery.ts. */
import { assert, AssertionError } from "../../../core/assert.ts";
import type { JournalRecord } from "../../../core/effects.ts";
import { type Entry, entryBytes } from "../../../core/entry.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Instance, Millis } from "../../../core/ids.ts";
import type { Clock, Disk } from "../../runtime.ts";
import type { Done } from "./batch.ts";
import { type Damage, damageAt, startupError } from "./damage.ts";
import type { Crc32 } from "./frame.ts";
import type { Journal, JournalEvents, Recovery } from "./journal.ts";
import { LogIndex } from "./log_index.ts";
import { readRetained, skim } from "./retained.ts";
import type { BaseRecord, Payload } from "./payload.ts";
import { recordOf } from "./payload.ts";
import { Pipeline } from "./pipeline.ts";
import { type Location, offsetOf, unitOf } from "./locations.ts";
import { quarantineName, quarantineSegments, removeQuarantined } from "./quarantine.ts";
import { ReadBack } from "./read_back.ts";
import { RebaseScheduler } from "./rebase_scheduler.ts";
import { recover } from "./recovery.ts";
import { Scrub } from "./scrub.ts";
import { segmentName, segmentNumbers, Segments } from "./segments.ts";
import { Space } from "./space.ts";
import type { JournalStats } from "./stats.ts";
import { type Superblock, superblockFile } from "./superblock.ts";
import type { SuperblockState } from "./superblock_codec.ts";
import { truncatedFile } from "./tail.ts";
import { SegmentCleaner } from "./cleaner.ts";

/** Maximum number of index lookups per read. The size of the result is limited separately. */
const readEntriesMax = 4_096;
const reachedAfterMs: Millis = 1_000;
/** Number of damaged locations remembered to suppress duplicate reports. Further ones are reported repeatedly. */
const damagedLocationsMax = 4_096;

export interface DiskJournalOptions extends JournalEvents {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly crc32: Crc32;
  readonly entropy: () => number;
  readonly durability: "sync" | "async";
  readonly superblock: Superblock;
  readonly replicated: boolean;
  readonly segmentBytes: number;
  readonly reserveBytes: number;
  readonly scrubEveryMs: Millis;
  readonly release: () => Promise<void>;
}

export class DiskJournal implements Journal {
  readonly #options: DiskJournalOptions;
  readonly #space: Space;
  #index = new LogIndex();
  #segments: Segments;
  #pipeline: Pipeline;
  #cleaner: SegmentCleaner;
  /** Created lazily, because recovery may replace the components above. */
  #rebaseScheduler: RebaseScheduler | null = null;
  readonly #scrub: Scrub;
  readonly #damaged = new Set<Location>();
  #damages = 0;
  #trims = 0;
  /** Bytes written by this process at the time of the latest rebase. */
  #bytesAtRebase = 0;
  #bytesSinceRebaseBefore = 0;
  /** The newest segment with a durable record, and the timer that will record it in the superblock. */
  #reached = 0;
  #cancelReached: (() => void) | null = null;
  #refused: CarillonError | null = null;
  #recovered = false;
  #failed = false;
  #closed = false;

  constructor(options: DiskJournalOptions) {
    const { disk, clock, crc32, reserveBytes, onSpace } = options;
    this.#options = options;
    this.#space = new Space({
      disk,
      clock,
      reserveBytes,
      pieceBytes: options.segmentBytes,
      journalBytes: () => this.#pipeline.bytesWritten,
      onSpace,
      onFailure: (error) => this.#pipeline.fail(error),
    });
    ({ segments: this.#segments, pipeline: this.#pipeline, cleaner: this.#cleaner } = this.#begin());
    this.#scrub = new Scrub({
      disk,
      clock,
      crc32,
      seed: () => options.superblock.state.seed,
      everyMs: options.scrubEveryMs,
      segments: () => this.#segments,
      pipeline: () => this.#pipeline,
      onDamage: (damage, locations) => this.#report(damage, locations),
    });
  }

  async recover(each: (record: JournalRecord) => void): Promise<Recovery> {
    const { disk, crc32, superblock, replicated } = this.#options;
    const { state } = superblock;
    const names = await quarantineSegments(disk, state.aside, await disk.list());
    const numbers = segmentNumbers(names);
    const isRetained = (number: number): boolean =>
      state.retained.some(({ first, last }) => number >= first && number <= last);
    // The previous process released these segments but exited before deleting them.
    for (const number of numbers) {
      if (number < state.base && !isRetained(number)) await disk.remove(segmentName(number));
    }
    const damage: Damage[] = [];
    let records = 0;
    const begin = (
      number: number,
      capacity: number,
      before: { readonly sequence: number; readonly crc: number },
    ): void => this.#segments.found(number, capacity, before);
    try {
      const onDamage = (found: Damage): void => {
        if (!replicated) throw startupError(disk, found);
        // The missing records may belong to any group, so every log may have a gap here.
        this.#index.clear();
        damage.push(found);
      };
      await readRetained({
        disk,
        state,
        numbers: numbers.filter(isRetained),
        crc32,
        each: (bytes, at) => skim(this.#index, bytes, at),
        begin,
        onDamage,
      });
      const tail = await recover({
        disk,
        state,
        numbers: numbers.filter((number) => number >= state.base),
        crc32,
        mayTruncate: replicated || names.includes(truncatedFile),
        begin,
        each: (payload, at) => {
          this.#index.note(payload, () => at);
          if (payload.kind === "rebase" && unitOf(at) === state.base) this.#clamp(state.base, payload.base);
          const record = recordOf(payload);
          if (record === null) return;
          records++;
          each(record);
        },
      });
      const remaining = await disk.list();
      const isTruncated = remaining.includes(truncatedFile);
      this.#pipeline.begin(state.seed, state.behind, state.base, tail);
      if (tail !== null) {
        this.#bytesSinceRebaseBefore = this.#sizeFrom(state.base, tail.segment) + tail.offset;
      }
      await this.#space.start(remaining, numbers.length > 1);
      superblock.files = this.#space;
      this.#recovered = true;
      this.#damages += damage.length + (isTruncated ? 1 : 0);
      this.#scrub.start();
      this.#cleaner.soon();
      const repaired = [
        ...superblock.damagedCopies.length > 0 ? [superblockFile] : [],
        ...tail?.repairs.some(({ wasDamaged }) => wasDamaged) ? [segmentName(tail.segment)] : [],
      ];
      return {
        journal: state.seed,
        records,
        torn: tail?.torn ?? null,
        fresh: superblock.fresh,
        rejoining: state.rejoining,
        lost: state.incarnation > 1,
        ...isTruncated && { truncated: true },
        damage,
        ...(repaired.length === 0 ? {} : { repaired }),
      };
    } catch (error) {
      if (error instanceof CarillonError && error.code === "corrupt") this.#refused = error;
      throw error;
    }
  }

  async quarantine(): Promise<Recovery> {
    const { disk, clock, entropy, superblock } = this.#options;
    const refused = this.#refused;
    assert(refused !== null, "Cannot quarantine the journal: it is not known to be damaged");
    const { file, offset, reason } = refused.facts as Partial<Damage>;
    const upTo = Math.max(superblock.state.base, ...segmentNumbers(await disk.list()));
    const seed = entropy();
    // Until the node has rejoined, an earlier set may hold records that no peer has.
    if (!superblock.state.rejoining) await removeQuarantined(disk);
    // Update the superblock first: after a crash here, the next process must not vote with a partial journal.
    await superblock.update(({ incarnation }) => ({
      rejoining: true,
      incarnation: incarnation + 1,
      seed,
      base: upTo + 1,
      behind: { sequence: 0, crc: seed },
      reached: 0,
      retained: [],
      aside: { upTo, name: quarantineName(clock.now()) },
    }));
    this.#index = new LogIndex();
    ({ segments: this.#segments, pipeline: this.#pipeline, cleaner: this.#cleaner } = this.#begin());
    this.#refused = null;
    const recovery = await this.recover(() => {});
    this.#damages++;
    return { ...recovery, damage: [damageAt(file ?? "", offset ?? 0, reason ?? refused.message)] };
  }

  async rejoined(): Promise<void> {
    const { disk, superblock } = this.#options;
    if ((await disk.list()).includes(truncatedFile)) await this.#orFail(disk.remove(truncatedFile));
    if (superblock.state.rejoining) await this.#orFail(superblock.update(() => ({ rejoining: false })));
  }

  get level(): number {
    return this.#options.superblock.state.level ?? 0;
  }

  get clusterId(): string | undefined {
    return this.#options.superblock.state.clusterId;
  }

  async markCluster(clusterId: string): Promise<void> {
    await this.#orFail(this.#options.superblock.update(() => ({ clusterId })));
  }

  async markLevel(level: number): Promise<void> {
    const { superblock } = this.#options;
    if (this.level < level) await this.#orFail(superblock.update(() => ({ level })));
  }

  append(records: readonly JournalRecord[], done: Done): void {
    assert(this.#recovered, "Cannot append to the journal: it has not been recovered");
    this.#pipeline.append(records, done);
  }

  sync(): Promise<void> {
    return this.#space.unlessWaiting(this.#pipeline.sync());
  }

  syncWritten(): Promise<void> {
    return this.#pipeline.syncWritten();
  }

  whenRebaseFits(rebase: () => void): void {
    this.#rebaseScheduler ??= new RebaseScheduler(this.#options.clock, this.#segments, this.#pipeline);
    this.#rebaseScheduler.ask(rebase);
  }

  rebase(records: readonly JournalRecord[], done: Done): void {
    assert(
      this.#recovered && records.length > 0,
      "Cannot rebase the journal: it has not been recovered, or there are no records",
    );
    // Rewrite the trim records, because the originals are deleted with their segments.
    const trims: Payload[] = this.#index.trims().map(({ group, upTo }) => ({ kind: "trim", group, upTo }));
    const payloads = records.map((record): Payload =>
      record.kind === "base" ? { kind: "rebase", base: record } : record
    );
    const bytesBefore = this.#pipeline.bytesWritten;
    const segment = this.#pipeline.appendInNew([...trims, ...payloads], (error) => {
      if (error !== null) return done(error);
      this.#bytesAtRebase = bytesBefore;
      this.#bytesSinceRebaseBefore = 0;
      this.#beginAt(segment, records).then(() => done(null), done);
    });
  }

  retire(): number {
    return this.#segments.retire();
  }

  trim(group: GroupId, upTo: Instance): void {
    assert(this.#recovered, "Cannot trim the journal: it has not been recovered");
    if (upTo <= this.#index.trimmedTo(group)) return;
    this.#trims++;
    this.#pipeline.append([{ kind: "trim", group, upTo }], () => {});
    this.#cleaner.soon();
  }

  oldest(group: GroupId): Instance {
    return this.#index.oldest(group);
  }

  async read(group: GroupId, from: Instance, to: Instance, bytesMax: number): Promise<Entry[]> {
    const { disk, crc32, superblock } = this.#options;
    const locations = this.#index.range(group, from, to, readEntriesMax);
    const back = new ReadBack(disk, crc32, superblock.state.seed, bytesMax);
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = 0; index < locations.length; index++) {
      const at = locations[index]!;
      const instance = from + index;
      if (this.#damaged.has(at)) break;
      try {
        const waiting = this.#pipeline.waiting(unitOf(at), offsetOf(at));
        const entry = await back.entry(at, instance, waiting);
        // The file may have been recycled during the read, and hold another group's entry at that offset.
        if (this.#segments.before(unitOf(at)) === null && waiting === null) throw new Error("it is gone");
        bytes += entryBytes(entry);
        if (entries.length > 0 && bytes > bytesMax) break;
        entries.push(entry);
      } catch (error) {
        if (error instanceof AssertionError || this.#closed) throw error;
        if (entries.length > 0) break;
        const now = this.#index.range(group, instance, instance, 1)[0];
        // The entry was trimmed or rewritten elsewhere during the read.
        if (now === undefined) break;
        if (now !== at) return await this.read(group, from, to, bytesMax);
        this.#report(damageAt(segmentName(unitOf(at)), offsetOf(at), (error as Error).message), [at]);
        break;
      }
    }
    return entries;
  }

  reserve(bytes: number): void {
    this.#space.reserve(bytes);
  }

  afterReserve(): Promise<void> {
    return this.#space.afterReserve();
  }

  async makeRoom(): Promise<boolean> {
    const space = this.#space;
    // Without its next segment, the journal could not record the commands that free space.
    if (space.isLastReserve) await space.unlessWaiting(this.#segments.made(this.#pipeline.end.segment + 1));
    return await space.releaseReserve();
  }

  get openSegment(): number {
    return this.#pipeline.written.segment;
  }

  get queuedBytes(): number {
    return this.#pipeline.queuedBytes;
  }

  get isStalled(): boolean {
    const { busy, end, written } = this.#pipeline;
    return this.#space.isWriteWaiting || this.#space.isWaiting && busy && end.segment > written.segment;
  }

  get bytesWritten(): number {
    return this.#pipeline.bytesWritten;
  }

  stats(): JournalStats {
    const { records, batches, bytesWritten, syncSeconds } = this.#pipeline;
    return {
      records,
      batches,
      bytesWritten,
      segments: this.#segments.count,
      bytes: this.#segments.bytes,
      entries: this.#index.entries,
      bytesSinceRebase: this.#bytesSinceRebaseBefore + bytesWritten - this.#bytesAtRebase,
      oldestSegment: this.#segments.oldest,
      baseSegment: this.#options.superblock.state.base,
      trims: this.#trims,
      damages: this.#damages,
      scrubbedBytes: this.#scrub.bytes,
      full: this.#space.full,
      syncSeconds: syncSeconds.view(),
    };
  }

  async close(): Promise<void> {
    this.#scrub.close();
    this.#rebaseScheduler?.close();
    this.#space.stopWaiting();
    await this.#pipeline.close();
    if (this.#cancelReached !== null && !this.#failed) await this.#noteReached().catch(() => {});
    this.#cancelReached?.();
    this.#closed = true;
    await this.#cleaner.close();
    await this.#space.close();
    await this.#segments.flush();
    await this.#options.superblock.flush();
    await this.#options.release();
  }

  #begin(): { readonly segments: Segments; readonly pipeline: Pipeline; readonly cleaner: SegmentCleaner } {
    const { disk, clock, crc32, durability, superblock, segmentBytes } = this.#options;
    const onFailure = (error: Error): void => {
      this.#failed = true;
      this.#options.onFailure(error);
    };
    const index = this.#index;
    const segments = new Segments(disk, this.#space, segmentBytes);
    const onReached = (reached: number): void => {
      this.#reached = reached;
      this.#cancelReached ??= clock.wakeAt(
        clock.now().mono + reachedAfterMs,
        () => void this.#noteReached().catch(() => {}),
      );
    };
    const pipeline = new Pipeline({
      root: disk.root,
      clock,
      crc32,
      durability,
      segments,
      index,
      onFailure,
      onReached,
    });
    const cleaner = new SegmentCleaner({ superblock, segments, index, pipeline });
    return { segments, pipeline, cleaner };
  }

  /** Makes this segment, whose bases have been written, the starting point of the next recovery. */
  async #beginAt(segment: number, records: readonly JournalRecord[]): Promise<void> {
    await this.#pipeline.sync();
    const behind = this.#segments.before(segment)!;
    const change = (state: SuperblockState): Partial<SuperblockState> => {
      // A later rebase may have finished first.
      if (segment <= state.base) return {};
      const retained = this.#segments.runs(segment, new Set(), state.retained);
      return { base: segment, behind, reached: Math.max(state.reached, segment), retained };
    };
    await this.#orFail(this.#options.superblock.update(change));
    for (const record of records) if (record.kind === "base") this.#clamp(segment, record);
    this.#cleaner.soon();
  }

  #clamp(segment: number, { group, snapshotMetadata }: BaseRecord): void {
    this.#index.coverage.clamp(segment, group, snapshotMetadata.instance);
  }

  /** `locations`: candidates for the start of the unreadable record. */
  #report(damage: Damage, locations: readonly Location[]): void {
    const at = locations.find((location) => this.#index.ownerOf(location) !== null) ?? locations[0]!;
    if (this.#damaged.has(at)) return;
    if (this.#damaged.size < damagedLocationsMax) this.#damaged.add(at);
    this.#damages++;
    this.#options.onDamage({ ...damage, ...this.#index.ownerOf(at) });
  }

  /**
   * Records the newest segment in the superblock, so that recovery detects a missing file. The update is delayed
   * because a busy journal may start many segments per second.
   */
  async #noteReached(): Promise<void> {
    this.#cancelReached?.();
    this.#cancelReached = null;
    const reached = this.#reached;
    await this.#orFail(
      this.#options.superblock.update((state) => ({ reached: Math.max(state.reached, reached) })),
    );
  }

  async #orFail(change: Promise<void>): Promise<void> {
    try {
      await change;
    } catch (error) {
      this.#pipeline.fail(error as Error);
      throw error;
    }
  }

  #sizeFrom(first: number, end: number): number {
    let bytes = 0;
    for (let number = first; number < end; number++) bytes += this.#segments.capacity(number);
    return bytes;
  }
}
