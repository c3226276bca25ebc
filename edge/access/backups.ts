/** Backups of this node's replicas as files, a limited number at a time. */
import { CarillonError } from "../../core/errors.ts";
import type { Backup, BackupOptions } from "../../services/backup/backup.ts";
import { onlyLog } from "../../services/backup/one_log.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import type { Services } from "../../services/services.ts";
import { readTimeoutMs } from "../admin/api.ts";
import { inChunks } from "../backups/file/blocks.ts";
import { type BackupFile, writeBackup } from "../backups/file/content.ts";
import { savedLayout, type Settings } from "../backups/file/layout.ts";
import type { ClusterControl } from "../cluster/control.ts";
import { backupAheadMsMax } from "../formats/backup_frame.ts";
import type { CredentialStore } from "../security/credentials/store.ts";
import type { QuotaStore } from "../security/quota_store.ts";
import type { Service } from "./service.ts";

/** Each backup keeps old data files on disk, and up to 16 MiB of each group in memory. */
const backupsMax = 4;
/** Of single logs. They count apart, so that tenants cannot prevent a backup of the cluster. */
const logBackupsMax = 2;

/** What a backup holds besides data. It is read from this node's replica, so that it needs no quorum. */
export interface SettingSources {
  readonly cluster?: Pick<ClusterControl, "config"> | undefined;
  readonly credentials: Pick<CredentialStore, "list">;
  readonly quotaStore?: Pick<QuotaStore, "list"> | undefined;
}

/** `shiftMs`: how far timestamps are ahead of `nowMs`. */
export function backupFiles(
  take: Services["backup"],
  nowMs: () => number,
  sources: SettingSources,
  shiftMs: () => number = () => 0,
): Service["backup"] {
  const [ofCluster, ofLogs] = [new Set<symbol>(), new Set<symbol>()];
  return async (options = {}) => {
    const [running, max] = options.log === undefined ? [ofCluster, backupsMax] : [ofLogs, logBackupsMax];
    if (running.size >= max) {
      throw new CarillonError(
        "overloaded",
        `Cannot make another backup: this node is sending ${max} already`,
        { retryable: true },
      );
    }
    const slot = Symbol();
    running.add(slot);
    try {
      const file = await backupFile(take, nowMs, sources, options, shiftMs());
      const close = (): void => {
        running.delete(slot);
        file.close();
      };
      return { ...file, chunks: () => file.chunks(close), close };
    } catch (error) {
      running.delete(slot);
      throw error;
    }
  };
}

/** A file that can be read repeatedly until it is closed. `end` is called after each reading. */
export async function backupFile(
  take: Services["backup"],
  nowMs: () => number,
  sources: SettingSources,
  options: BackupOptions,
  shiftMs: number = 0,
): Promise<Omit<BackupFile, "chunks"> & { chunks(end?: () => void): AsyncIterable<Uint8Array> }> {
  const { log } = options;
  if (log !== undefined && (options.partial || options.at !== undefined)) {
    throw new CarillonError("bad-request", 'Cannot back up a single log with "partial" or "at": omit them');
  }
  const taken = await take(withWait(options, nowMs() + shiftMs, shiftMs));
  const backup = log === undefined ? taken : await onlyLog(taken, log);
  const at = new Date(options.at ?? nowMs()).toISOString();
  const settings = log !== undefined ? {} : await settingsOf(sources, options.signal);
  return {
    position: backup.position,
    isPartial: lacksRequested(backup, options),
    chunks: (end = () => {}) => inChunks(writeBackup(backup, at, end, settings)),
    close: () => backup.close(),
  };
}

/**
 * The wait for `at` does not count against the timeout. `at` and `nowMs` are times of timestamps: each node has a slightly
 * different shift, so parts would get different positions if the nodes added it.
 */
function withWait(options: BackupOptions, nowMs: number, shiftMs: number): BackupOptions {
  const { at, timeoutMs = readTimeoutMs } = options;
  if (at === undefined) return options;
  const lacksShift = shiftMs > 0 && at < nowMs;
  if (options.scheduled !== undefined || Math.abs(at - nowMs) <= backupAheadMsMax && !lacksShift) {
    const waitMs = Math.max(0, Math.ceil(at - nowMs));
    return { ...options, timeoutMs: Math.min(timeoutMs + waitMs, defaultServiceLimits.timeoutMsMax) };
  }
  const clock = shiftMs > 0 ? `timestamps are ${shiftMs} ms ahead of the clocks, so their` : "the cluster's";
  throw new CarillonError(
    "bad-request",
    `Cannot make a backup at ${at}: ${clock} time is ${Math.round(nowMs)}; choose a time in the next ${
      backupAheadMsMax / 1_000
    } seconds, in Unix milliseconds`,
    { facts: { parameter: "at" } },
  );
}

/** Omits credentials and quotas that cannot be read, so that the data is still saved. A restore reports their absence. */
async function settingsOf(
  { cluster, credentials, quotaStore }: SettingSources,
  signal?: AbortSignal,
): Promise<Settings> {
  const stored = await credentials.list(true, signal).catch(() => undefined);
  const quotas = await quotaStore?.list(true, signal).catch(() => null);
  return {
    ...cluster && { layout: savedLayout(cluster.config()) },
    ...stored && { credentials: stored },
    ...quotas !== undefined && quotas?.length !== 0 && { quotas },
  };
}

function lacksRequested({ missing, part }: Backup, { groups }: BackupOptions): boolean {
  if (missing === undefined || groups === undefined) return missing !== undefined;
  return missing.undecided !== undefined || groups.some((name) => !part!.groups.includes(name)) ||
    missing.logs.some(({ group }) => groups.includes(group));
}
