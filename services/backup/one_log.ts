/** The backup of a single log. Its reader may have no other rights, so it tells nothing about other data. */
import { CarillonError } from "../../core/errors.ts";
import type { Backup } from "./backup.ts";

/** Closes the backup, and throws `not-found`, if it lacks the log. */
export async function onlyLog(backup: Backup, name: string): Promise<Backup> {
  try {
    for await (const { copy: _, ...log } of backup.logs) {
      if (log.name !== name) continue;
      return {
        position: backup.position,
        groups: [log.group],
        keys: 0,
        bytes: 0,
        logCount: 1,
        logs: {
          async *[Symbol.asyncIterator]() {
            yield log;
          },
        },
        async *entries() {},
        close: () => backup.close(),
      };
    }
    throw new CarillonError(
      "not-found",
      `Cannot back up log "${name}": it does not exist, or has moved to another group; check its name, and try again`,
      { facts: { log: name } },
    );
  } catch (error) {
    backup.close();
    throw error;
  }
}
