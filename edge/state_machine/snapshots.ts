/**
 * A partition's log of snapshots. Every record is a line of JSON and a chunk. The line names the newest complete snapshot, so
 * the last record is all that a reader needs. Each append expects its offset: a writer that begins fences off the previous one.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { LogRecord } from "../../services/api.ts";
import { randomId } from "../util/timer.ts";
import { type Context, persistently } from "./context.ts";
import { unusableLogs } from "./failures.ts";
import { parseObject, type Progress } from "./records.ts";

/** A complete snapshot. Its chunks are in the records between `first` and `end`, which have none. */
export interface Manifest {
  readonly writer: string;
  readonly first: number;
  readonly end: number;
  readonly bytes: number;
  readonly progress: Progress;
}

interface Header {
  readonly v: 1;
  readonly writer: string;
  readonly complete: Manifest | null;
}

/** The end of the log. */
export interface Latest {
  readonly complete: Manifest | null;
  readonly next: number;
  /** Set if a writer has begun another snapshot, with the time of its last record. */
  readonly unfinished: { readonly writer: string; readonly atMs: number | undefined } | null;
}

const newline = 10;

export async function readLatest(context: Context): Promise<Latest> {
  const { snapshots } = context.logs;
  const { records: [record], next } = await persistently(
    context,
    // Its time is compared with that of a command, which is raw.
    (options) => snapshots.read({ ...options, from: "tail-1", rawTimes: true }),
  );
  if (record === undefined) return { complete: null, next, unfinished: null };
  const [{ writer, complete }] = parse(context, record);
  const unfinished = complete?.end === record.offset ? null : { writer, atMs: record.appendedAtMs };
  return { complete, next, unfinished };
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
    const [header, chunk] = record === undefined ? [] : parse(context, record);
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
  readonly #previous: Manifest | null;
  readonly #first: number;
  #next: number;
  #bytes = 0;

  constructor(context: Context, { complete, next }: Latest) {
    this.id = randomId(context.platform);
    this.#context = context;
    this.#previous = complete;
    this.#first = this.#next = next;
  }

  begin(): Promise<void> {
    return this.#append(this.#previous, new Uint8Array());
  }

  async write(chunk: Uint8Array): Promise<void> {
    await this.#append(this.#previous, chunk);
    this.#bytes += chunk.byteLength;
    MARK: mark?.("state machine: a chunk is written");
  }

  async complete(progress: Progress): Promise<Manifest> {
    const manifest = { writer: this.id, first: this.#first, end: this.#next, bytes: this.#bytes, progress };
    await this.#append(manifest, new Uint8Array());
    return manifest;
  }

  async #append(complete: Manifest | null, chunk: Uint8Array): Promise<void> {
    const header: Header = { v: 1, writer: this.id, complete };
    const line = new TextEncoder().encode(`${JSON.stringify(header)}\n`);
    const bytes = new Uint8Array(line.byteLength + chunk.byteLength);
    bytes.set(line);
    bytes.set(chunk, line.byteLength);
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

function parse({ partition }: Context, record: LogRecord): [Header, Uint8Array] {
  const bytes = record.bytes();
  const end = bytes.indexOf(newline);
  const header = parseObject(new TextDecoder().decode(bytes.subarray(0, Math.max(0, end))));
  if (header["v"] === 1) return [header as unknown as Header, bytes.subarray(end + 1)];
  if (typeof header["v"] === "number") {
    throw new CarillonError(
      "config",
      `Cannot read the snapshot of "${partition}": a newer release has written it; upgrade this program's package`,
    );
  }
  throw unusableLogs(
    partition,
    `record ${record.offset} of "${partition}/snapshots" is not part of a snapshot`,
  );
}
