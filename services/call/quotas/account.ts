/**
 * The counters of one prefix in one of this node's replicas. They are derived from its state, and never stored.
 *
 * An account takes about 450 bytes, and 150 more for each log. One without logs is soon reduced to a row of about 160 bytes
 * (table.ts), which spares the garbage collector.
 */
import type { GroupId, Millis } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import type { Quota } from "../../api/quota.ts";
import { contains, type KeyRange } from "../../machines/keys.ts";
import type { Footprint } from "../../machines/kv/footprint.ts";
import type { Catalog } from "../../machines/log/catalog.ts";
import { plainName } from "../../machines/log/command.ts";
import { rangeFrom } from "../../machines/sorted_ranges.ts";
import type { Replicas } from "../../replica/replicas.ts";
import { logsPerStep } from "../pacing/stepwise.ts";
import { type Amounts, footprintOfLog, keysPerStep } from "./measure.ts";
import { addTo, modeAt, partial, pendingAt, rowLength, type RowOwner, unchecked, usedAt } from "./table.ts";

export type Resource = keyof Amounts;
export const resources: readonly Resource[] = ["keys", "bytes", "keyMemory", "logs"];

/** What the prefix uses in another group of the region, as that group has last reported. */
export interface Sibling {
  usage: Footprint;
  askedMs: Millis;
  asking: Promise<void> | null;
}

interface Logs {
  /** By plain name. Those of other groups have no size here. */
  readonly rows: Map<string, { readonly home: GroupId; readonly bytes: number; readonly keyMemory: number }>;
  readonly byHome: Map<GroupId, number>;
  readonly changed: Set<string>;
  /** The logs whose size may still include trimmed records. */
  readonly trimmed: Set<string>;
}

/** A log is measured when the next write is checked, or when this many have changed. */
const changedMax = 256;

export class Account implements RowOwner {
  readonly prefix: string;
  readonly group: GroupId;
  cells: Float64Array = new Float64Array(rowLength);
  at = 0;
  /** The version of the rules and the topology for which `limits` and `siblings` were found. */
  epoch = -1;
  limits: Quota = noLimits;
  /** No name under the prefix has a second quota. */
  isOnly = false;
  /** Null if no other group of the region has any of the prefix. */
  siblings: Map<GroupId, Sibling> | null = null;
  logs: Logs | null = null;
  /** The group's part of the prefix; null if it owns all. */
  readonly ranges: readonly KeyRange[] | null;
  /** Null once the first count is complete. */
  counting: Promise<void> | null = null;
  /** The count has yet to reach the keys from this one on. */
  #uncounted: string | null = "";
  #pendingLogs = 0;
  /** Its ledger's, while it is open. */
  totals: { logs: number } | null = null;

  constructor(prefix: string, group: GroupId, ranges: readonly KeyRange[] | null) {
    this.prefix = prefix;
    this.group = group;
    this.ranges = ranges;
  }

  /** For a row that has followed all keys of the prefix without an account. */
  static resumed(prefix: string, group: GroupId): Account {
    const account = new Account(prefix, group, null);
    account.#uncounted = null;
    return account;
  }

  /** Yields between steps. The replica continues to apply commands meanwhile. */
  *count(replicas: Replicas, ranges: readonly KeyRange[]): Generator<void, void> {
    const { footprints } = replicas.kvs.get(this.group)!.machine;
    let work = 0;
    for (const range of ranges) {
      for (let from: string | null = range.from; from !== null;) {
        const sum = { keys: 0, bytes: 0, keyMemory: 0 };
        from = footprints.sum({ from, to: range.to }, keysPerStep, sum);
        addTo(this.cells, this.at + usedAt, sum.keys, sum.bytes, sum.keyMemory);
        this.#uncounted = from ?? range.to;
        if ((work += 8 + sum.keys) < keysPerStep) continue;
        work = 0;
        yield;
      }
    }
    this.#uncounted = null;
    this.#distrustRow();
    work = 0;
    for (const { name } of catalogOf(replicas)?.under(this.prefix) ?? []) {
      this.onLog(replicas, plainName(name));
      if (++work % logsPerStep === 0) yield;
    }
  }

  /** In this group. */
  get used(): Footprint {
    return this.#read(usedAt);
  }

  /** Whether its row and its limits suffice to judge a put. */
  get isPlain(): boolean {
    return this.isOnly && this.ranges === null && this.counting === null && this.siblings === null;
  }

  #read(field: number): Footprint {
    const [{ cells }, at] = [this, this.at + field];
    return { keys: cells[at]!, bytes: cells[at + 1]!, keyMemory: cells[at + 2]! };
  }

  /** The next put must ask the account. */
  #distrustRow(): void {
    this.cells[this.at + modeAt] = this.ranges === null && this.#uncounted === null ? unchecked : partial;
  }

  /** Whether a change of this key changes the counters. A move's copies count where they are served. */
  counts(key: string): boolean {
    if (this.#uncounted !== null && key >= this.#uncounted) return false;
    if (this.ranges === null) return true;
    const range = this.ranges[rangeFrom(this.ranges, key)];
    return range !== undefined && contains(range, key);
  }

  onLog(replicas: Replicas, name: string): void {
    this.logs ??= { rows: new Map(), byHome: new Map(), changed: new Set(), trimmed: new Set() };
    if (this.logs.changed.size >= changedMax) this.measureLogs(replicas);
    this.logs.changed.add(name);
    this.#distrustRow();
  }

  /** Brings the counters up to date with the logs that have changed. */
  measureLogs(replicas: Replicas): void {
    if (this.logs === null || this.logs.changed.size === 0) return;
    const { rows, changed, trimmed } = this.logs;
    const machine = replicas.logs.get(this.group)?.machine;
    for (const name of changed) {
      const [old, log] = [rows.get(name), catalogOf(replicas)?.find(name)];
      const { bytes = 0, keyMemory = 0 } = log ? footprintOfLog(replicas, this.group, log.name) : {};
      addTo(this.cells, this.at + usedAt, 0, bytes - (old?.bytes ?? 0), keyMemory - (old?.keyMemory ?? 0));
      if (log === undefined) rows.delete(name);
      else rows.set(name, { home: log.home, bytes, keyMemory });
      if (bytes > 0 && machine!.begin(log!.name) === null) trimmed.add(name);
      else trimmed.delete(name);
      if (old?.home === log?.home) continue;
      if (old !== undefined) this.#countLog(old.home, -1);
      if (log !== undefined) this.#countLog(log.home, 1);
    }
    changed.clear();
  }

  #countLog(home: GroupId, sign: 1 | -1): void {
    const { byHome } = this.logs!;
    if (this.totals !== null) this.totals.logs += sign;
    const before = byHome.get(home) ?? 0;
    if (before + sign === 0) byHome.delete(home);
    else byHome.set(home, before + sign);
    // The siblings may have changed.
    if (before === 0 || before + sign === 0) this.epoch = -1;
  }

  /** A run that is partly trimmed counts in full until it has been read. So does one that cannot be read. */
  async readTrimmed(replicas: Replicas): Promise<void> {
    this.measureLogs(replicas);
    for (const name of [...this.logs?.trimmed ?? []]) {
      const log = catalogOf(replicas)?.find(name);
      if (log) await Promise.allSettled([replicas.logs.get(this.group)?.machine.bytes(log.name)]);
      this.onLog(replicas, name);
    }
  }

  /** In the whole region. */
  usage(resource: Resource): number {
    const logsIn = (group: GroupId): number => this.logs?.byHome.get(group) ?? 0;
    let sum = resource === "logs" ? logsIn(this.group) : this.used[resource];
    for (const [group, { usage }] of this.siblings ?? []) {
      sum += resource === "logs" ? logsIn(group) : usage[resource];
    }
    return sum;
  }

  /** What this node has admitted, and the replica may not have applied. */
  get pending(): Amounts {
    return { ...this.#read(pendingAt), logs: this.#pendingLogs };
  }

  get isIdle(): boolean {
    return this.counting === null && resources.every((resource) => this.pending[resource] === 0);
  }

  /** Negative amounts end a reservation. */
  reserve(keys: number, bytes: number, keyMemory: number, logs: number): void {
    addTo(this.cells, this.at + pendingAt, keys, bytes, keyMemory);
    this.#pendingLogs += logs;
  }
}

export const noLimits: Quota = {};

/** Unlike `Replicas.catalog`, it does not throw: keys must stay writable while the catalog is withheld. */
export function catalogOf({ catalogs, firstGroup }: Replicas): Catalog | undefined {
  const own = catalogs.get(metaId)?.machine;
  return own?.hasMoved ? own : catalogs.get(firstGroup ?? metaId)?.machine;
}
