/**
 * Records the stored parts in the configuration group. A node may have no access to the destinations of other regions, so
 * this is how it learns that a backup is complete. A restore needs none of it.
 *
 *     backup/parts/TIME/DIVISION/PART        the number of parts
 *     backup/parts/TIME/verified/PART/FILE   the losses that preceded the part
 *     backup/holds/CAUSE/GROUP/EPOCH         a `Hold`
 *     backup/restores/RESTORE                the time of the backup that follows it
 */
import type { DataLoss, Kv } from "../../../services/api.ts";
import { documentKey } from "../../cluster/document/document.ts";
import { outlineOf } from "../../cluster/document/range_layers.ts";
import type { Platform } from "../../util/timer.ts";
import type { BackupName, Manifest } from "../stored/layout.ts";
import { isAfter, lossesIn } from "../stored/losses.ts";

/** Exempts the last backup from before a loss from retention. It is decided once, so all regions keep the same one. */
export interface Hold {
  readonly loss: DataLoss;
  /** The time of the last complete backup that certainly precedes the loss; 0 if none is known. */
  readonly lastMs: number;
  /** The loss had happened by this time. */
  readonly noticedMs: number;
}

interface Recorded {
  readonly atMs: number;
  /** The number of its parts, once it is complete. */
  parts?: number;
  /** The parts that list their losses. Those of 0.2.0 do not. */
  readonly listing: Set<string>;
  readonly losses: DataLoss[];
}

const seriesKey = "backup/series";
const partsPrefix = "backup/parts/";
const holdsPrefix = "backup/holds/";
const restoresPrefix = "backup/restores/";
const verified = "verified";

export class Ledger {
  readonly #kv: Kv;
  readonly #platform: Platform;
  readonly #signal: AbortSignal;

  constructor(kv: Kv, platform: Platform, signal: AbortSignal) {
    this.#kv = kv;
    this.#platform = platform;
    this.#signal = signal;
  }

  /**
   * A random name that lasts as long as the cluster's data. A cluster that is started from the same files after a disaster
   * gets another, and so leaves the earlier backups alone. Only the first call in a cluster needs a quorum. If a recovery
   * has lost the name, `earlier` restores it.
   */
  async series(earlier: string | null): Promise<string> {
    const signal = this.#signal;
    const known = await this.#kv.get(seriesKey, { consistency: "local", signal });
    if (known !== null) return known.text();
    const series = earlier ?? this.#platform.entropy().toString(16).padStart(8, "0");
    const result = await this.#kv.insert(seriesKey, series, { signal });
    return result.ok ? series : result.current!.text();
  }

  /** The time of the backup after a restore. The first node to propose one decides for all. */
  async dueAfter(restore: string, proposedMs: number): Promise<number> {
    const [key, signal] = [restoresPrefix + restore, this.#signal];
    const known = await this.#kv.get(key, { consistency: "local", signal });
    if (known !== null) return Number(known.text());
    const result = await this.#kv.insert(key, String(proposedMs), { signal });
    return result.ok ? proposedMs : Number(result.current!.text());
  }

  /** `division` is equal for the parts of nodes that have divided the cluster in the same way. */
  async record({ atMs, series }: BackupName, division: string, manifest: Manifest): Promise<void> {
    const { part, parts, file, losses = null } = manifest;
    const signal = this.#signal;
    await this.#kv.put(`${keyOf(atMs)}/${verified}/${part}/${file}`, JSON.stringify(losses), { signal });
    // The other parts would be in a folder of another name.
    if (await this.series(series) !== series) throw new Error("a recovery has changed the series");
    await this.#kv.put(`${keyOf(atMs)}/${division}/${part}`, String(parts.length), { signal });
  }

  async isVerified(atMs: number, part: string, file: string): Promise<boolean> {
    const key = `${keyOf(atMs)}/${verified}/${part}/${file}`;
    return await this.#kv.get(key, { consistency: "local", signal: this.#signal }) !== null;
  }

  /** The times of the complete backups, newest first. A stale replica only knows fewer. */
  async complete(): Promise<number[]> {
    return (await this.#recorded("local")).flatMap(({ atMs, parts }) => parts === undefined ? [] : atMs)
      .reverse();
  }

  /**
   * Gives every loss a hold, and returns all holds. Call it after `complete`, and before anything is deleted. The losses
   * are read with a quorum, because this node's own configuration may lag.
   */
  async hold(nowMs: () => number): Promise<Hold[]> {
    const signal = this.#signal;
    const backups = await this.#recorded("linearizable");
    const stored = await this.#kv.get(documentKey, { signal });
    const document = stored && outlineOf(stored.json());
    const holds = new Map<string, Hold>();
    for await (const entry of this.#kv.list({ prefix: holdsPrefix, signal })) {
      holds.set(entry.key, entry.json() as Hold);
    }
    for (const loss of [...document ? lossesIn(document) : [], ...backups.flatMap(({ losses }) => losses)]) {
      const key = `${holdsPrefix}${loss.cause}/${loss.id}/${loss.epoch ?? 0}`;
      if (holds.has(key)) continue;
      const hold: Hold = { loss, lastMs: lastBefore(loss, backups), noticedMs: Math.ceil(nowMs()) };
      const result = await this.#kv.insert(key, JSON.stringify(hold), { signal });
      holds.set(key, result.ok ? hold : result.current!.json() as Hold);
    }
    return [...holds.values()];
  }

  /** `spared`: oldest first. */
  async forgetBefore(atMs: number, spared: readonly number[]): Promise<void> {
    const recorded = await this.#recorded("local");
    let startMs = 0;
    for (const endMs of [...spared.filter((ms) => ms < atMs), atMs]) {
      if (recorded.some((one) => one.atMs >= startMs && one.atMs < endMs)) {
        await this.#kv.deleteRange({ start: keyOf(startMs), end: keyOf(endMs) }, { signal: this.#signal });
      }
      startMs = endMs + 1;
    }
  }

  /** Oldest first. */
  async #recorded(consistency: "local" | "linearizable"): Promise<Recorded[]> {
    const counts = new Map<string, number>();
    const backups: Recorded[] = [];
    for await (const entry of this.#kv.list({ prefix: partsPrefix, consistency, signal: this.#signal })) {
      const [at, division, part] = entry.key.slice(partsPrefix.length).split("/");
      if (backups.at(-1)?.atMs !== Number(at)) {
        backups.push({ atMs: Number(at), listing: new Set(), losses: [] });
      }
      const backup = backups.at(-1)!;
      if (division === verified) {
        const losses = entry.json() as DataLoss[] | null;
        if (losses !== null) backup.listing.add(part!);
        backup.losses.push(...losses ?? []);
        continue;
      }
      const count = (counts.get(`${at}/${division}`) ?? 0) + 1;
      counts.set(`${at}/${division}`, count);
      if (count === Number(entry.text())) backup.parts = count;
    }
    return backups;
  }
}

function lastBefore(loss: DataLoss, backups: readonly Recorded[]): number {
  const endMs = backups.find(({ losses }) => isAfter(losses, loss))?.atMs ?? Infinity;
  return backups.findLast(({ atMs, parts, listing }) =>
    parts !== undefined && atMs < endMs && (listing.size >= parts || atMs < (loss.atMs ?? 0))
  )?.atMs ?? 0;
}

function keyOf(atMs: number): string {
  return partsPrefix + String(atMs).padStart(15, "0");
}
