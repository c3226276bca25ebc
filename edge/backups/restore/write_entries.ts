/** Writes entries to a cluster in bulk. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import type { Carillon } from "../../../services/api.ts";
import { encodeResponse } from "../../codec/cbor_response.ts";
import { type NewEntry, remainingTtl } from "../../formats/entries.ts";
import { failureOf } from "../../requests/failure.ts";
import { lendToken } from "../../requests/next_hop.ts";
import { globalPlatform } from "../../requests/platform.ts";
import { joined } from "../../util/text.ts";
import type { Platform, Timers } from "../../util/timer.ts";
import { retriesOn } from "./retry.ts";

export interface Written {
  readonly written: number;
  /** Skipped because their keys existed. */
  readonly existing: number;
  /** Skipped because they had expired. Absent if there were none. */
  readonly ended?: number;
}

export interface EntryOptions {
  /** Keep existing keys unchanged. */
  readonly keep: boolean;
  readonly timeoutMs?: number;
  /** Default: the global one, as for a client. */
  readonly platform?: Platform;
}

const defaultTimeoutMs = 10_000;
/** Limit per request. Larger batches are not faster, and a node accepts at most 2 MiB. */
const batchBytes = 512 << 10;
const batchEntries = 1_000;
/** Number of concurrent single writes. */
const singles = 32;

/** Whether this many bytes and entries are too much for one request. */
export function isOverfull(bytes: number, entries: number): boolean {
  return bytes > batchBytes || entries > batchEntries;
}

/**
 * Retries transient errors. If it throws, some entries may have been written; it is safe to write all of them again.
 */
export async function writeEntries(
  carillon: Carillon,
  entries: readonly NewEntry[],
  options: EntryOptions,
): Promise<Written> {
  const { platform = globalPlatform } = options;
  const { clock } = platform;
  let [written, existing, ended] = [0, 0, 0];
  let size = entries.length;
  for (let next = 0; next < entries.length; next += size) {
    const result = await retriesOn(platform)(async () => {
      const part = entries.slice(next, next + size);
      return await writeTogether(carillon, bodyOf(part), options, clock).catch((error: unknown) => {
        // A replica admits each forwarded entry by itself, and a busy one never has room for all.
        if (isShed(error) && size > singles) size = Math.ceil(size / 2);
        throw error;
      });
    }).catch((error: unknown) => {
      if (written === 0 || !(error instanceof CarillonError)) throw error;
      throw extended(error, { remark: ` (an earlier request has written ${written} entries)` }, {
        outcome: "unknown",
      });
    });
    written += result.written;
    existing += result.existing;
    ended += result.ended ?? 0;
  }
  return { written, existing, ...ended > 0 && { ended } };
}

function bodyOf(entries: readonly NewEntry[]): Uint8Array {
  return joined(
    entries.map(({ key, type, bytes, expiresAtMs }) =>
      encodeResponse({ key, type, bytes, ...(expiresAtMs === undefined ? {} : { expiresAtMs }) })
    ),
  );
}

/** Whether the request was admitted, and some of its entries were not. */
function isShed(error: unknown): boolean {
  return error instanceof CarillonError && error.code === "overloaded" && "written" in error.facts;
}

async function writeTogether(
  carillon: Carillon,
  body: Uint8Array,
  { keep, timeoutMs = defaultTimeoutMs }: EntryOptions,
  clock: Timers,
): Promise<Written> {
  const stop = new AbortController();
  const { signal } = stop;
  const request = new Request("http://node/v1/kv", {
    method: "POST",
    headers: {
      "content-type": "application/cbor-seq",
      "carillon-timeout": `${timeoutMs}ms`,
      ...(keep ? { "if-none-match": "*" } : {}),
    },
    body: body as Uint8Array<ArrayBuffer>,
    signal,
  });
  const cancelTimer = clock.after(2 * timeoutMs, () => stop.abort());
  try {
    const response = await carillon.fetch(lendToken(request));
    const bytes = new Uint8Array(await response.arrayBuffer());
    if (response.status === 200) return JSON.parse(new TextDecoder().decode(bytes)) as Written;
    throw failureOf({ status: response.status, header: (name) => response.headers.get(name) }, bytes, true);
  } catch (error) {
    if (!signal.aborted) throw error;
    throw new CarillonError("timeout", `Cannot wait longer than ${2 * timeoutMs} ms for a response`, {
      outcome: "unknown",
      retryable: true,
      cause: error,
    });
  } finally {
    cancelTimer();
  }
}

/** Sends each entry to a node that replicates its group. Does not retry. */
export async function writeSingly(
  { kv }: Pick<Carillon, "kv">,
  entries: readonly NewEntry[],
  { keep, timeoutMs = defaultTimeoutMs }: EntryOptions,
  nowMs: () => number,
): Promise<Written> {
  let written = 0;
  let ended = 0;
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < entries.length) {
      const entry = entries[next++]!;
      const expiry = remainingTtl(entry, nowMs());
      if (expiry === null) {
        ended++;
        continue;
      }
      const options = { timeoutMs, ...expiry };
      const result = keep
        ? await kv.insert(entry.key, entry, options)
        : await kv.put(entry.key, entry, options);
      if (result.ok) written++;
    }
  };
  await Promise.all(Array.from({ length: singles }, write));
  const left = ended === 0 ? {} : { ended };
  return { written, existing: entries.length - written - ended, ...left };
}
