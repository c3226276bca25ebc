/** What the reader of a backup has received about logs, packed so that it takes less memory than the logs do at their replicas. */
import { retentionOfRow, rowOfRetention } from "../machines/log/catalog_items.ts";
import { generationOf, plainName, storedName } from "../machines/log/command.ts";
import { PackedMap, type Row } from "../memory/packed_map.ts";
import type { Listed, ListedLogs } from "./logs.ts";
import type { LogSummary } from "./view.ts";

export type NamedSummary = readonly [stored: string, summary: LogSummary];
/** Its queue may be large, and is parsed only when it is needed. */
export type ReceivedLog = Omit<LogSummary, "queue"> & { queue(): LogSummary["queue"] };

const holdings = [undefined, "live", "handed-over", "none"] as const;

/** The logs of one group. */
export class LogSummaries {
  /** The approximate size of all records. */
  bytes = 0;
  /** The highest id of a group that a log has moved to or from. */
  lastOther = 0;
  /** By name and generation. */
  readonly #rows = new PackedMap();
  /** As JSON. */
  readonly #queues: string[] = [];
  /** See `ViewSummary`. */
  readonly floor: number;

  constructor(floor = 0) {
    this.floor = floor;
  }

  add([stored, { log, queue, retention, bytes, holding }]: NamedSummary): void {
    this.bytes += bytes;
    this.lastOther = Math.max(this.lastOther, holding?.other ?? 0);
    this.#rows.set(`${plainName(stored)}\0${generationOf(stored)}`, [
      log === undefined ? 0 : log.isDeleted ? 2 : 1,
      log?.first ?? 0,
      log?.next ?? 0,
      bytes,
      queue.consumers.length === 0 && queue.delays === undefined && !queue.hasJobs && !queue.forgotten
        ? 0
        : this.#queues.push(JSON.stringify(queue)),
      holdings.indexOf(holding?.data),
      holding?.moves ?? 0,
      holding?.other ?? 0,
      ...retention === undefined ? [] : rowOfRetention(retention),
    ]);
  }

  /** Sorted, without generations. */
  *names(): Generator<string, void> {
    let last = "";
    for (const key of this.#rows.keys()) {
      const name = key.slice(0, key.indexOf("\0"));
      if (name !== last) yield last = name;
    }
  }

  /** All generations of the logs from `first` to `final`. */
  *within(first: string, final: string): Generator<readonly [string, ReceivedLog], void> {
    for (const [key, row] of this.#rows.entries(first, `${final}\x01`)) {
      const queue = (): LogSummary["queue"] =>
        row[4] ? JSON.parse(this.#queues[row[4] - 1]!) : { consumers: [] };
      yield [storedOf(key), Object.assign(unpack(row), { queue })];
    }
  }

  /** The stored names of those of the next `count` logs that have been written and not deleted. */
  writtenAfter(name: string, count: number): readonly string[] {
    const names: string[] = [];
    for (const [key, row] of this.#rows.entries(`${name}\x01`)) {
      if (row[0] === 1) names.push(storedOf(key));
      if (--count === 0) break;
    }
    return names;
  }
}

/** The catalog, while the first group holds it. */
export class ReceivedCatalog implements ListedLogs {
  /** The groups that it names. */
  readonly groups: string[] = [];
  readonly #rows = new PackedMap();

  add({ name, group, generation, retention }: Listed): void {
    if (!this.groups.includes(group)) this.groups.push(group);
    this.#rows.set(name, [this.groups.indexOf(group), generation, ...rowOfRetention(retention)]);
  }

  names(): Iterable<string> {
    return this.#rows.keys();
  }

  within(first: string, final: string): readonly Listed[] {
    return Array.from(this.#rows.entries(first, `${final}\0`), ([name, row]) => (
      { name, group: this.groups[row[0]!]!, generation: row[1]!, retention: retentionOfRow(row.slice(2)) }
    ));
  }
}

function storedOf(key: string): string {
  const end = key.indexOf("\0");
  return storedName(key.slice(0, end), Number(key.slice(end + 1)));
}

function unpack(
  [kind, first = 0, next = 0, bytes = 0, , held = 0, moves = 0, other, ...retention]: Row,
): Omit<LogSummary, "queue"> {
  const data = holdings[held];
  return {
    log: kind === 0 ? undefined : { first, next, isDeleted: kind === 2 },
    retention: retention.length === 0 ? undefined : retentionOfRow(retention),
    bytes,
    holding: data && { data, moves, other: other || undefined },
  };
}
