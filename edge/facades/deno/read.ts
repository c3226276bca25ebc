/** `snapshot_read`: several key ranges, read at one position. */
import { CarillonError } from "../../../core/errors.ts";
import type { Entry, Kv, KvReadOptions, Page, Version } from "../../../services/api.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import { badRequest } from "../../formats/problems.ts";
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
}

export type Read = (options: KvReadOptions) => Promise<Found>;

export async function snapshotRead(kv: Kv, prefix: Uint8Array, body: Uint8Array): Promise<Uint8Array> {
  const { ranges } = pb.decode(SnapshotRead, body);
  checkCount(ranges.length, denoRangesMax, "ranges in a read");
  if (ranges.some(({ limit }) => limit < 1)) throw badRequest("Cannot read a range with a limit below 1");
  checkCount(ranges.reduce((sum, { limit }) => sum + limit, 0), denoEntriesMax, "entries in a read");
  const found = await snapshot(ranges.map(({ start, end, limit, reverse }) =>
    // A cursor adds a byte to a key, which may end with a versionstamp of 22 bytes.
    readRange(kv, { start: storedKey(prefix, start, 23), end: storedKey(prefix, end, 23), limit, reverse })
  ));
  return pb.encode(SnapshotReadOutput, {
    ranges: found.map(({ entries }) => ({ values: entries.map((entry) => entryMessage(prefix, entry)) })),
    isStronglyConsistent: true,
    status: success,
  });
}

/**
 * Runs the reads linearizably, and repeats those that are behind at the latest of their positions. The position of the
 * first alone would not do: another group may have acknowledged later writes.
 */
export async function snapshot(
  reads: readonly Read[],
  options: KvReadOptions = {},
): Promise<readonly Found[]> {
  for (let tries = 1;; tries++) {
    try {
      const found = await Promise.all(reads.map((read) => read(options)));
      const at = found.reduce((latest, { position }) => position > latest ? position : latest, "");
      return await Promise.all(
        found.map((one, index) => one.position === at ? one : reads[index]!({ ...options, at })),
      );
    } catch (error) {
      // The history has moved on between the two reads, or keys have moved.
      if (!isCompacted(error) || tries === triesMax) throw error;
    }
  }
}

export function isCompacted(error: unknown): boolean {
  return error instanceof CarillonError && error.code === "compacted";
}

export function readKey(kv: Kv, key: Uint8Array): Read {
  return async (options) => {
    const { entry, position } = await kv.read(key, options);
    return { entries: entry === null ? [] : [entry], position };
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
  return async (options) => {
    // `@deno/kv` gets a key as the first from there on. If it exists, the later groups need not be asked.
    if (range.limit === 1 && !range.reverse && start < end) {
      const first = await readKey(kv, range.start)(options);
      if (first.entries.length > 0) return first;
    }
    let page: Page = await kv.scan({ ...range, ...options });
    const entries = [...page.entries];
    const at = options.at ?? page.position;
    // A page also ends at a size.
    while (page.cursor !== null && entries.length < range.limit) {
      checkCount(
        entries.reduce((sum, entry) => sum + entry.bytes().length, 0),
        denoReadBytesMax,
        "bytes in a range",
      );
      page = await kv.scan({
        ...range,
        ...options,
        at,
        cursor: page.cursor,
        limit: range.limit - entries.length,
      });
      entries.push(...page.entries);
    }
    return { entries, position: at };
  };
}
