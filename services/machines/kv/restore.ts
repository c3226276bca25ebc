/** Restores the entries of a KV machine from a checkpoint. */
import { comparePositions, type Position } from "../../../core/position.ts";
import { isAfter, positionBytes, Reader } from "../../memory/bytes.ts";
import { BlobLoader } from "../blob.ts";
import { corrupt, type ItemLoader } from "../restore.ts";
import { IndexBuilder } from "../store/key_index/builder.ts";
import { ttlBytes } from "./command.ts";
import { type Entries, longestKey } from "./entries.ts";
import type { StoredHistory } from "./history.ts";
import { KvHistoryLoader } from "./history_snapshot.ts";
import { type Loss, readLosses } from "./losses.ts";
import {
  countBytes,
  deadlinesFollow,
  type KvTotals,
  lossesFollow,
  movesFollow,
  totalsBytes,
} from "./snapshot.ts";

/** The whole state of a KV machine. */
export interface KvState {
  readonly entries: Entries;
  /** Position of the last change. */
  readonly newest: Position;
  /** The serialized move state; null if no keys have moved. */
  readonly moves: Uint8Array | null;
  /** Null if the checkpoint has none. */
  readonly history: StoredHistory | null;
  readonly losses?: readonly Loss[];
}

export class KvLoader implements ItemLoader {
  readonly history: KvHistoryLoader;
  readonly #position: Position;
  readonly #entries: Entries;
  readonly #put: (restored: KvState) => void;
  readonly #reader = new Reader();
  readonly #blob = new BlobLoader();
  readonly #builder = new IndexBuilder();
  readonly #hasMetadata: boolean;
  #totals: KvTotals | null = null;
  #moves: Uint8Array | null = null;
  #losses: readonly Loss[] = [];
  /** What is still to come after the totals. */
  #lossesFollow = false;
  #movesFollow = false;
  #deadlinesFollow = false;
  #deadlines = 0;

  /** `entries` must be empty. */
  constructor(position: Position, entries: Entries, hasMetadata: boolean, put: (restored: KvState) => void) {
    this.#position = position;
    this.#entries = entries;
    this.#hasMetadata = hasMetadata;
    this.#put = put;
    this.history = new KvHistoryLoader(entries);
  }

  measure(bytes: Uint8Array, at: number, end: number): number {
    if (this.#totals === null) return totalsBytes;
    if (this.#lossesFollow || this.#movesFollow) return this.#blob.measure(bytes, at, end);
    if (this.#hasMetadata) return countBytes;
    if (end - at < 2) return 2;
    const key = bytes[at]! | bytes[at + 1]! << 8;
    return key === 0 ? 2 : 2 + key + ttlBytes;
  }

  take(bytes: Uint8Array, at: number, end: number): boolean {
    const reader = this.#reader.reset(bytes, at, end);
    if (this.#totals === null) {
      const [newest, entries, size] = [reader.position(), reader.u53(), reader.u53()];
      if (!reader.done || comparePositions(newest, this.#position) > 0) {
        throw corrupt("its last change is invalid");
      }
      this.#totals = { newest, entries, bytes: size % lossesFollow };
      this.#lossesFollow = size % deadlinesFollow >= lossesFollow;
      this.#movesFollow = size >= movesFollow;
      this.#deadlinesFollow = size % movesFollow >= deadlinesFollow;
    } else if (this.#lossesFollow) {
      this.#losses = readLosses(bytes.subarray(at + 4, end));
      this.#lossesFollow = false;
    } else if (this.#movesFollow) {
      this.#moves = this.#blob.take(bytes, at, end);
      this.#movesFollow = this.#moves === null;
    } else if (this.#hasMetadata) {
      this.#deadlines = reader.u53();
      return false;
    } else {
      const length = reader.u16();
      if (length === 0) return false;
      reader.skip(length);
      const deadline = reader.u53();
      if (!reader.ok || length > longestKey) throw corrupt("a deadline is invalid");
      const address = this.#entries.deadlines.store(deadline, bytes, at + 2, length);
      this.#builder.addDeadline(bytes, at + 2, length, deadline, address);
      this.#deadlines++;
    }
    return this.#lossesFollow || this.#movesFollow || this.#deadlinesFollow;
  }

  takeItem(head: Reader, address: number, size: number): void {
    const { bytes, at: version } = head;
    head.skip(positionBytes);
    if (
      !head.ok || head.left === 0 || head.left > longestKey || isAfter(bytes, version, this.#totals!.newest)
    ) {
      throw corrupt("an entry is invalid");
    }
    this.#builder.add(bytes, head.at, head.left, address);
    this.#entries.adopt(size);
  }

  takeMetadata(_tag: number, head: Reader, address: number): void {
    const deadline = head.u53();
    if (!head.ok || head.left > longestKey) throw corrupt("a deadline is invalid");
    this.#builder.addDeadline(head.bytes, head.at, head.left, deadline, address);
  }

  complete(): Generator<void, void> {
    return this.#entries.index.load(this.#builder);
  }

  check(): void {
    const { entries, bytes } = this.#totals!;
    const { index } = this.#entries;
    if (index.size !== entries || this.#entries.bytes !== bytes) {
      throw corrupt(`it has ${index.size} of ${entries} entries`);
    }
    if (index.expiring !== this.#deadlines) {
      throw corrupt(`it has ${index.expiring} of ${this.#deadlines} deadlines`);
    }
  }

  finish(): void {
    this.#put({
      entries: this.#entries,
      newest: this.#totals!.newest,
      moves: this.#moves,
      history: this.history.stored,
      losses: this.#losses,
    });
  }
}
