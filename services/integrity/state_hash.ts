/**
 * A hash of a replica's logical state at one position, computed in short steps while the replica continues. It does
 * not depend on how the state is spread over data files, so replicas that replayed, were restored, compacted or
 * migrated agree. Values and records are not read: the hash uses the item checksums of the data files.
 */
import type { Position } from "../../core/position.ts";
import { Arbiter } from "../machines/arbiter.ts";
import { KvMachine } from "../machines/kv/machine.ts";
import { LogMachine } from "../machines/log/machine.ts";
import type { LogsView, LogView } from "../machines/log/view.ts";
import { bodyAt, runHead } from "../machines/log/records.ts";
import { pass } from "../machines/log/tail_run.ts";
import { QueueMachine } from "../machines/queue/machine.ts";
import type { RowsView } from "../machines/queue/rows.ts";
import { positionBytes } from "../memory/bytes.ts";
import { Hash } from "../memory/hash.ts";
import {
  adoptedKind,
  evictionsKind,
  machineKind,
  resentKind,
  reserveKind,
  revisionsKind,
  type Section,
} from "../machines/checkpoint.ts";
import type { Replica } from "../replica/replica.ts";
import { AdoptedRecords } from "../machines/idempotency/adopted.ts";
import type { CapturedKeys } from "../machines/idempotency/store.ts";
import { ageMicrosMax, IdempotencyTable } from "../machines/idempotency/table.ts";
import { Chunker, type Items } from "../machines/snapshot.ts";
import { FilesView } from "../machines/store/view.ts";
import { type Crc32, shifted } from "./crc.ts";

/** Only hashes of the same version are compared. It must change whenever an existing state gets another hash. */
export const stateHashVersion = 2;

/** A hash for each part of the state, by a name that an operator can read. */
export type StateHash = Readonly<Record<string, string>>;

/** By service number. */
const machineNames = [
  "key metadata",
  "logs",
  "messages",
  "catalog",
  "transactions",
  "queues",
  "parked commands",
  "retentions",
  "log moves",
  "arbitrated commands",
];
/** The hash of the keys covers etcd's revision. Resends were hashed in their group's table, and each replica dates its own evictions. */
const unhashedKinds = [revisionsKind, resentKind, evictionsKind, reserveKind];
/** Work between two pauses, in units of one stored checksum. That is about a millisecond. */
const workPerStep = 50_000;
const pieceBytes = 32 << 10;

type HashedSection = { readonly name: string; readonly hash: () => Promise<string> };

/** A replica of 0.5.0 has no arbiter, and must find the same hash until the upgrade is finished. */
function isHashed({ kind, state }: Section): boolean {
  return !unhashedKinds.includes(kind) && !(state instanceof Arbiter && state.isBlank);
}

export class StateHasher {
  readonly #position: Position;
  readonly #crc32: Crc32;
  readonly #pause: () => Promise<void>;
  readonly #files: FilesView;
  readonly #items: Items[] = [];
  readonly #parts: readonly HashedSection[];
  /** Shared by the sections, which are hashed one after another. */
  readonly #room: Uint8Array = new Uint8Array(pieceBytes);
  #work = 0;
  #isClosed = false;

  /** Captures the state, which must be that at `position`. `crc32` is the one of the replica's data files. */
  constructor(replica: Replica, position: Position, crc32: Crc32, pause: () => Promise<void>) {
    this.#position = position;
    this.#crc32 = crc32;
    this.#pause = pause;
    this.#files = new FilesView(replica.files);
    this.#parts = [
      ...replica.sections.filter(isHashed).map((section) => this.#capture(section)),
      { name: "keys", hash: () => this.#ofKeys() },
    ];
  }

  /** Call this once. Rejects if the hasher is closed meanwhile, or if idempotency keys or the oldest records of a log cannot be read. */
  async hash(): Promise<StateHash> {
    try {
      const hashes: Record<string, string> = {};
      for (const { name, hash } of this.#parts) hashes[name] = await hash();
      return hashes;
    } finally {
      this.close();
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#files.close();
    for (const items of this.#items.splice(0)) items.close();
  }

  #capture({ kind, number, state }: Section): HashedSection {
    const name = kind === machineKind
      ? machineNames[number] ?? `service ${number}`
      : kind === adoptedKind
      ? "moved idempotency keys"
      : `idempotency keys of group ${number}`;
    if (state instanceof LogMachine) {
      const logs = state.view();
      return { name, hash: () => this.#ofLogs(logs) };
    }
    if (state instanceof IdempotencyTable || state instanceof AdoptedRecords) {
      const keys = state.captureKeys();
      return { name, hash: () => this.#ofIdempotencyRecords(keys) };
    }
    const items = state.snapshot(this.#position);
    this.#items.push(items);
    if (state instanceof QueueMachine && !state.rows.isEmpty) {
      const rows = state.rows.view();
      return {
        name,
        hash: async () =>
          new Hash().text(await this.#ofItems(items, 0)).text(await this.#ofRows(rows)).digest(),
      };
    }
    // The position of the last change only limits watches, and a checkpoint of a group without keys leaves it out.
    return { name, hash: () => this.#ofItems(items, state instanceof KvMachine ? positionBytes : 0) };
  }

  /** The bytes of a machine's snapshot depend on its state alone. */
  async #ofItems(items: Items, skippedBytes: number): Promise<string> {
    const chunker = new Chunker(items);
    const room = this.#room;
    if (skippedBytes > 0) chunker.next(skippedBytes, room);
    let crc = 0;
    for (let piece; (piece = chunker.next(pieceBytes, room)) !== null;) {
      crc = this.#crc32(piece, crc);
      if (this.#shouldPause(2 * piece.byteLength)) await this.#rest();
    }
    return crc.toString(16);
  }

  /**
   * Leaves out the responses, one of which 0.1.0 stored differently, and keys that are near their expiry: a
   * transaction of another group may drop those a moment before this replica applies it.
   */
  async #ofIdempotencyRecords(keys: CapturedKeys): Promise<string> {
    const hash = new Hash();
    for await (const batch of keys(this.#files)) {
      for (const { key, fingerprint, position: { major } } of batch) {
        if (this.#position.major - major < ageMicrosMax / 2) hash.text(key).text(fingerprint).number(major);
      }
      if (this.#shouldPause(100 * batch.length)) await this.#rest();
    }
    return hash.digest();
  }

  /** An item holds an entry's key, version, type and value. Summing makes the order of the items irrelevant. */
  async #ofKeys(): Promise<string> {
    const sum = new Sum();
    for (const work of this.#files.checksums(this.#crc32, (checksum) => sum.add(checksum))) {
      if (this.#shouldPause(work)) await this.#rest();
    }
    return sum.text;
  }

  /** Also excludes their items from the view. */
  async #ofRows(rows: RowsView): Promise<string> {
    const sum = new Sum();
    for (const address of rows.addresses()) {
      sum.add(this.#files.checksum(address, this.#crc32));
      this.#files.leaveOut(address);
      if (this.#shouldPause(40 + this.#files.size(address) / 64)) await this.#rest();
    }
    return sum.text;
  }

  /** Also excludes the logs' items from the view, which leaves those of the keys. */
  async #ofLogs(logs: LogsView): Promise<string> {
    const sum = new Sum();
    for (const [key, value] of logs.floor.entries()) {
      sum.add(new Hash().text(key).number(value).integer() >>> 0);
      if (this.#shouldPause(100)) await this.#rest();
    }
    for (const name of logs.names()) {
      const log = logs.get(name)!;
      const hash = new Hash().text(name).number(log.first).number(log.next);
      sum.add(parseInt(hash.number(await this.#ofRecords(name, log) >>> 0).digest().slice(8), 16));
      if (this.#shouldPause(200 + log.tail.data.byteLength / 16)) await this.#rest();
    }
    return sum.text;
  }

  /** The checksum of all records one after another, wherever the runs begin and end. */
  async #ofRecords(name: string, { first, runs, tail }: LogView): Promise<number> {
    let crc = 0;
    for (const run of runs()) {
      const size = this.#files.size(run.address);
      const isTrimmed = run.first < first;
      if (isTrimmed) {
        const item = await this.#files.item(run.address);
        crc = this.#crc32(item.subarray(pass(item, bodyAt(item), first - run.first).at));
      } else {
        // The item's checksum begins with that of its head. Adding that again removes it.
        const head = runHead(name, run);
        crc = shifted(crc ^ this.#crc32(head), size - head.byteLength) ^
          this.#files.checksum(run.address, this.#crc32);
      }
      this.#files.leaveOut(run.address);
      if (this.#shouldPause(100 + size / 256)) await this.#rest();
    }
    const records = tail.data.subarray(pass(tail.data, 0, Math.max(first - tail.first, 0)).at);
    return shifted(crc, records.byteLength) ^ (records.byteLength === 0 ? 0 : this.#crc32(records));
  }

  #shouldPause(work: number): boolean {
    return (this.#work += work) >= workPerStep;
  }

  async #rest(): Promise<void> {
    this.#work = 0;
    await this.#pause();
    if (this.#isClosed) throw new Error("Cannot hash a state: the check was cancelled");
  }
}

/** An order-independent hash of 32-bit numbers. */
class Sum {
  #count = 0;
  #plain = 0;
  #mixed = 0;

  add(value: number): void {
    const mixed = Math.imul(value ^ value >>> 15, 0x2c1b3c6d);
    this.#count++;
    this.#plain = this.#plain + value | 0;
    this.#mixed = this.#mixed + (mixed ^ mixed >>> 13) | 0;
  }

  get text(): string {
    return new Hash().number(this.#count).number(this.#plain >>> 0).number(this.#mixed >>> 0).digest();
  }
}
