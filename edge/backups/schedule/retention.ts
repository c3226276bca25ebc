/** Deletes the expired backups of one destination, except those that may hold the last copy of lost data. */
import { CarillonError } from "../../../core/errors.ts";
import { mark } from "../../../core/mark.ts";
import { metaId } from "../../../core/topology.ts";
import type { DataLoss } from "../../../services/api.ts";
import type { Destination } from "../destinations/destination.ts";
import {
  formatName,
  keptFile,
  type Manifest,
  parseName,
  readManifest,
  removeBackup,
} from "../stored/layout.ts";
import { isAfter } from "../stored/losses.ts";
import type { Hold } from "./ledger.ts";

export interface Retention {
  readonly series: string;
  /** The time of the oldest complete backup that has not expired; 0 if none expires yet. */
  readonly oldestMs: number;
  /** The times of the backups that stay although they may be older. */
  readonly daily: readonly number[];
  readonly holds: readonly Hold[];
  /** The names of the parts that this node stores. */
  readonly own: readonly string[];
  /** The backups that this node has deleted. A versioned bucket may continue to list their folders. */
  readonly deleted: Set<string>;
}

interface Candidate {
  readonly name: string;
  readonly atMs: number;
  readonly parts: readonly Manifest[];
}

/** A destination that is down would otherwise be waited for once for each backup. */
const outagesMax = 3;
const dayMs = 86_400_000;

/**
 * The first backup of each of the last `days` days, oldest first. `complete`: newest first. Only days with a backup count, so
 * neither an outage nor a wrong clock expires them all.
 */
export function firstOfDays(complete: readonly number[], days: number): number[] {
  const firsts = new Map(complete.map((ms) => [Math.floor(ms / dayMs), ms]));
  return [...firsts.values()].slice(0, days).reverse();
}

/** Continues after a backup that cannot be read or deleted, and throws at the end. */
export async function expire(destination: Destination, retention: Retention): Promise<void> {
  const { series, daily, holds, deleted } = retention;
  const oldestMs = await hasOldest(destination, retention) ? retention.oldestMs : 0;
  const errors: Error[] = [];
  let outages = 0;
  const failed = (error: Error): null => {
    if (error instanceof CarillonError && error.retryable && ++outages === outagesMax) throw error;
    errors.push(error);
    return null;
  };
  const endMs = Math.max(oldestMs, ...holds.map(({ noticedMs }) => noticedMs));
  const candidates: Candidate[] = [];
  const listed = new Set((await destination.list("")).sort());
  for (const name of deleted) if (!listed.delete(name)) deleted.delete(name);
  for (const name of listed) {
    const parsed = parseName(name);
    if (parsed?.series !== series || parsed.atMs >= endMs) continue;
    const { atMs } = parsed;
    const parts = holds.some(({ lastMs }) => lastMs <= atMs)
      ? await partsIn(destination, name).catch(failed)
      : [];
    if (parts !== null) candidates.push({ name, atMs, parts });
  }
  const spared = holds.map((hold) => sparedBy(hold, candidates));
  for (const backup of candidates) {
    const losses = holds.filter((_, at) => spared[at]!.includes(backup)).map(({ loss }) => loss);
    MARK: mark?.(
      "backup: retention spares one from before a loss",
      losses.length > 0 && backup.atMs < oldestMs,
    );
    if (losses.length > 0) await label(destination, backup, losses).catch(failed);
    else if (backup.atMs < oldestMs && !daily.includes(backup.atMs)) {
      await removeBackup(destination, backup.name).then(() => deleted.add(backup.name), failed);
    }
  }
  if (errors.length > 1) throw new Error(`${errors[0]!.message} (and ${errors.length - 1} more)`);
  if (errors.length > 0) throw errors[0];
}

/** `backups`: oldest first. */
function sparedBy(
  { loss, lastMs, noticedMs }: Hold,
  backups: readonly Candidate[],
): (Candidate | undefined)[] {
  const precedes = ({ losses = [] }: Manifest): boolean => !isAfter(losses, loss);
  const hasGroup = (part: Manifest): boolean =>
    precedes(part) && part.groups?.some(({ id }) => id === loss.id) === true;
  // The ledger may have lost the records of complete backups, and parts of 0.2.0 do not show what they precede.
  const isDoubtful = (part: Manifest): boolean =>
    loss.id === metaId ? precedes(part) : part.losses === undefined;
  const later = backups.filter(({ atMs }) => atMs > lastMs);
  const between = later.filter(({ atMs }) => atMs < noticedMs);
  // A region that is only cut off continues to store its part after it was given up.
  const newer = loss.cause === "give-up" ? later : between;
  return [
    backups.find(({ atMs }) => atMs === lastMs),
    newer.findLast(({ parts }) => parts.some((part) => hasGroup(part) && !part.partial)),
    newer.findLast(({ parts }) => parts.some(hasGroup)),
    ...between.filter(({ parts }) => parts.some(isDoubtful)),
  ];
}

/** A destination that has missed that backup, such as this node's own disk, keeps its older ones. */
async function hasOldest(destination: Destination, { oldestMs, series, own }: Retention): Promise<boolean> {
  if (oldestMs === 0) return false;
  const oldest = formatName({ atMs: oldestMs, series });
  const manifests = await Promise.all(own.map((part) => readManifest(destination, oldest, part)));
  return manifests.some((manifest) => manifest !== null);
}

async function partsIn(destination: Destination, backup: string): Promise<Manifest[]> {
  const names = (await destination.list(backup)).filter((name) => name !== keptFile);
  const manifests = await Promise.all(names.map((part) => readManifest(destination, backup, part)));
  return manifests.filter((manifest) => manifest !== null);
}

/** For `backup ls`, which cannot ask the cluster. */
async function label(
  destination: Destination,
  { name: backup, parts }: Candidate,
  losses: readonly DataLoss[],
): Promise<void> {
  if (parts.length === 0 || (await destination.list(backup)).includes(keptFile)) return;
  await destination.write(`${backup}/${keptFile}`, [
    new TextEncoder().encode(`${JSON.stringify({ losses })}\n`),
  ]);
}
