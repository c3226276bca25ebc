/** Finds the dead items that moved or purged data has left in the data files of one replica. See erasure.ts. */
import { kvService, logService } from "../../../services/machines/command.ts";
import type { KeyRange } from "../../../services/machines/keys.ts";
import { keyOfItem } from "../../../services/machines/kv/entries.ts";
import type { LogMoves } from "../../../services/machines/log/moves.ts";
import { runOfItem } from "../../../services/machines/log/records.ts";
import { RangeSet } from "../../../services/machines/sorted_ranges.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { DataStore } from "../data/store.ts";

/** Bounds the memory of an erasure. Its check then looks for the first ones only. */
const sumsMax = 1 << 18;

export class Leftovers {
  readonly #data: DataStore;
  readonly #keys: RangeSet;
  readonly #logs: LogMoves | null;
  readonly #isEmpty: boolean;
  /** The checksums of the items that were found. */
  readonly #sums = new Set<number>();
  readonly #clean = new WeakSet<DataFile>();

  /** `logs`: the records of all logs that have moved away count too. */
  constructor(data: DataStore, keys: readonly KeyRange[], logs: LogMoves | null) {
    this.#data = data;
    this.#keys = new RangeSet(keys);
    this.#logs = logs;
    this.#isEmpty = keys.length === 0 && logs === null;
  }

  /** The file must be on disk. */
  async areIn(file: DataFile): Promise<boolean> {
    // Compaction repairs or reports a file that cannot be read.
    const sums = await this.#sumsIn(file);
    for (const sum of sums ?? []) if (this.#sums.size < sumsMax) this.#sums.add(sum);
    if (sums?.length === 0) this.#clean.add(file);
    return sums?.length !== 0;
  }

  /** Whether the file has an item that `areIn` has found. A range that is in use keeps getting other dead items. */
  async remainIn(file: DataFile): Promise<boolean> {
    if (this.#sums.size === 0 || this.#clean.has(file)) return false;
    return (await this.#sumsIn(file))?.some((sum) => this.#sums.has(sum)) ?? !file.isDropped;
  }

  /** Null if the file cannot be read. */
  async #sumsIn(file: DataFile): Promise<number[] | null> {
    if (this.#isEmpty || file.liveBytes === file.bytes) return [];
    const table = await this.#data.table(file.stored!.id).catch(() => null);
    if (table === null) return null;
    const reader = new Reader();
    const sums: number[] = [];
    for (let item = 0; item < file.count; item++) {
      if (file.isLive(item) || table.ends[item] === (table.ends[item - 1] ?? 0)) continue;
      const service = table.head(item, reader).u8();
      const isLeft = service === kvService
        ? this.#keys.has(keyOfItem(reader))
        : service === logService && this.#logs?.holding(runOfItem(reader).log)?.data === "none";
      if (isLeft) sums.push(table.sums[item]!);
    }
    return sums;
  }
}
