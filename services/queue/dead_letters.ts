/** Counts and reads the dead letters of one consumer. Their log may be in another group, and may be shared with other queues. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { type PeerCall, peerCall } from "../call/peers/operations.ts";
import { followingRedirects } from "../call/peers/redirects.ts";
import { find, findToRead, type Found, hasArrived, knownLog } from "../log/find.ts";
import { type Homed, plainName } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { type Cursor, deadLetterLogsOf, lettersOf } from "../machines/queue/letters.ts";
import { Hash } from "../memory/hash.ts";
import { fromBase64, utf8OrNull } from "../memory/text.ts";

const pageRecords = 1_000;
const pageBytes = 256 << 10;

/** Those that are neither replayed nor discarded, but no more than their logs are known to hold. */
export function deadLetterCount(
  context: Context,
  { name: log, home }: Pick<Homed, "name" | "home">,
  consumer: string,
): number {
  const { rows } = context.replicas.queue(home).machine;
  let count = 0;
  for (const failures of deadLetterLogsOf(rows, log, consumer)) {
    const { total, cleared } = lettersOf(rows, log, consumer, failures);
    const listed = knownLog(context, failures);
    if (listed === undefined && knownLog(context, plainName(log)) !== undefined) continue;
    count += Math.min(
      Math.max(0, total - cleared),
      listed === undefined ? Infinity : recordsIn(context, listed),
    );
  }
  return count;
}

/** Infinity if this node cannot tell. */
function recordsIn(context: Context, log: Homed): number {
  const machine = context.replicas.logs.get(log.home)?.machine;
  if (machine === undefined || machine.isElsewhere(log.name) || !hasArrived(context, log)) return Infinity;
  const { first, next } = machine.extent(log.name);
  return next - first;
}

export interface WantedLetters extends Pick<Cursor, "next" | "anchor"> {
  readonly log: string;
  readonly consumer: string;
  readonly failures: string;
  readonly limit: number;
  /** The `end` of the first page. Jobs that fail again during a replay must not prolong it. */
  readonly end: number | null;
}

export interface LetterPage extends Pick<Cursor, "next" | "anchor"> {
  /** The failed records, each with its offset in the queue, and the position and time of its letter. */
  readonly jobs: readonly StoredRecord[];
  /** The number of letters without content. */
  readonly empty: number;
  readonly end: number;
}

/** Null if the dead-letter log does not exist. */
export async function readLetters(
  context: Context,
  wanted: WantedLetters,
  options: CallOptions | undefined,
): Promise<LetterPage | null> {
  const what = reading(wanted);
  try {
    return await followingRedirects(context, what, options, async () => {
      const { home } = await find(context, wanted.failures, options);
      return await context.peers.call(lettersCall, [home], wanted, { what, options });
    });
  } catch (error) {
    if (error instanceof CarillonError && error.code === "not-found") return null;
    throw error;
  }
}

const lettersCall: PeerCall<WantedLetters, LetterPage> = peerCall(
  "queue.letters",
  async (context, wanted, options) => {
    for (;;) {
      const log = await findToRead(context, wanted.failures, options, reading(wanted));
      const { first } = log.machine.extent(log.name);
      const { restoredAt } = log.replica;
      const [page] = await Promise.allSettled([pageOf(log, wanted)]);
      // A trim, a move or a deletion may have taken records from under the reads.
      if (log.machine.refusal(log.name) !== null || log.machine.extent(log.name).first !== first) continue;
      // A checkpoint may have another history.
      if (log.replica.restoredAt !== restoredAt) continue;
      if (page.status === "rejected") throw page.reason;
      return page.value;
    }
  },
);

async function pageOf({ name, machine }: Found, wanted: WantedLetters): Promise<LetterPage> {
  const { first, next: tail } = machine.extent(name);
  const recordAt = async (offset: number): Promise<StoredRecord | undefined> =>
    offset < tail ? (await machine.read(name, offset, 1, Infinity))[0] : undefined;
  const end = Math.min(wanted.end ?? tail, tail);
  const continues = wanted.next >= first && wanted.next <= tail &&
    (wanted.next === first || wanted.anchor === "" ||
      wanted.anchor === anchorOf((await recordAt(wanted.next - 1))!));
  const start = continues ? { next: wanted.next, anchor: wanted.anchor } : { next: first, anchor: "" };
  const jobs: StoredRecord[] = [];
  let empty = 0;
  let last: StoredRecord | undefined;
  const count = Math.min(pageRecords, end - start.next);
  for (const record of count > 0 ? await machine.read(name, start.next, count, pageBytes) : []) {
    if (jobs.length >= wanted.limit) break;
    if (record.offset === last?.offset) continue;
    const letter = letterIn(record);
    const original = letter?.follows === true ? await recordAt(record.offset + 1) : undefined;
    last = original ?? record;
    if (letter?.log !== wanted.log || letter.consumer !== wanted.consumer) continue;
    const [{ offset, type }, bytes] = [letter, original?.bytes ?? bytesIn(letter)];
    if (bytes === null || typeof type !== "string" || !/^[^\u0100-\uffff]{0,255}$/.test(type)) empty++;
    else jobs.push({ ...record, offset, type, bytes });
  }
  return {
    ...last === undefined ? start : { next: last.offset + 1, anchor: anchorOf(last) },
    jobs,
    empty,
    end,
  };
}

/** As `failureOf` writes it, but anyone with the right `append` may have. */
type Letter =
  & { readonly offset: number }
  & Partial<Record<"log" | "consumer" | "type" | "text" | "base64" | "follows", unknown>>;

function letterIn({ bytes }: StoredRecord): Letter | null {
  try {
    const letter = JSON.parse(utf8OrNull(bytes) ?? "") as Letter;
    return Number.isSafeInteger(letter.offset) && letter.offset >= 0 ? letter : null;
  } catch {
    return null;
  }
}

function bytesIn({ text, base64 }: Letter): Uint8Array | null {
  if (typeof text === "string") return new TextEncoder().encode(text);
  return typeof base64 === "string" ? fromBase64(base64) : null;
}

export function anchorOf({ bytes }: Pick<StoredRecord, "bytes">): string {
  return new Hash().bytes(bytes).digest();
}

function reading({ failures }: WantedLetters): () => string {
  return () => `read the dead letters in log "${failures}"`;
}
