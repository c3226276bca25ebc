/** Streams a backup from a node. */
import { CarillonError } from "../../core/errors.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { readU32 } from "../../services/memory/bytes.ts";
import { type BackupOptions, readTimeoutMs } from "../admin/api.ts";
import {
  backupAheadMsMax,
  backupType,
  blocksHeader,
  brace,
  firstLine,
  headBytes,
  lineFeed,
  sumBytes,
} from "../formats/backup_frame.ts";
import { failureOf, problemOf, reasonOf } from "../requests/failure.ts";
import { lendToken } from "../requests/next_hop.ts";
import { forward } from "./passing.ts";
import type { Transport } from "./transport.ts";

/** Nodes send a heartbeat every 15 seconds. */
const quietMs = 60_000;

export async function* backupChunks(
  transport: Transport,
  { partial = false, groups, at, log, signal, timeoutMs: given = readTimeoutMs }: BackupOptions,
): AsyncGenerator<Uint8Array> {
  const timeoutMs = checkDuration(given, "timeoutMs", { minMs: 1 });
  const stop = new AbortController();
  const abort = (): void => stop.abort();
  // The node may use the timeout for each of several steps before it responds.
  let cancelTimer = transport.clock.after(
    3 * timeoutMs + (at === undefined ? 0 : 3 * backupAheadMsMax),
    abort,
  );
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  let reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  const query = new URLSearchParams({
    ...partial && { partial: "true" },
    ...groups && { groups: groups.join() },
    ...at !== undefined && { at: String(at) },
    ...log !== undefined && { log },
  }).toString();
  try {
    const response = await forward(
      transport,
      lendToken(
        new Request(`http://node/v1/backup${query && `?${query}`}`, {
          headers: { "carillon-timeout": `${timeoutMs}ms`, [blocksHeader]: "J" },
          signal: stop.signal,
        }),
      ),
    );
    const { status, headers } = response;
    if (status !== 200 || headers.get("content-type") !== backupType) {
      const body = new Uint8Array(await response.arrayBuffer());
      throw failureOf({ status, header: (name) => headers.get(name) }, body, false);
    }
    reader = response.body!.getReader();
    const frames = new FrameTracker();
    for (;;) {
      cancelTimer();
      cancelTimer = transport.clock.after(quietMs, abort);
      const { done, value } = await reader.read();
      stop.signal.throwIfAborted();
      if (done) return frames.finish();
      // The time that the consumer takes does not count against the node.
      cancelTimer();
      const data = frames.push(value);
      if (data.byteLength > 0) yield data;
    }
  } catch (error) {
    if (signal?.aborted) {
      throw new CarillonError("cancelled", "Cannot read the backup: the caller cancelled it");
    }
    if (transport.closed) {
      throw new CarillonError("closed", "Cannot read the backup: this client has been closed");
    }
    if (stop.signal.aborted) {
      throw new CarillonError("timeout", "Cannot wait longer for the backup: the node has stopped sending", {
        retryable: true,
      });
    }
    if (error instanceof CarillonError) throw error;
    throw incomplete(`the connection to the node broke (${reasonOf(error)})`, error);
  } finally {
    cancelTimer();
    signal?.removeEventListener("abort", abort);
    reader?.cancel().catch(() => {});
  }
}

function incomplete(why: string, cause: unknown): CarillonError {
  return new CarillonError("unreachable", `Cannot read the backup: ${why}`, {
    retryable: true,
    facts: { why },
    cause,
  });
}

const endBlock = "E".charCodeAt(0);

/**
 * Follows the block boundaries, so that a stream that ends early or with an error throws instead of looking complete.
 * Checksums are left to the reader of the file.
 */
class FrameTracker {
  /** Bytes until the next block starts. */
  #skip = firstLine.length;
  #head: number[] = [];
  #sawEnd = false;
  /** The problem document that replaced a block, as far as it has arrived. */
  #problem: string | null = null;
  readonly #decoder = new TextDecoder();

  /** Returns the part of the chunk that belongs to the backup. */
  push(chunk: Uint8Array): Uint8Array {
    let at = 0;
    while (at < chunk.byteLength && this.#problem === null) {
      const skipped = Math.min(this.#skip, chunk.byteLength - at);
      if (skipped > 0) {
        this.#skip -= skipped;
        at += skipped;
      } else if (this.#head.length === 0 && chunk[at] === brace) this.#problem = "";
      else this.#pushHead(chunk[at++]!);
    }
    if (this.#problem !== null) this.#problem += this.#decoder.decode(chunk.subarray(at), { stream: true });
    return chunk.subarray(0, at);
  }

  finish(): void {
    if (this.#sawEnd && this.#skip === 0) return;
    const problem = problemOf(this.#problem ?? "", false);
    throw incomplete(problem?.message ?? "the node stopped before the end", problem ?? undefined);
  }

  #pushHead(byte: number): void {
    if (this.#head.length === 0 && byte === lineFeed) return;
    if (this.#head.push(byte) < headBytes) return;
    this.#sawEnd = this.#head[0] === endBlock;
    this.#skip = readU32(Uint8Array.from(this.#head), 1) + sumBytes;
    this.#head = [];
  }
}
