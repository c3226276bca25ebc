/**
 * Notices a missing mount. With its first backup, a node leaves a marker file in the backup directory, and records that
 * file's path in its data directory. From then on, it uses a directory of that name only if the marker is there.
 */
import { CarillonError } from "../../../core/errors.ts";
import { joinPath, readTextIfThere, replacePrivateText } from "../../runtime/system.ts";
import { shellWord } from "../../util/escape.ts";
import type { Destination } from "../destinations/destination.ts";
import { Directory } from "../destinations/directory.ts";

const prefix = ".carillon-";

export class DirectoryMarker {
  readonly #data: string | undefined;
  readonly #record: string | undefined;
  #path: string | null = null;

  /** `data`: the node's data directory. */
  constructor(data: string | undefined) {
    this.#data = data;
    this.#record = data && joinPath(data, "backup-marker");
  }

  /** Throws `config` if the directory has lost its marker, or does not last. */
  async check(destination: Destination): Promise<void> {
    if (!(destination instanceof Directory)) return;
    await destination.checkLasts(this.#data);
    const path = this.#path ??= this.#record ? await readTextIfThere(this.#record) : null;
    if (path === null) return;
    const file = path.slice(path.lastIndexOf(prefix));
    // Another path means that the operator has changed backup.to.
    if (joinPath(destination.name, file) !== path || await destination.size(file) !== null) return;
    throw new CarillonError(
      "config",
      `Cannot use "${destination.name}": it is not the directory that held this node's earlier backups, so nothing was ` +
        `written. Mount that again. To use a new one instead, create it, and run: touch ${shellWord(path)}`,
    );
  }

  /** Call it when the destination has a backup. The nodes that share a directory share the marker. */
  async set(destination: Destination, series: string): Promise<void> {
    const path = joinPath(destination.name, prefix + series);
    if (!(destination instanceof Directory) || path === this.#path) return;
    try {
      if (await destination.size(prefix + series) === null) await destination.write(prefix + series, []);
      if (this.#record) await replacePrivateText(this.#record, path);
      this.#path = path;
    } catch {
      // A full disk must not fail a backup that is stored. The next one tries again.
    }
  }
}
