/**
 * A non-durable journal. It keeps only log entries, for peers that fetch old ones. Small entries are encoded into
 * slabs, which take a fraction of the memory of objects.
 */
import { assert } from "../../../core/assert.ts";
import type { JournalRecord } from "../../../core/effects.ts";
import { type Entry, entryBytes } from "../../../core/entry.ts";
import type { GroupId, Instance } from "../../../core/ids.ts";
import { baseLevel } from "../../../services/call/levels/command_levels.ts";
import { Reader, Writer } from "../../codec/bytes.ts";
import { readEntry, writeEntry } from "../../codec/entry.ts";
import type { Journal, Recovery } from "./journal.ts";
import { LogIndex } from "./log_index.ts";
import { type Location, location, offsetOf, unitOf } from "./locations.ts";
import { type JournalStats, newSyncHistogram } from "./stats.ts";

const slabBytes = 1 << 20;
/** Entries of this size are kept as objects, because copying them would cost more than it saves. */
const largeBytes = 16 << 10;
/** Maximum number of index lookups per read. The size of the result is limited separately. */
const readEntriesMax = 4_096;

export class MemoryJournal implements Journal {
  readonly openSegment = 0;
  readonly #index = new LogIndex();
  /** Ordered by number. Slabs never grow, and all but the last are full. */
  readonly #units = new Map<number, Writer | Entry>();
  #last = -1;
  #slab = -1;
  readonly #syncSeconds = newSyncHistogram();
  /** Bytes of all slabs, and the bytes left in the last one. */
  #held = 0;
  #room = 0;
  #records = 0;
  #batches = 0;
  bytesWritten = 0;
  #trims = 0;

  recover(): Promise<Recovery> {
    return Promise.resolve({
      records: 0,
      torn: null,
      fresh: true,
      rejoining: false,
      lost: false,
      damage: [],
    });
  }

  quarantine(): Promise<Recovery> {
    return this.recover();
  }

  readonly level: number = baseLevel;
  readonly queuedBytes = 0;

  markCluster(): Promise<void> {
    return Promise.resolve();
  }

  markLevel(): Promise<void> {
    return Promise.resolve();
  }

  rejoined(): Promise<void> {
    return Promise.resolve();
  }

  append(records: readonly JournalRecord[], done: (error: Error | null) => void): void {
    for (const record of records) {
      if (record.kind === "accept") this.#index.note(record, () => this.#keep(record.entry));
      else if (record.kind === "install" || record.kind === "learn" || record.kind === "base") {
        const { entries } = record;
        this.#index.note(record, (index) => this.#keep(entries[index]!));
      }
    }
    this.#records += records.length;
    this.#batches++;
    done(null);
  }

  whenRebaseFits(rebase: () => void): void {
    rebase();
  }

  /** Stores nothing: there is no recovery, and the entries of the bases are already in the slabs. */
  rebase(records: readonly JournalRecord[], done: (error: Error | null) => void): void {
    this.#records += records.length;
    this.#batches++;
    done(null);
  }

  /** It has no files. */
  retire(): number {
    return -1;
  }

  trim(group: GroupId, upTo: Instance): void {
    if (upTo <= this.#index.trimmedTo(group)) return;
    this.#trims++;
    this.#index.note({ kind: "trim", group, upTo }, () => 0);
    for (const [number, unit] of this.#units) {
      if (
        number === this.#slab || this.#index.coverage.needed(number, (other) => this.#index.trimmedTo(other))
      ) {
        continue;
      }
      this.#held -= unit instanceof Writer ? unit.capacity : entryBytes(unit);
      this.#units.delete(number);
      this.#index.coverage.forget(number);
    }
  }

  oldest(group: GroupId): Instance {
    return this.#index.oldest(group);
  }

  read(group: GroupId, from: Instance, to: Instance, bytesMax: number): Promise<Entry[]> {
    const entries: Entry[] = [];
    let bytes = 0;
    for (const at of this.#index.range(group, from, to, readEntriesMax)) {
      const unit = this.#units.get(unitOf(at))!;
      const entry = unit instanceof Writer ? readEntry(new Reader(unit.view(offsetOf(at)))) : unit;
      bytes += entryBytes(entry);
      if (entries.length > 0 && bytes > bytesMax) break;
      entries.push(entry);
    }
    return Promise.resolve(entries);
  }

  syncWritten(): Promise<void> {
    return Promise.resolve();
  }

  sync(): Promise<void> {
    return Promise.resolve();
  }

  reserve(): void {}

  afterReserve(): Promise<void> {
    return Promise.resolve();
  }

  makeRoom(): Promise<boolean> {
    return Promise.resolve(false);
  }

  get isStalled(): boolean {
    return false;
  }

  stats(): JournalStats {
    return {
      records: this.#records,
      batches: this.#batches,
      bytesWritten: this.bytesWritten,
      segments: this.#units.size,
      bytes: this.#held,
      entries: this.#index.entries,
      bytesSinceRebase: 0,
      oldestSegment: this.#units.keys().next().value ?? 0,
      baseSegment: 0,
      trims: this.#trims,
      damages: 0,
      scrubbedBytes: 0,
      full: false,
      syncSeconds: this.#syncSeconds.view(),
    };
  }

  close(): Promise<void> {
    this.#units.clear();
    return Promise.resolve();
  }

  #keep(entry: Entry): Location {
    const most = entryBytes(entry);
    if (most >= largeBytes) {
      this.#held += most;
      this.bytesWritten += most;
      this.#units.set(++this.#last, entry);
      return location(this.#last, 0);
    }
    if (most > this.#room) {
      this.#room = slabBytes;
      this.#held += this.#room;
      this.#slab = ++this.#last;
      this.#units.set(this.#slab, new Writer(this.#room));
    }
    const slab = this.#units.get(this.#slab) as Writer;
    const at = slab.length;
    writeEntry(slab, entry);
    const bytes = slab.length - at;
    assert(bytes <= most, `Cannot keep an entry of ${bytes} bytes: at most ${most} were counted`);
    this.bytesWritten += bytes;
    this.#room -= bytes;
    return location(this.#slab, at);
  }
}
