/** Backups of this node's replicas as files, a limited number at a time. */
import { CarillonError } from "../../../core/errors.ts";
import type { Services } from "../../../services/services.ts";
import { writeBackup } from "../../storage/backup/content.ts";
import type { Service } from "./service.ts";

/** Each backup keeps old data files on disk, and up to 16 MiB of each group in memory. */
const backupsMax = 4;

export function backupFiles(take: Services["backup"], nowMs: () => number): Service["backup"] {
  const running = new Set<symbol>();
  return async (options) => {
    if (running.size >= backupsMax) {
      throw new CarillonError(
        "overloaded",
        `Cannot make another backup: this node is sending ${backupsMax} already`,
        { retryable: true },
      );
    }
    const slot = Symbol();
    running.add(slot);
    try {
      const backup = await take(options);
      const close = (): void => {
        running.delete(slot);
        backup.close();
      };
      const at = new Date(nowMs()).toISOString();
      const isPartial = backup.missing !== undefined;
      return { position: backup.position, isPartial, chunks: () => writeBackup(backup, at, close), close };
    } catch (error) {
      running.delete(slot);
      throw error;
    }
  };
}
