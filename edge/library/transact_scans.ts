/** The scans of `transact`: all pages are one read, which can do without the groups beyond the last key. */
import { CarillonError } from "../../core/errors.ts";
import type { Entry, Page, ScanOptions, Version } from "../../services/api.ts";
import { defaultServiceLimits as limits } from "../../services/limits.ts";
import { type KeyRange, overlap, within } from "../../services/machines/keys.ts";
import { binaryString } from "../../services/memory/bytes.ts";

export interface Scan {
  readonly range: KeyRange;
  /** May be Infinity. */
  readonly limit: number;
  readonly reverse: boolean;
  readonly page: (range: KeyRange, options: ScanOptions) => Promise<Page>;
}

export interface Scanned {
  readonly entries: Entry[];
  readonly position: Version;
}

/** A position that is linearizable for the whole range, or null if the cluster offers none. */
type PositionOf = (range: KeyRange) => Promise<Version | null>;

export async function scanCurrent(scan: Scan, positionOf: PositionOf): Promise<Scanned> {
  const { range, limit } = scan;
  let first: Page;
  try {
    first = await scan.page(range, {
      consistency: "linearizable",
      limit: Math.min(limit, limits.pageItemsMax),
    });
  } catch (error) {
    // A first page asks all groups of its range, but the one that is down may lie beyond the limit.
    const isOfGroup = error instanceof CarillonError && error.retryable &&
      error.facts["groups"] !== undefined;
    const scanned = isOfGroup && limit < Infinity ? await scanNeeded(scan, positionOf) : null;
    if (scanned === null) throw error;
    return scanned;
  }
  const { position, cursor, entries } = first;
  // The position of a page is linearizable only for that page's keys.
  const whole = cursor !== null && entries.length < limit ? await scanNeeded(scan, positionOf, first) : null;
  return whole ?? { entries: await entriesOf(scan, { at: position }, first), position };
}

/** Estimates from a list of keys how far the scan reaches, and reads only that part. Null if there is no position. */
async function scanNeeded(scan: Scan, positionOf: PositionOf, first?: Page): Promise<Scanned | null> {
  const { range, limit } = scan;
  for (let ahead = scan;; ahead = { ...scan, limit: 2 * ahead.limit }) {
    const keys = limit === Infinity
      ? []
      : await entriesOf(ahead, { consistency: "local", keysOnly: true }, first);
    const part = reached(ahead, keys);
    const position = await positionOf(part);
    if (position === null) return null;
    const scanned = await scanAt({ ...scan, range: part }, position);
    // Otherwise some of the listed keys have been deleted.
    if (scanned.entries.length === limit || part === range) return scanned;
  }
}

export async function scanAt(scan: Scan, position: Version): Promise<Scanned> {
  return { entries: await entriesOf(scan, { at: position }), position };
}

/** The keys that the result depends on. Those beyond the limit have no effect on it. */
export function reached({ range, limit, reverse }: Omit<Scan, "page">, entries: readonly Entry[]): KeyRange {
  if (entries.length < limit) return range;
  const last = binaryString(entries.at(-1)!.keyBytes);
  if (reverse) return { from: last, to: range.to };
  return last.length < limits.keyBytesMax ? { from: range.from, to: `${last}\0` } : range;
}

/** How far the scan can go without leaving these disjoint ranges; null if it begins outside them. */
export function leadingPart({ range, reverse }: Scan, ranges: readonly KeyRange[]): KeyRange | null {
  return ranges.filter((one) => overlap(one, range)).map((one) => within(one, range))
    .find(({ from, to }) => reverse ? to === range.to : from === range.from) ?? null;
}

async function entriesOf({ range, limit, page }: Scan, options: ScanOptions, first?: Page): Promise<Entry[]> {
  const entries = [...first?.entries ?? []];
  for (let cursor = first?.cursor; cursor !== null && entries.length < limit;) {
    const left = Math.min(limit - entries.length, limits.pageItemsMax);
    const next = await page(range, { ...options, ...cursor !== undefined && { cursor }, limit: left });
    entries.push(...next.entries);
    ({ cursor } = next);
  }
  return entries;
}
