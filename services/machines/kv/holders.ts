/**
 * Finds the tenants that fill a history, and evicts their old values before other changes (docs/design/store.md#tenants).
 *
 * One pass over the history's reserve adds up their values. A running count for each tenant would cost every put a lookup.
 */
import { comparePositions, latest, type Position, start } from "../../../core/position.ts";
import { type KeyRange, prefixEnd } from "../keys.ts";
import type { Changes } from "./changes.ts";
import { overheadBytes, placeholderKind, type Run } from "./run.ts";

/** The prefix of the tenant that a key belongs to. Null if it has none, and is then a holder of its own. */
export type TenantOf = (key: string) => string | null;

export interface Holder {
  /** A binary string: the prefix, or the key if that has none. */
  readonly prefix: string;
  /** From 0 to 1. */
  readonly share: number;
}

export interface Reserve {
  readonly tenantOf: TenantOf;
  /** The reserve consists of the oldest changes, up to this size. */
  readonly bytes: number;
  /** No change after this position is part of it. */
  readonly until: Position | null;
  /** Nor is the record with this number, or a later one. */
  readonly end: number;
}

interface Tally {
  readonly range: KeyRange;
  bytes: number;
  /** Its records with large values, oldest first. */
  readonly records: number[];
}

/** A record stays when its value is evicted, and takes about 100 bytes itself. */
const valueBytesMin = 512;
/** A holder of less than this part of the reserve waits for its turn. That bounds the ranges of one step. */
const holderShareMin = 1 / 64;
const samples = 256;

/** The first two segments of a key, or the only one. */
export function leadingSegments(key: string): string | null {
  return /^[^/:]*[/:](?:[^/:]*[/:])?/.exec(key)?.[0] ?? null;
}

/** Frees about `bytes` of the reserve's values, if it can. Returns the ranges whose readers have lost some. */
export function evictLargest(changes: Changes, reserve: Reserve, bytes: number): KeyRange[] {
  const target = changes.bytes - bytes;
  const evicted: KeyRange[] = [];
  for (const tally of talliesOf(changes, reserve).sort((a, b) => b.bytes - a.bytes)) {
    if (changes.bytes <= target || tally.bytes < reserve.bytes * holderShareMin) break;
    let through = start;
    for (let at = 0, left = changes.bytes - target; left > 0 && at < tally.records.length; at++) {
      const run = changes.runOf(tally.records[at]!);
      const record = tally.records[at]! - run.first;
      left -= changes.valueBytes(run, record);
      through = latest(through, run.position(record));
    }
    changes.erased.evict({ ...tally.range, through });
    // A restore could mistake an item that is left for another one with its key and version.
    let isPassed = false;
    for (const run of changes.runs) {
      if (isPassed && !run.hasLateRecords) continue;
      for (const record of changes.erasedIn(run, tally.range)) changes.strip(run, record);
      isPassed = comparePositions(run.last, through) > 0;
    }
    evicted.push(tally.range);
  }
  return evicted;
}

/** Whether every retained change is in this range. */
export function holdsAll(changes: Changes, range: KeyRange): boolean {
  return changes.runs.every((run) => {
    for (let record = Math.max(changes.first - run.first, 0); record < run.count; record++) {
      if (run.kind(record) !== placeholderKind && !run.isIn(record, range)) return false;
    }
    return true;
  });
}

function talliesOf(changes: Changes, { tenantOf, bytes, until, end }: Reserve): Tally[] {
  const tallies = new Map<string, Tally>();
  for (let number = changes.first; number < end && bytes > 0; number++) {
    const run = changes.runOf(number);
    const record = number - run.first;
    if (until !== null && run.isAfter(record, until)) break;
    bytes -= changes.weight(run, record);
    const size = changes.valueBytes(run, record);
    if (size < valueBytesMin) continue;
    const key = run.key(record);
    const prefix = tenantOf(key);
    const from = prefix ?? key;
    let tally = tallies.get(from);
    if (tally === undefined) {
      const range = { from, to: prefix === null ? `${key}\0` : prefixEnd(prefix) };
      tallies.set(from, tally = { range, bytes: 0, records: [] });
    }
    tally.bytes += size;
    tally.records.push(number);
  }
  return [...tallies.values()];
}

/** An estimate from evenly spaced bytes of the history, or of its index. Null if it is empty. */
export function largestHolder(
  changes: Changes,
  tenantOf: TenantOf,
  of: "bytes" | "indexBytes",
): Holder | null {
  const sizeOf = (run: Run, record: number): number =>
    of === "bytes" ? changes.weight(run, record) : run.size(record) + overheadBytes;
  const stride = changes[of] / samples;
  const hits = new Map<string, number>();
  let passed = stride / 2;
  for (const run of changes.runs) {
    for (let record = Math.max(changes.first - run.first, 0); record < run.count; record++) {
      if ((passed += sizeOf(run, record)) < stride) continue;
      const count = Math.floor(passed / stride);
      passed -= count * stride;
      if (run.kind(record) === placeholderKind) continue;
      const key = run.key(record);
      const prefix = tenantOf(key) ?? key;
      hits.set(prefix, (hits.get(prefix) ?? 0) + count);
    }
  }
  const [largest] = [...hits].sort((a, b) => b[1] - a[1]);
  return largest === undefined ? null : { prefix: largest[0], share: Math.min(1, largest[1] / samples) };
}
