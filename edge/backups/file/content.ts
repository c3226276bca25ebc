/** The contents of a backup's blocks, in file order. */
import { CarillonError } from "../../../core/errors.ts";
import { parsePosition } from "../../../core/position.ts";
import type { Delay, Retention, Version } from "../../../services/api.ts";
import type { Backup, Part } from "../../../services/backup/backup.ts";
import type { LogCopy } from "../../../services/backup/logs.ts";
import type { Missing } from "../../../services/backup/missing.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import type { BackedUpConsumer, BackedUpQueue, JobPage } from "../../../services/queue/backup.ts";
import { BlockWriter, readBlocks, tooShort } from "./blocks.ts";
import type { Settings } from "./layout.ts";
import { type Carrier, isCarrier, pageIn } from "./legacy/carriers.ts";

/** A snapshot that is ready to be written. */
export interface BackupFile {
  readonly position: Version;
  /** True if groups without a quorum were omitted. */
  readonly isPartial: boolean;
  /** The bytes of the file. May be called once. */
  chunks(): AsyncIterable<Uint8Array>;
  /** Releases the snapshot. Needed only if `chunks` is not iterated. */
  close(): void;
}

/** The first block, which summarizes the rest. */
export interface Head extends Settings {
  /** Everything ordered up to here is in the backup, and nothing after it. */
  readonly position: string;
  /** When it was made, such as 2026-01-31T12:00:00.000Z. */
  readonly at: string;
  readonly groups: readonly string[];
  /** Absent if the backup is complete. */
  readonly missing?: Missing;
  readonly part?: Part;
  /** In a file that was joined from a stored backup: its name, and its logs, which a pipe would reveal too late. It may have only some of the data. */
  readonly joined?: {
    readonly backup: string;
    readonly logs: readonly Pick<SavedLog, "name" | "group" | "next">[];
  };
  readonly keys: number;
  readonly logs: number;
  /** Approximate size of all keys, values and records. */
  readonly bytes: number;
}

/** In the form that `POST /v1/kv` takes. */
export interface SavedEntry {
  readonly key: Uint8Array;
  readonly version: string;
  readonly type: string;
  readonly bytes: Uint8Array;
  /** Absent if the entry has no TTL. */
  readonly expiresAtMs?: number;
  /** See `BackedUpEntry`. */
  readonly move?: number;
}

/** The records and consumers that follow belong to this log, until the next one. */
export interface SavedLog extends Pick<BackedUpQueue, "needed" | "forgotten" | "traits"> {
  readonly name: string;
  readonly group: string;
  readonly first: number;
  readonly next: number;
  readonly retention?: Retention;
  /** Records whose delivery is delayed; see `Log.delay`. */
  readonly delays?: readonly Delay[];
  /** Pages of jobs follow its consumers. */
  readonly hasJobs?: true;
  /** See `BackedUpLog`. */
  readonly copy?: LogCopy;
}

export interface SavedRecord {
  readonly offset: number;
  readonly position: string;
  /** Absent if it is not known. */
  readonly appendedAtMs?: number;
  readonly type: string;
  readonly bytes: Uint8Array;
}

/** Follows the records of its log. */
export type SavedConsumer = BackedUpConsumer;

/** The last block: the totals. */
export interface Totals {
  readonly keys: number;
  readonly logs: number;
  readonly records: number;
  /** Of the values and records. */
  readonly bytes: number;
}

export type BackupSection =
  | { readonly kind: "head"; readonly content: Head }
  | { readonly kind: "keys"; readonly content: readonly SavedEntry[] }
  | { readonly kind: "log"; readonly content: SavedLog }
  | { readonly kind: "records"; readonly content: readonly SavedRecord[] }
  | { readonly kind: "consumer"; readonly content: SavedConsumer }
  | { readonly kind: "jobs"; readonly content: JobPage }
  | { readonly kind: "end"; readonly content: Totals };

/** A block is full with this many bytes of values, or with this many items. */
const blockBytes = 256 << 10;
const blockItems = 1_000;

/** Yields the file block by block. `end` is called after the last block, or when the reader stops. */
export async function* writeBackup(
  backup: Backup,
  at: string,
  end: () => void = () => backup.close(),
  settings: Settings = {},
): AsyncGenerator<Uint8Array> {
  const writer = new BlockWriter(backup.missing !== undefined);
  let keys = 0;
  let records = 0;
  let bytes = 0;
  const count = (value: Uint8Array): Uint8Array => {
    bytes += value.byteLength;
    return value;
  };
  try {
    const { position, groups, missing, part, logs } = backup;
    const head: Head = {
      position,
      at,
      groups,
      ...missing && { missing },
      ...part && { part },
      keys: backup.keys,
      logs: backup.logCount,
      bytes: backup.bytes,
      ...settings,
    };
    yield writer.block("head", [head]);
    for await (const entries of pieces(backup.entries())) {
      const content = entries.map((entry): SavedEntry => {
        const { keyBytes: key, version, type, expiresAtMs, move } = entry;
        const expiry = expiresAtMs === undefined ? {} : { expiresAtMs };
        return {
          key,
          version,
          type,
          bytes: count(entry.bytes()),
          ...expiry,
          ...move !== undefined && { move },
        };
      });
      keys += content.length;
      yield writer.block("keys", content);
    }
    for await (const log of logs) {
      const { records: read, consumers, jobs, ...rest } = log;
      yield writer.block("log", [rest satisfies SavedLog]);
      for await (const some of pieces(read.call(log))) {
        const content = some.map((record): SavedRecord => {
          const { offset, position, appendedAtMs, type } = record;
          const time = appendedAtMs === undefined ? {} : { appendedAtMs };
          return { offset, position, ...time, type, bytes: count(record.bytes()) };
        });
        records += content.length;
        yield writer.block("records", content);
      }
      for (const consumer of consumers) yield writer.block("consumer", [consumer satisfies SavedConsumer]);
      for await (const page of jobs?.call(log) ?? []) yield writer.block("jobs", [page]);
    }
    yield writer.block("end", [{ keys, logs: backup.logCount, records, bytes } satisfies Totals]);
  } finally {
    end();
  }
}

/** Regroups the items into batches that fit in a block. */
async function* pieces<T extends { bytes(): Uint8Array }>(
  source: AsyncIterable<readonly T[]>,
): AsyncGenerator<readonly T[]> {
  let piece: T[] = [];
  let bytes = 0;
  for await (const items of source) {
    for (const item of items) {
      piece.push(item);
      bytes += item.bytes().byteLength;
      if (bytes < blockBytes && piece.length < blockItems) continue;
      yield piece;
      piece = [];
      bytes = 0;
    }
  }
  if (piece.length > 0) yield piece;
}

/**
 * Yields the parts of a backup after verifying their checksums. If it ends without an error, nothing was missing.
 * Throws CarillonError `corrupt`. `name` identifies the file in messages.
 */
export async function* readBackup(
  chunks: AsyncIterable<Uint8Array>,
  name: string,
): AsyncGenerator<BackupSection> {
  const found = { keys: 0, logs: 0, records: 0, bytes: 0 };
  let head: Head | null = null;
  let log: SavedLog | null = null;
  /** The offset that the next record must have. */
  let next = 0;
  let isComplete = false;
  const refuse = (what: string): never => {
    throw new CarillonError("corrupt", `Cannot read ${name}: ${what}; use another backup`);
  };
  const endLog = (): void => {
    if (log !== null && next !== log.next) refuse(`records of log "${log.name}" are missing`);
  };
  for await (const { kind, items } of readBlocks(chunks, name)) {
    // The checksum matched, so the items are what a node wrote and need no validation.
    const part = { kind, content: kind === "keys" || kind === "records" ? items : items[0] } as BackupSection;
    if (isComplete || (part.kind === "head") !== (head === null)) refuse("its blocks are not in order");
    if (part.kind === "consumer" && isCarrier(items[0] as SavedConsumer | Carrier)) {
      const content = pageIn(items[0] as Carrier);
      if (content !== null) yield { kind: "jobs", content };
      continue;
    }
    switch (part.kind) {
      case "head":
        head = part.content;
        break;
      case "keys":
        found.keys += part.content.length;
        for (const { bytes } of part.content) found.bytes += bytes.byteLength;
        break;
      case "log":
        endLog();
        log = part.content;
        next = log.first;
        found.logs++;
        break;
      case "records":
        for (const { offset, bytes } of part.content) {
          if (offset !== next++) refuse(`records of log "${log?.name}" are missing`);
          found.records++;
          found.bytes += bytes.byteLength;
        }
        break;
      case "end": {
        endLog();
        isComplete = true;
        const { keys, logs, records, bytes } = part.content;
        const isRight = keys === found.keys && logs === found.logs && records === found.records &&
          bytes === found.bytes && (head!.joined !== undefined || keys === head!.keys && logs === head!.logs);
        if (!isRight) {
          refuse(`it has ${found.keys} of ${head!.keys} keys and ${found.logs} of ${head!.logs} logs`);
        }
      }
    }
    yield part.kind === "records" && isTimed(head!) ? { ...part, content: part.content.map(withTime) } : part;
  }
  if (!isComplete) throw tooShort(name);
}

const dayMs = 86_400_000;

function timeOf(position: string): number {
  return timeOfMajor(parsePosition(position)?.major ?? 0);
}

/** Whether the backup's positions are timestamps. Those of the merge `rr` count turns, which map to early 2024. */
function isTimed({ position }: Head): boolean {
  return timeOf(position) > timeOfMajor(0) + 100 * dayMs;
}

/** Backups of earlier versions have only the position. */
function withTime(record: SavedRecord): SavedRecord {
  return record.appendedAtMs === undefined ? { ...record, appendedAtMs: timeOf(record.position) } : record;
}
