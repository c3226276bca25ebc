/**
 * Reads and writes a partition's snapshot log. Every record is a header line of JSON, followed by a chunk. Each header
 * names the newest complete snapshot, so a reader needs only the last record to find it. Each append is conditional on
 * its offset, so a writer that begins a snapshot fences off the previous writer.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { LogPage, LogReadOptions, LogRecord } from "../../services/api.ts";
import { hasCode } from "../util/errors.ts";
import { randomId } from "../util/timer.ts";
import type { Items } from "./api.ts";
import { type Context, persistently } from "./context.ts";
import { unusableLogs } from "./failures.ts";
import { chunksOf, StateDigest } from "./items.ts";
import { isNatural } from "./notes.ts";
import { isProgress, parseObject, type Progress } from "./records.ts";

/** A complete snapshot. Its chunks are in the records between `first` and `end`; those two records have no chunk. */
export interface Manifest {
  readonly writer: string;
  readonly first: number;
  readonly end: number;
  readonly bytes: number;
  readonly progress: Progress;
  /** The version of the code that wrote the snapshot. Absent means 0. */
  readonly version?: number;
  /** The digest of the items, if the machine has a version or this is the initial state. */
  readonly digest?: string;
}

/** An operator's decision; see `acceptReplay`. */
export interface Acceptance {
  readonly version: number;
  readonly until: number;
  readonly force: boolean;
}

interface Header {
  /** Empty in a record that belongs to no snapshot. */
  readonly writer: string;
  readonly complete: Manifest | null;
  readonly accepted?: Acceptance | undefined;
}

/** What the last valid record of the snapshot log says. */
export interface Latest {
  readonly complete: Manifest | null;
  readonly accepted?: Acceptance | undefined;
  readonly next: number;
  /** Set if a writer has begun a newer snapshot. `atMs` is the time of its last record. */
  readonly unfinished: { readonly writer: string; readonly atMs: number | undefined } | null;
}

const newline = 10;

export function readLatest(context: Context): Promise<Latest> {
  const { partition, logs: { snapshots } } = context;
  return findLatest(
    partition,
    (terms) => persistently(context, (options) => snapshots.read({ ...options, ...terms })),
  );
}

/** Finds the last valid record, skipping any that another program has appended. */
export async function findLatest(
  partition: string,
  read: (terms: LogReadOptions) => Promise<LogPage>,
): Promise<Latest> {
  // Read the raw time, because it is compared with a command's time, which is also raw.
  const { records, next } = await read({ from: "tail-1", rawTimes: true });
  for (let record = records.at(0); record !== undefined;) {
    const { offset, appendedAtMs: atMs } = record;
    const [header] = parse(partition, record);
    if (header !== undefined) {
      const { writer, complete, accepted } = header;
      const isOver = writer === "" || complete?.end === offset || offset < next - 1;
      return { complete, accepted, next, unfinished: isOver ? null : { writer, atMs } };
    }
    const page: LogPage = await read({ from: Math.max(0, offset - 1), limit: 1, clamp: true });
    if (page.tail > next) return findLatest(partition, read);
    record = page.records.find((earlier) => earlier.offset < offset);
  }
  return { complete: null, next, unfinished: null };
}

/** Throws `trimmed` if a newer snapshot has replaced this one meanwhile. */
export async function* readChunks(context: Context, manifest: Manifest): AsyncGenerator<Uint8Array> {
  const read = (from: number) => {
    const page = persistently(
      context,
      (options) => context.logs.snapshots.read({ ...options, from, limit: 1 }),
    );
    page.catch(() => {}); // The reader may stop before it awaits this.
    return page;
  };
  let bytes = 0;
  for (let offset = manifest.first + 1, reading = read(offset); offset < manifest.end; offset++) {
    const { records: [record] } = await reading;
    if (offset + 1 < manifest.end) reading = read(offset + 1);
    const [header, chunk] = record === undefined ? [] : parse(context.partition, record);
    if (header?.writer !== manifest.writer) break;
    bytes += chunk!.byteLength;
    yield chunk!;
  }
  if (bytes !== manifest.bytes) {
    throw unusableLogs(context.partition, `its snapshot has ${bytes} of ${manifest.bytes} bytes`);
  }
}

/** Appends one snapshot. Its methods throw `unexpected-offset` if another writer has begun since. */
export class SnapshotWriter {
  readonly id: string;
  readonly #context: Context;
  readonly #previous: Pick<Header, "complete" | "accepted">;
  readonly #first: number;
  readonly #progress: Progress;
  readonly #digest: StateDigest | undefined;
  #next: number;
  #bytes = 0;

  constructor(context: Context, { complete, accepted, next }: Latest, progress: Progress) {
    this.id = randomId(context.platform);
    this.#context = context;
    this.#previous = { complete, accepted };
    this.#first = this.#next = next;
    this.#progress = progress;
    this.#digest = context.version > 0 || progress.next === 0 ? new StateDigest() : undefined;
  }

  /** Resolves to false if another replica has begun at the same moment. */
  begin(): Promise<boolean> {
    return this.#append({}).then(
      () => true,
      (error: unknown) => !hasCode(error, "unexpected-offset") && Promise.reject(error),
    );
  }

  async write(items: Items<unknown>, onListed: () => void): Promise<void> {
    // The next chunk is encoded while the previous one is sent.
    let writing: Promise<void> = Promise.resolve();
    try {
      for await (const chunk of chunksOf(items, onListed, this.#digest)) {
        await writing;
        (writing = this.#writeChunk(chunk)).catch(() => {});
      }
    } finally {
      await writing;
    }
  }

  async complete(): Promise<Manifest> {
    const complete: Manifest = {
      writer: this.id,
      first: this.#first,
      end: this.#next,
      bytes: this.#bytes,
      progress: this.#progress,
      version: this.#context.version,
      ...this.#digest && { digest: this.#digest.text },
    };
    const { accepted } = this.#previous;
    const isNeeded = accepted !== undefined && this.#progress.next < accepted.until + Number(accepted.force);
    await this.#append({ complete, accepted: isNeeded ? accepted : undefined });
    return complete;
  }

  /** Marks the snapshot as abandoned, so that the next writer need not wait for a timeout. Best effort. */
  async abandon(): Promise<void> {
    const record = snapshotRecord({ ...this.#previous, writer: "" });
    await this.#context.logs.snapshots.append(record, { expect: this.#next, timeoutMs: 1_000 }).catch(
      () => {},
    );
  }

  async #writeChunk(chunk: Uint8Array): Promise<void> {
    await this.#append({}, chunk);
    this.#bytes += chunk.byteLength;
    MARK: mark?.("state machine: a chunk is written");
  }

  async #append(changes: Partial<Header>, chunk?: Uint8Array): Promise<void> {
    const bytes = snapshotRecord(
      { writer: this.id, ...this.#previous, ...changes },
      chunk,
      chunk && { version: this.#context.version, progress: this.#progress },
    );
    const { partition, logs: { snapshots } } = this.#context;
    const terms = { expect: this.#next, idempotencyKey: `snapshot ${this.id} ${this.#next}` };
    const { ok } = await persistently(
      this.#context,
      (options) => snapshots.append(bytes, { ...options, ...terms }),
    );
    if (ok) return void this.#next++;
    throw new CarillonError(
      "unexpected-offset",
      `Cannot finish this snapshot of "${partition}": another replica has begun one`,
    );
  }
}

/**
 * Encodes a record. A state with a version gets format 2.
 * For a chunk, `state` is the snapshot being written; otherwise it is the newest complete one.
 */
export function snapshotRecord(
  header: Header,
  chunk: Uint8Array = new Uint8Array(),
  state: Pick<Manifest, "version" | "progress"> | null = header.complete,
): Uint8Array {
  const { version = 0, progress } = state ?? {};
  const v = version > 0 || (progress?.rules ?? 0) > 0 ? 2 : 1;
  const line = new TextEncoder().encode(`${JSON.stringify({ v, ...header })}\n`);
  const bytes = new Uint8Array(line.byteLength + chunk.byteLength);
  bytes.set(line);
  bytes.set(chunk, line.byteLength);
  return bytes;
}

/** Empty if the record is not part of a snapshot. */
function parse(partition: string, record: LogRecord): [Header, Uint8Array] | [] {
  const bytes = record.bytes();
  const end = bytes.indexOf(newline);
  const header = parseObject(new TextDecoder().decode(bytes.subarray(0, Math.max(0, end))));
  const { v, writer, complete, accepted } = header as Partial<Header & { v: unknown }>;
  if (typeof v === "number" && v > 2) {
    throw new CarillonError(
      "config",
      `Cannot read the snapshot of "${partition}": a newer release has written it; upgrade this program's package`,
      { facts: { reason: "newer-format", partition } },
    );
  }
  const isValid = (v === 1 || v === 2) && typeof writer === "string" &&
    (complete === null ||
      isProgress(complete?.progress) &&
        [complete.first, complete.end, complete.version ?? 0].every(isNatural)) &&
    (accepted === undefined || isNatural(accepted?.until) && typeof accepted.force === "boolean");
  return isValid ? [header as unknown as Header, bytes.subarray(end + 1)] : [];
}
