/** The last JWKS of each issuer, in the data directory, for a node that restarts while it cannot reach the provider. */
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import type { Issuer } from "../../security/credentials/issuer.ts";
import type { PublicKey } from "../../security/credentials/public_key.ts";
import type { Crc32 } from "../../storage/journal/frame.ts";
import { failureLog } from "../../util/failure_log.ts";

const file = "jwks";
const format = 1;

interface SavedSet extends Pick<Issuer, "iss" | "jwks"> {
  readonly keys: readonly PublicKey[];
}

export class SavedKeys {
  readonly #disk: Disk | null;
  readonly #crc32: Crc32;
  readonly #onFailure: (error: unknown) => void;
  #sets: readonly SavedSet[] = [];
  /** The sets in the file, as JSON; null if unknown. */
  #written: string | null = "[]";
  #writing: Promise<void> = Promise.resolve();

  constructor(disk: Disk | null, crc32: Crc32, log: (message: string) => void) {
    this.#disk = disk;
    this.#crc32 = crc32;
    this.#onFailure = failureLog(log, `Cannot keep the issuers' keys in the file "${file}"`);
  }

  /** The file is only a cache, so one that cannot be read is reported and ignored. */
  async load(): Promise<void> {
    const disk = this.#disk;
    try {
      if (disk === null || !(await disk.list()).includes(file)) return;
      this.#written = null;
      const facts = readCheckedText(await disk.read(file, 0, await disk.size(file)), this.#crc32);
      if (facts?.format !== format) throw new Error("it is damaged or has a newer format, and is ignored");
      this.#sets = facts.sets as readonly SavedSet[];
      this.#written = JSON.stringify(this.#sets);
    } catch (error) {
      this.#onFailure(error);
    }
  }

  of(issuer: Issuer): readonly PublicKey[] {
    return this.#sets.find((set) => isOf(issuer, set))?.keys ?? [];
  }

  set(issuer: Issuer, keys: readonly PublicKey[]): void {
    const at = this.#sets.findIndex((set) => isOf(issuer, set));
    const set = { iss: issuer.iss, jwks: issuer.jwks!, keys };
    this.#save(at === -1 ? [...this.#sets, set] : this.#sets.with(at, set));
  }

  /** An issuer that is removed after a leak must not get the leaked key back when it is created again. */
  keepOnly(issuers: readonly Issuer[]): void {
    this.#save(this.#sets.filter((set) => issuers.some((issuer) => isOf(issuer, set))));
  }

  /** Resolves once the changes so far have been written, or have failed. */
  flush(): Promise<void> {
    return this.#writing;
  }

  #save(sets: readonly SavedSet[]): void {
    this.#sets = sets;
    this.#writing = this.#writing.then(() => this.#write());
  }

  async #write(): Promise<void> {
    const json = JSON.stringify(this.#sets);
    if (this.#disk === null || json === this.#written) return;
    try {
      await this.#disk.replace(file, checkedText({ format, sets: this.#sets }, this.#crc32));
      this.#written = json;
    } catch (error) {
      this.#written = null;
      this.#onFailure(error);
      // The old file may list a withdrawn key. Removal also works on a full disk, and the next fetch writes again.
      await this.#disk.remove(file).catch(() => {});
    }
  }
}

function isOf({ iss, jwks }: Issuer, set: SavedSet): boolean {
  return set.iss === iss && set.jwks === jwks;
}
