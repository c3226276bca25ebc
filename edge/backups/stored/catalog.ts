/** Finds the backups in some destinations. */
import { CarillonError } from "../../../core/errors.ts";
import type { Destination } from "../destinations/destination.ts";
import {
  type BackupName,
  keptFile,
  type Manifest,
  manifestFile,
  manualSeries,
  parseName,
  readManifest,
} from "./layout.ts";

export interface StoredPart extends Manifest {
  readonly destination: Destination;
  /** Why its data file is not the one that the manifest describes. */
  readonly damage?: string;
}

export interface StoredBackup extends BackupName {
  readonly name: string;
  readonly parts: readonly StoredPart[];
  /** The names of the parts that none of the destinations has, or only with a damaged or unreadable manifest. */
  readonly missing: readonly string[];
  /** Why a destination did not deliver one of those manifests. */
  readonly failure?: CarillonError;
  readonly isComplete: boolean;
  /** Retention spares it, because a loss followed. */
  readonly isKept: boolean;
}

interface Found {
  readonly name: string;
  /** Null stands for a damaged or unreadable manifest. */
  readonly parts: Map<string, StoredPart | null>;
  failure?: CarillonError;
  isKept?: boolean;
}

const readsAtOnce = 16;

/** Oldest first. `only`: the name of a backup. */
export async function listBackups(
  destinations: readonly Destination[],
  only?: string,
): Promise<StoredBackup[]> {
  const found = new Map<string, Found>();
  for (const destination of destinations) {
    const names = (await destination.list("")).filter((name) => parseName(name) && name === (only ?? name));
    const work = async (): Promise<void> => {
      for (let name = names.pop(); name !== undefined; name = names.pop()) {
        // Two clusters may have saved one by hand in the same second.
        const key = parseName(name)!.series === manualSeries ? `${name} ${destination.name}` : name;
        if (!found.has(key)) found.set(key, { name, parts: new Map() });
        await addParts(found.get(key)!, destination);
      }
    };
    await Promise.all(Array.from({ length: readsAtOnce }, work));
  }
  return [...found.keys()].sort().map((key) => found.get(key)!)
    .filter(({ parts, failure }) => parts.size > 0 || failure).map(backupOf);
}

/** As `backup ls` shows it. */
export function stateOf({ isComplete, failure, missing, parts }: StoredBackup): string {
  if (isComplete) return "complete";
  if (failure !== undefined) return "unreadable";
  if (missing.length > 0) return `lacks ${missing.join(",")}`;
  return parts.some(({ damage }) => damage) ? "damaged" : "partial";
}

async function addParts(backup: Found, destination: Destination): Promise<void> {
  const { name, parts } = backup;
  const unreadable = (error: unknown): null => {
    if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
    backup.failure = error;
    return null;
  };
  const rank = (copy: StoredPart | null | undefined): number =>
    copy === undefined ? 0 : copy === null ? 1 : copy.damage ? 2 : copy.partial ? 3 : 4;
  const entries = await destination.list(name).catch(unreadable) ?? [];
  backup.isKept ||= entries.includes(keptFile);
  for (const part of entries.filter((entry) => entry !== keptFile)) {
    const copy = await readPart(destination, name, part).catch(unreadable);
    // Of several copies, the first whole one is used.
    if (rank(copy) > rank(parts.get(part))) parts.set(part, copy!);
  }
}

/** Undefined if it has no manifest yet, and null if that is damaged. */
async function readPart(
  destination: Destination,
  backup: string,
  part: string,
): Promise<StoredPart | null | undefined> {
  const folder = `${backup}/${part}`;
  const manifest = await readManifest(destination, backup, part);
  if (manifest === null) return (await destination.list(folder)).includes(manifestFile) ? null : undefined;
  const file = `${folder}/${manifest.file}`;
  const bytes = await destination.size(file);
  if (bytes === manifest.bytes || Number.isNaN(bytes)) return { ...manifest, destination };
  const why = bytes === null ? "is absent" : `has ${bytes} bytes instead of ${manifest.bytes}`;
  return { ...manifest, destination, damage: `"${destination.name}/${file}" ${why}` };
}

function backupOf({ name, parts: byName, failure, isKept = false }: Found): StoredBackup {
  // A region that is only cut off continues to store a group that was given up, beside the part with its successor.
  const groups = [...byName.values()].flatMap((part) => part?.groups ?? []);
  for (const [key, part] of byName) {
    if (part?.groups?.some((own) => groups.some(({ name, id }) => name === own.name && id > own.id))) {
      byName.delete(key);
    }
  }
  const parts = [...byName.keys()].sort().flatMap((part) => byName.get(part) ?? []);
  const expected = new Set([...byName.keys(), ...parts.flatMap(({ parts }) => parts)]);
  const missing = [...expected].filter((part) => !byName.get(part));
  const hasAll = parts.length > 0 && missing.length === 0;
  const isComplete = hasAll && !parts.some(({ partial, damage }) => partial || damage);
  return {
    name,
    ...parseName(name)!,
    parts,
    missing,
    ...!hasAll && failure && { failure },
    isComplete,
    isKept,
  };
}
