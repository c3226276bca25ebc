/**
 * Decides how much history a node's replicas retain beyond their bound on size: more if `store.history` asks for a time,
 * and less if it is old or space is short (docs/design/store.md). It also reports how far each history reaches.
 */
import type { GroupId, Micros, Millis } from "../../../core/ids.ts";
import { comparePositions, formatPosition, start } from "../../../core/position.ts";
import type { Times } from "../../../core/timekeeper.ts";
import { groupName, metaId, type Topology } from "../../../core/topology.ts";
import type { HistoryStatus } from "../../../services/api/status.ts";
import type { QuotaRules } from "../../../services/call/quotas/rules.ts";
import { stampBefore } from "../../../services/call/time.ts";
import { timeOfStamp } from "../../../services/kv/as_of.ts";
import type { History } from "../../../services/machines/kv/history.ts";
import { largestHolder, leadingSegments, type TenantOf } from "../../../services/machines/kv/holders.ts";
import { binaryText } from "../../../services/memory/text.ts";
import type { Happening } from "../../health/event.ts";
import type { Clock, Disk, DiskSpace } from "../../runtime.ts";

export interface HistoryKeeperOptions {
  readonly topology: Topology;
  readonly clock: Clock;
  readonly timekeeping: { now(): Micros; times(): Times };
  readonly histories: () => ReadonlyMap<GroupId, History>;
  /** They define the tenants. */
  readonly quotas?: () => QuotaRules;
  /** `store.history`; null if it is not set. */
  readonly keepMs: number | null;
  /** Null if the node's files are in memory. All histories together then get `memoryBytes`. */
  readonly disk: Pick<Disk, "space"> | null;
  readonly memoryBytes: number;
  readonly isDiskFull: () => boolean;
  /** Since the process started. */
  readonly journalBytes: () => number;
  readonly tell: (event: Happening) => void;
}

const pollMs: Millis = 500;
/** Unless `store.history` is longer. A quiet group would otherwise keep deleted values for years. */
const ageMsMax: Millis = 30 * 86_400_000;
/** Without history to drop, free space is measured only for the metrics. */
const idleMeasureMs: Millis = 10_000;
/** The margin of free space is this part of the disk, up to `marginBytesMax`, plus what was written in about `recentMs`. */
const marginShare = 1 / 10;
const marginBytesMax = 1 << 30;
const recentMs: Millis = 5_000;
/** What is dropped at a time if the size of the disk is unknown. */
const stepBytes = 256 << 20;
/** Dropped history frees its files after a compaction and two checkpoints. */
const reclaimMs: Millis = 20_000;
/** Each history keeps this much, so that watches can still reconnect. */
const floorBytes = 64 << 10;
/** Without a time to compare with, a history counts as cut short for this long after some was dropped. */
const cutShortMs: Millis = 3_600_000;
/** Finding the largest holder takes a pass over the index. */
const holderKeptMs: Millis = 10_000;

export class HistoryKeeper {
  readonly #options: HistoryKeeperOptions;
  #polledAt: Millis = -Infinity;
  #journalBytes = 0;
  /** The bytes written to the journal, with a weight that decays. */
  #recentBytes = 0;
  #isMeasuring = false;
  #measuredAt: Millis = -Infinity;
  #space: DiskSpace | null = null;
  #shedAt: Millis = -Infinity;
  /** What has been dropped since `isReclaiming` became true. */
  #droppedBytes = 0;
  /** While the last step takes effect, the next waits, unless free space falls below this. */
  #waitsAbove = Infinity;
  readonly #reported = new Map<string, HistoryStatus["cutShortBy"]>();
  readonly #holders = new WeakMap<
    History,
    { readonly at: Millis; readonly largest: HistoryStatus["largest"] }
  >();

  constructor(options: HistoryKeeperOptions) {
    this.#options = options;
  }

  /** Whether dropped history may still be in the data files, which should then be compacted as on a full disk. */
  get isReclaiming(): boolean {
    return this.#options.disk !== null && this.#options.clock.now().mono < this.#shedAt + reclaimMs;
  }

  /** The latest measurement of the disk; null if there is none. */
  get space(): DiskSpace | null {
    return this.#space;
  }

  /** Call it for each new replica before it applies commands, which would otherwise evict by size. */
  retain(): void {
    const { keepMs, topology, timekeeping, histories, quotas } = this.#options;
    const tenantOf = quotas?.().all.length ? this.#tenantOf : null;
    for (const [group, history] of histories()) if (group !== metaId) history.share(tenantOf);
    if (topology.order.merge !== "ts") return;
    const ago = (ms: number): Micros => timekeeping.times().trust === "unknown" ? 0 : this.#stampBefore(ms);
    const bounds = { expiredBefore: ago(ageMsMax), ...keepMs !== null && { after: ago(keepMs) } };
    for (const [group, history] of histories()) if (group !== metaId) history.retain(bounds);
  }

  poll(): void {
    const { clock, disk, memoryBytes, isDiskFull, journalBytes } = this.#options;
    if (isDiskFull()) this.onDiskFull();
    const elapsedMs = clock.now().mono - this.#polledAt;
    if (elapsedMs < pollMs) return;
    this.#polledAt = clock.now().mono;
    this.#recentBytes = this.#recentBytes * Math.exp(-elapsedMs / recentMs) + journalBytes() -
      this.#journalBytes;
    this.#journalBytes = journalBytes();
    this.retain();
    if (disk === null) this.#shed(this.#spareBytes - memoryBytes);
    // Deno may ask for the permission to measure, which should happen at the start.
    else if (this.#polledAt >= this.#measuredAt + idleMeasureMs || this.#spareBytes > 0) {
      void this.#measure(disk);
    }
    this.#report();
  }

  /** Returns the bytes of history that have just been dropped, now or shortly before. */
  onDiskFull(): number {
    this.#makeRoom(0, this.#space === null ? stepBytes : 2 * marginOf(this.#space) + this.#recentBytes);
    return this.isReclaiming ? this.#droppedBytes : 0;
  }

  /** Drops a group's history down to this size, for another node's sake. */
  limit(group: GroupId, bytes: number): void {
    const history = this.#options.histories().get(group);
    if (history === undefined || spareIn(history) <= bytes) return;
    this.#shedAt = this.#options.clock.now().mono;
    history.shed(spareIn(history) - bytes);
  }

  status({ namesHolders = false } = {}): HistoryStatus[] {
    const { topology, timekeeping, histories, keepMs } = this.#options;
    return [...histories()].filter(([group]) => group !== metaId).map(([group, history]) => {
      const oldest = history.oldestOfAll;
      const { bytes, indexBytes, changes } = history.stats();
      const isDated = topology.order.merge === "ts" && oldest.major > 0;
      const oldestAtMs = isDated ? timeOfStamp(oldest.major, timekeeping.times()) : null;
      const cutShortBy = this.#cutShortBy(history);
      const largest = namesHolders && comparePositions(oldest, start) > 0 && this.#largestIn(history);
      const movedIn = history.movedInAt("", null);
      return {
        group: groupName(topology, group),
        oldest: formatPosition(oldest),
        ...oldestAtMs !== null && {
          oldestAtMs,
          reachMs: Math.max(0, timeOfStamp(timekeeping.now(), timekeeping.times()) - oldestAtMs),
        },
        ...comparePositions(movedIn, oldest) > 0 && { movedIn: formatPosition(movedIn) },
        changes,
        bytes,
        indexBytes,
        ...keepMs !== null && { keepMs },
        ...cutShortBy && { cutShortBy },
        ...largest && { largest },
      };
    });
  }

  /** The shortest prefix whose quota has a wildcard, or else the longest with a quota. */
  readonly #tenantOf: TenantOf = (key) => {
    const rules = this.#options.quotas?.();
    const matches = rules?.matches(key) ?? [];
    const match = matches.find(({ pattern }) => pattern.includes("*")) ?? matches.at(-1);
    if (match !== undefined) return match.prefix;
    // A key beside the tenants, such as `tenant/index`, must not stand for all of them.
    const prefix = leadingSegments(key);
    return prefix !== null && rules?.covers(`${prefix}\0/`) ? null : prefix;
  };

  #largestIn(history: History): HistoryStatus["largest"] {
    const at = this.#options.clock.now().mono;
    const known = this.#holders.get(history);
    if (known !== undefined && at < known.at + holderKeptMs) return known.largest;
    const of = history.stats().evictedBy === "index" ? "indexBytes" : "bytes";
    const holder = largestHolder(history.changes, this.#tenantOf, of);
    const largest = holder === null
      ? undefined
      : { prefix: binaryText(holder.prefix), percent: Math.round(100 * holder.share) };
    this.#holders.set(history, { at, largest });
    return largest;
  }

  #cutShortBy(history: History): HistoryStatus["cutShortBy"] {
    const { clock, topology, keepMs, disk } = this.#options;
    const { evictedBy } = history.stats();
    const isShort = keepMs !== null && topology.order.merge === "ts"
      ? history.oldestOfAll.major > this.#stampBefore(keepMs)
      : evictedBy === "shed" && clock.now().mono < this.#shedAt + cutShortMs;
    if (!isShort || evictedBy === null || evictedBy === "bytes") return undefined;
    return evictedBy === "damage" ? "damage" : evictedBy === "shed" && disk !== null ? "disk" : "memory";
  }

  #report(): void {
    for (const { group, cutShortBy, reachMs = null } of this.status()) {
      if (cutShortBy === this.#reported.get(group)) continue;
      this.#reported.set(group, cutShortBy);
      this.#options.tell(
        cutShortBy
          ? { kind: "history-cut", group, by: cutShortBy, reachMs }
          : { kind: "history-back", group },
      );
    }
  }

  async #measure(disk: Pick<Disk, "space">): Promise<void> {
    if (this.#isMeasuring || disk.space === undefined) return;
    this.#isMeasuring = true;
    this.#measuredAt = this.#polledAt;
    const space = this.#space = await disk.space();
    this.#isMeasuring = false;
    if (space === null || this.#spareBytes === 0) return;
    const missingBytes = marginOf(space) + this.#recentBytes - space.freeBytes;
    if (missingBytes > 0) this.#makeRoom(space.freeBytes, missingBytes + marginOf(space));
    else if (!this.#options.isDiskFull()) this.#waitsAbove = Infinity;
  }

  /** Free space rises only later, so acting on each measurement would drop all history. */
  #makeRoom(freeBytes: number, bytes: number): void {
    const { isReclaiming } = this;
    if (isReclaiming && freeBytes >= this.#waitsAbove) return;
    const dropped = this.#shed(bytes);
    this.#droppedBytes = dropped + (isReclaiming ? this.#droppedBytes : 0);
    // If that was all there is, what further writes add can go immediately.
    this.#waitsAbove = dropped < bytes ? Infinity : freeBytes / 2;
  }

  /** Each history loses the same part of what it can spare. */
  #shed(bytes: number): number {
    const spare = this.#spareBytes;
    if (bytes <= 0 || spare === 0) return 0;
    this.#shedAt = this.#options.clock.now().mono;
    let dropped = 0;
    for (const history of this.#options.histories().values()) {
      const own = Math.ceil(spareIn(history) * Math.min(1, bytes / spare));
      if (own > 0) dropped += history.shed(own);
    }
    return dropped;
  }

  get #spareBytes(): number {
    return [...this.#options.histories().values()].reduce((sum, history) => sum + spareIn(history), 0);
  }

  #stampBefore(ms: number): Micros {
    const { timekeeping } = this.#options;
    return Math.max(0, Math.floor(stampBefore(timekeeping.now(), ms * 1_000, timekeeping.times())));
  }
}

function spareIn(history: History): number {
  return Math.max(0, history.stats().bytes - floorBytes);
}

function marginOf({ totalBytes }: DiskSpace): number {
  return Math.min(totalBytes * marginShare, marginBytesMax);
}
