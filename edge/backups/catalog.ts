/** Finds the backups in some destinations, and chooses the one to restore. */
import { CarillonError } from "../../core/errors.ts";
import type { Destination } from "./destination.ts";
import {
  type BackupName,
  type Manifest,
  manifestFile,
  manualSeries,
  parseName,
  readManifest,
} from "./stored.ts";

export interface StoredPart extends Manifest {
  readonly destination: Destination;
}

export interface StoredBackup extends BackupName {
  readonly name: string;
  readonly parts: readonly StoredPart[];
  /** The names of the parts that none of the destinations has, or only with a damaged manifest. */
  readonly missing: readonly string[];
  readonly isComplete: boolean;
}

const readsAtOnce = 16;

/** Oldest first. `only`: the name of a backup. */
export async function listBackups(
  destinations: readonly Destination[],
  only?: string,
): Promise<StoredBackup[]> {
  /** By backup and part. Null stands for a damaged manifest. */
  const found = new Map<string, Map<string, StoredPart | null>>();
  for (const destination of destinations) {
    const names = (await destination.list("")).filter((name) => parseName(name) && name === (only ?? name));
    const work = async (): Promise<void> => {
      for (let name = names.pop(); name !== undefined; name = names.pop()) {
        for (const part of await destination.list(name)) {
          const manifest = await readManifest(destination, name, part);
          if (manifest === null && !(await destination.list(`${name}/${part}`)).includes(manifestFile)) {
            continue;
          }
          const parts = found.get(name) ?? new Map();
          // Of several copies, the first whole one is used.
          const known = parts.get(part);
          if (known && (!known.partial || manifest?.partial !== false)) continue;
          found.set(name, parts.set(part, manifest && { ...manifest, destination }));
        }
      }
    };
    await Promise.all(Array.from({ length: readsAtOnce }, work));
  }
  return [...found.keys()].sort().map((name) => {
    const byName = found.get(name)!;
    const parts = [...byName.keys()].sort().flatMap((part) => byName.get(part) ?? []);
    const expected = new Set([...byName.keys(), ...parts.flatMap(({ parts }) => parts)]);
    const missing = [...expected].filter((part) => !byName.get(part));
    const isComplete = missing.length === 0 && !parts.some(({ partial }) => partial);
    return { name, ...parseName(name)!, parts, missing, isComplete };
  });
}

/**
 * The newest complete backup. A cluster that is started after a disaster makes backups too, which are newer and worthless:
 * empty, or with a few new writes, or with half of a restore. So series without data are ignored, and the choice among
 * several with data is left to the user. `backups`: oldest first, and at least one.
 */
export function latestOf(backups: readonly StoredBackup[], where: string): StoredBackup {
  const hasData = ({ parts }: StoredBackup): boolean => parts.some(({ keys, logs }) => keys + logs > 0);
  const withData = new Set(backups.filter(hasData).map(({ series }) => series));
  const candidates = withData.size === 0
    ? backups
    : backups.filter((backup) =>
      backup.series === manualSeries ? hasData(backup) : withData.has(backup.series)
    );
  const complete = candidates.filter(({ isComplete }) => isComplete);
  const scheduled = [...withData].filter((series) => series !== manualSeries);
  if (scheduled.length > 1) {
    const choices = scheduled.map((series) => {
      const isOf = (backup: StoredBackup): boolean => backup.series === series;
      const { name, parts } = complete.findLast(isOf) ?? candidates.findLast(isOf)!;
      return `${name} (keys: ${parts.reduce((sum, { keys }) => sum + keys, 0)})`;
    });
    throw new CarillonError(
      "config",
      `Cannot choose a backup in ${where}: it has backups of ${scheduled.length} clusters, such as one that was lost ` +
        `and its successor. Their latest are ${choices.join(" and ")}; name one with --backup`,
    );
  }
  if (complete.length > 0) return complete.at(-1)!;
  const { name, missing } = candidates.at(-1)!;
  throw new CarillonError(
    "not-found",
    `Cannot find a complete backup in ${where}: the latest, ${name}, lacks ${
      missing.join(", ") || "some data"
    }; name the locations ` +
      `of all regions, or accept the loss with --backup ${name} --partial`,
  );
}
