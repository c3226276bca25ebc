/** The quota rules in the data directory. After a restart, a replica may need a quorum to apply its latest entries again. */
import type { QuotaRule } from "../../services/api/quota.ts";
import type { Crc32 } from "../../services/integrity/crc.ts";
import { checkedText, readCheckedText } from "../formats/checked_text.ts";
import type { Disk } from "../runtime.ts";
import { failureLog } from "../util/failure_log.ts";

const file = "quotas";
const format = 1;

export interface SavedRules {
  /** Of their entry; null if there is none. */
  readonly version: string | null;
  readonly rules: readonly QuotaRule[];
}

export class SavedQuotas {
  readonly #disk: Disk | null;
  readonly #crc32: Crc32;
  readonly #onFailure: (error: unknown) => void;
  #latest: SavedRules | undefined;
  #writing: Promise<void> = Promise.resolve();

  constructor(disk: Disk | null, crc32: Crc32, log: (message: string) => void) {
    this.#disk = disk;
    this.#crc32 = crc32;
    this.#onFailure = failureLog(log, `Cannot keep the quotas in the file "${file}"`);
  }

  /** The file is only a cache, so one that cannot be read is reported and ignored. */
  async load(): Promise<SavedRules | undefined> {
    const disk = this.#disk;
    try {
      if (disk === null || !(await disk.list()).includes(file)) return;
      const facts = readCheckedText(await disk.read(file, 0, await disk.size(file)), this.#crc32);
      if (facts?.format !== format) throw new Error("it is damaged or has a newer format, and is ignored");
      return facts as unknown as SavedRules;
    } catch (error) {
      this.#onFailure(error);
    }
  }

  /** After a failure, as on a full disk, the older file stays. The replica overrides it once it is further. */
  save(saved: SavedRules): void {
    this.#latest = saved;
    this.#writing = this.#writing.then(async () => {
      if (this.#latest === saved) {
        await this.#disk?.replace(file, checkedText({ format, ...saved }, this.#crc32));
      }
    }).catch(this.#onFailure);
  }

  /** Resolves once the rules so far have been written, or have failed. */
  flush(): Promise<void> {
    return this.#writing;
  }
}
