/** `snapshot_read`: several key ranges, read at one position. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Entry, Kv, KvReadOptions, Page, Version } from "../../../../services/api.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import { badRequest } from "../../../formats/problems.ts";
import { type Keys, positionFor, type Store } from "../position.ts";
import * as pb from "../protobuf.ts";
import { checkCount, storedKey } from "./keys.ts";
import { SnapshotRead, SnapshotReadOutput, success } from "./messages.ts";
import { entryMessage } from "./values.ts";

/** Deno's limits. The bytes are reached only by values that another API has written. */
const denoRangesMax = 10;
const denoEntriesMax = 1_000;
const denoReadBytesMax = 64 << 20;
const triesMax = 3;

export interface Found {
  readonly entries: readonly Entry[];
  readonly position: Version;
  readonly asked: Keys;
  /** The part of `asked` up to the limit. */
  readonly covered: Keys;
  readonly pages: number;
}

export type Read = (options: KvReadOptions) => Promise<Found>;

/** KV Connect names no bound. With this one, reads are local at any distance, and last through a fail-over. */
const eventual: KvReadOptions = { maxStalenessMs: 5_000 };

export async function snapshotRead(
  store: Store,
  prefix: Uint8Array,
  body: Uint8Array,
  isEventual: boolean,
): Promise<Uint8Array> {
  const { ranges } = pb.decode(SnapshotRead, body);
  checkCount(ranges.length, denoRangesMax, "ranges in a read");
  if (ranges.some(({ limit }) => limit < 1)) throw badRequest("Cannot read a range with a limit below 1");
  checkCount(ranges.reduce((sum, { limit }) => sum + limit, 0), denoEntriesMax, "entries in a read");
  const found = await snapshot(
    store,
    ranges.map(({ start, end, limit, reverse }) =>
      // A cursor adds a byte to a key, which may end with a versionstamp of 22 bytes.
      readRange(store.kv, {
        start: storedKey(prefix, start, 23),
        end: storedKey(prefix, end, 23),
        limit,
        reverse,
      })
    ),
    isEventual ? eventual : {},
  );
  return pb.encode(SnapshotReadOutput, {
    ranges: found.map(({ entries }) => ({ values: entries.map((entry) => entryMessage(prefix, entry)) })),
    isStronglyConsistent: !isEventual,
    status: success,
  });
}

/**
 * Runs the reads as one, which is linearizable unless it may be stale. Each runs alone first, which shows the keys that it
 * depends on. If one group has all of these, the latest of the reads' positions usually serves them all.
 */
export async function snapshot(
  store: Store,
  reads: readonly Read[],
  options: KvReadOptions = {},
): Promise<readonly Found[]> {
  for (let tries = 1;; tries++) {
    try {
      let found = await Promise.all(reads.map((read) => read(options)));
      if (found.length === 1 && found[0]!.pages === 1) return found;
      for (let ranges = found.map(({ covered }) => covered);;) {
        const candidate = found.reduce((latest, { position }) => position > latest ? position : latest, "");
        const at = options.maxStalenessMs === undefined
          ? await positionFor(store, ranges, candidate, options) ?? candidate
          : candidate;
        found = await Promise.all(
          found.map((one, index) => one.position === at ? one : reads[index]!(optionsAt(at, options))),
        );
        if (found.every(({ covered }, index) => isWithin(covered, ranges[index]!))) return found;
        // Keys have been deleted, so a read has reached further.
        ranges = found.map(({ covered, asked }, index) =>
          isWithin(covered, ranges[index]!) ? ranges[index]! : asked
        );
      }
    } catch (error) {
      // The history has moved on between the two reads, or keys have moved.
      if (!isCompacted(error) || tries === triesMax) throw error;
    }
  }
}

function optionsAt(at: Version, { maxStalenessMs: _, ...options }: KvReadOptions): KvReadOptions {
  return { ...options, at };
}

function isWithin(inner: Keys, outer: Keys): boolean {
  return inner.from >= outer.from && inner.to <= outer.to;
}

export function isCompacted(error: unknown): boolean {
  return error instanceof CarillonError && error.code === "compacted";
}

export function readKey(kv: Kv, key: Uint8Array): Read {
  const from = binaryString(key);
  const asked = { from, to: `${from}\0` };
  return async (options) => {
    const { entry, position } = await kv.read(key, options);
    return { entries: entry === null ? [] : [entry], position, asked, covered: asked, pages: 1 };
  };
}

interface Range {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly limit: number;
  readonly reverse: boolean;
}

function readRange(kv: Kv, range: Range): Read {
  const [start, end] = [binaryString(range.start), binaryString(range.end)];
  if (end === `${start}\0`) return readKey(kv, range.start);
  const asked = { from: start, to: end };
  return async (options) => {
    // `@deno/kv` gets a key as the first from there on. If it exists, the later groups need not be asked.
    if (range.limit === 1 && !range.reverse && start < end) {
      const first = await readKey(kv, range.start)(options);
      if (first.entries.length > 0) return { ...first, asked };
    }
    let page: Page = await kv.scan({ ...range, ...options });
    const entries = [...page.entries];
    const at = options.at as string | undefined ?? page.position;
    let pages = 1;
    // A page also ends at a size.
    for (; page.cursor !== null && entries.length < range.limit; pages++) {
      checkCount(
        entries.reduce((sum, entry) => sum + entry.bytes().length, 0),
        denoReadBytesMax,
        "bytes in a range",
      );
      page = await kv.scan({
        ...range,
        ...optionsAt(at, options),
        cursor: page.cursor,
        limit: range.limit - entries.length,
      });
      entries.push(...page.entries);
    }
    const last = entries.length < range.limit ? null : binaryString(entries.at(-1)!.keyBytes);
    const covered = last === null
      ? asked
      : range.reverse
      ? { from: last, to: end }
      : { from: start, to: `${last}\0` };
    return { entries, position: at, asked, covered, pages };
  };
}
