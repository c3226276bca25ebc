/** Finds what moved or purged data has left in the data files of one replica: dead items, and trimmed records in live runs. See erasure.ts. */
import { kvService, logService, queueService } from "../../../services/machines/command.ts";
import type { KeyRange } from "../../../services/machines/keys.ts";
import { keyOfItem } from "../../../services/machines/kv/entries.ts";
import { plainName } from "../../../services/machines/log/command.ts";
import type { LogMachine } from "../../../services/machines/log/machine.ts";
import { namedIn } from "../../../services/machines/log/named_in.ts";
import { bodyAt, runOfItem } from "../../../services/machines/log/records.ts";
import { blanked } from "../../../services/machines/log/tail_run.ts";
import { RangeSet } from "../../../services/machines/sorted_ranges.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { DataStore } from "../data/store.ts";

/** Bounds the memory of an erasure. Its check then looks for the first ones only. */
const sumsMax = 1 << 18;
const logsPerStep = 32;

export class Leftovers {
  readonly isEmpty: boolean;
  readonly #data: DataStore;
  readonly #keys: RangeSet;
  readonly #logs: LogMachine | null;
  readonly #hasGoneLogs: boolean;
  /** The first offset of each log whose oldest run has trimmed records. */
  readonly #trimmed = new Map<string, number>();
  /** The checksums of the items that were found. */
  readonly #sums = new Set<number>();
  readonly #clean = new WeakSet<DataFile>();
  #isRepeated = false;

  /** `keys` also name logs. `hasGoneLogs`: the records of all logs that have moved away or are deleted count too. */
  constructor(data: DataStore, keys: readonly KeyRange[], logs: LogMachine | null, hasGoneLogs: boolean) {
    this.#data = data;
    this.#keys = new RangeSet(keys);
    this.#logs = logs;
    this.#hasGoneLogs = hasGoneLogs;
    this.isEmpty = keys.length === 0 && !hasGoneLogs;
  }

  /** Blanks the trimmed records that are not in a full data file, and notes the others. Yields between short steps. */
  *blankTrimmed(): Generator<void, void> {
    const logs = this.#logs;
    if (logs === null || this.#keys.ranges.length === 0) return;
    const view = logs.view("");
    let steps = 0;
    for (const range of this.#keys.ranges) {
      if (++steps % logsPerStep === 0) yield;
      for (const name of namedIn((from) => view.names(from), range)) {
        if (++steps % logsPerStep === 0) yield;
        logs.blankTrimmed(name);
        const [{ first }, [run]] = [logs.extent(name), logs.runs(name)];
        // A repeated erasure must not chase the trims since the first.
        if (run !== undefined && run.first < first && !this.#isRepeated) this.#trimmed.set(name, first);
      }
    }
    this.#isRepeated = true;
  }

  /** See `Job.redact`. Returns the item itself if it has nothing to blank. */
  readonly redact = (item: Uint8Array): Uint8Array => {
    if (item[2] !== logService) return item;
    const run = runOfItem(new Reader().reset(item, 3, bodyAt(item)));
    return blanked(item, bodyAt(item), this.#trimmedIn(run)) ?? item;
  };

  /** The log may have begun again at a lower offset, as the copy of a move does. */
  #trimmedIn({ log, first, count }: ReturnType<typeof runOfItem>): number {
    const end = this.#trimmed.get(log);
    return end === undefined ? 0 : Math.min(Math.min(end, this.#logs!.extent(log).first) - first, count);
  }

  /** The file must be on disk. */
  async areIn(file: DataFile): Promise<boolean> {
    // Compaction repairs or reports a file that cannot be read.
    const sums = await this.#sumsIn(file);
    for (const sum of sums ?? []) if (this.#sums.size < sumsMax) this.#sums.add(sum);
    if (sums?.length === 0) this.#clean.add(file);
    return sums?.length !== 0;
  }

  /**
   * Whether the file has an item that `areIn` has found. A range that is in use keeps getting other dead items. Another compaction
   * may have copied a live run before `areIn` saw it, so those count in any case.
   */
  async remainIn(file: DataFile): Promise<boolean> {
    if (this.#sums.size + this.#trimmed.size === 0 || this.#clean.has(file)) return false;
    return (await this.#sumsIn(file))?.some((sum) => this.#sums.has(sum)) ?? !file.isDropped;
  }

  /** Null if the file cannot be read. */
  async #sumsIn(file: DataFile): Promise<number[] | null> {
    if (this.isEmpty || file.liveBytes === file.bytes && this.#trimmed.size === 0) return [];
    const table = await this.#data.table(file.stored!.id).catch(() => null);
    if (table === null) return null;
    const reader = new Reader();
    const sums: number[] = [];
    for (let item = 0; item < file.count; item++) {
      const isLive = file.isLive(item);
      if (isLive && this.#trimmed.size === 0 || table.ends[item] === (table.ends[item - 1] ?? 0)) continue;
      const service = table.head(item, reader).u8();
      if (!isLive) {
        if (this.#isErased(service, reader)) sums.push(table.sums[item]!);
      } else if (service === logService && this.#trimmedIn(runOfItem(reader)) > 0) {
        const [bytes] = await this.#data.items(file, item, item + 1).catch(() => []);
        if (bytes !== undefined && this.redact(bytes) === bytes) continue;
        sums.push(table.sums[item]!);
        this.#sums.add(table.sums[item]!);
      }
    }
    return sums;
  }

  #isErased(service: number, head: Reader): boolean {
    if (service === kvService) return this.#keys.has(keyOfItem(head));
    if (service !== logService && service !== queueService) return false;
    const log = service === logService ? runOfItem(head).log : head.binary(head.u8());
    return this.#keys.has(plainName(log)) || this.#hasGoneLogs && Boolean(this.#logs?.refusal(log));
  }
}
