/** Lists and finds a consumer's dead jobs, and replays or discards one of them. It runs at a replica of the queue. */
import { CarillonError } from "../../core/errors.ts";
import { formatPosition } from "../../core/position.ts";
import type { CallOptions, ReadOptions, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { checkTimed } from "../call/time.ts";
import { orderFor, withoutConsistency } from "../log/find.ts";
import { dated } from "../log/record.ts";
import { queueService } from "../machines/command.ts";
import { generationOf } from "../machines/log/command.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { encodeClear } from "../machines/queue/clear.ts";
import type { Letters } from "../machines/queue/letters.ts";
import type { QueueResult } from "../machines/queue/machine.ts";
import { findLetters, readLetters } from "./dead_letters.ts";
import { parseJobKey } from "./job_key.ts";
import type { Letter } from "./letter.ts";
import { spanRecordsMax } from "./letter_index.ts";
import { LetterOwner } from "./letter_owner.ts";
import { passCleared, replayedJobOf } from "./replay.ts";

/** One call of `listDead` asks for at most this many pages. */
const pagesMax = 8;

export interface DeadJob {
  /** The job's offset, content and stored time, with the position of the letter. It is empty if the letter has no content. */
  readonly record: StoredRecord;
  readonly key: string;
  readonly appendedId?: string;
  readonly schedule?: string;
  readonly tries: number;
  readonly reason: string;
  readonly failedAtMs?: number;
}

export interface DeadPage {
  readonly jobs: DeadJob[];
  /** Absent on the last page. */
  readonly cursor?: string;
}

/** What is left to list of one dead-letter log. Its end is null until a page has been read. */
interface Stretch {
  readonly from: number;
  readonly end: number | null;
}

const logStart: Stretch = { from: 0, end: null };

type WantedJob = { readonly key: string } | { readonly id: string };

/** A letter that is dead at the cursor `before`. */
interface Match {
  readonly failures: string;
  readonly before: Letters;
  readonly letter: Letter;
  readonly job: DeadJob;
}

/** In the order of `replay`: the dead-letter logs by name, and the oldest letter of each first. The first job may exceed `bytes`. */
export async function listDead(
  context: Context,
  log: string,
  consumer: string,
  { cursor, limit, bytes }: {
    readonly cursor: string | undefined;
    readonly limit: number;
    readonly bytes: number;
  },
  options: ReadOptions | undefined,
): Promise<DeadPage> {
  const start = parseCursor(cursor);
  return await whileValid(context, log, consumer, options, async (owner) => {
    const jobs: DeadJob[] = [];
    let [pages, left] = [pagesMax, bytes];
    for (const failures of owner.deadLetterLogs().filter((name) => name >= start.failures)) {
      // The end is that of the first page, or a caller that replays jobs which fail again would never reach it.
      for (let { from, end } = failures === start.failures ? start : logStart; from < (end ?? Infinity);) {
        const cursorAt = (offset: number): string => `${offset}.${end ?? ""}.${failures}`;
        const isFull = (): boolean => jobs.length >= limit || jobs.length > 0 && left <= 0;
        if (pages-- === 0 || isFull()) return { jobs, cursor: cursorAt(from) };
        const before = owner.cursorIn(failures);
        const wanted = { log, consumer, failures, next: before.next, anchor: before.anchor, from, end };
        const page = await readLetters(context, { ...wanted, limit: spanRecordsMax }, options);
        end = page?.end ?? 0;
        for (const letter of page?.letters ?? []) {
          if (owner.isCleared(failures, letter, before)) continue;
          const job = await deadJobOf(context, owner, failures, letter);
          if (job === null) continue;
          if (isFull()) return { jobs, cursor: cursorAt(letter.at) };
          jobs.push(job);
          left -= job.record.bytes.byteLength + job.reason.length;
        }
        from = page?.next ?? 0;
      }
    }
    return { jobs };
  });
}

/** The newest letter that is still dead. */
export function findDead(
  context: Context,
  log: string,
  consumer: string,
  wanted: WantedJob,
  options: ReadOptions | undefined,
): Promise<DeadJob | null> {
  return whileValid(context, log, consumer, options, async (owner) => {
    return (await newestOf(context, owner, wanted, 1, options))[0]?.job ?? null;
  });
}

/** Replays or discards a dead job. If it has several letters, as after a seek, it is replayed once, and none stays dead. */
export async function clearDead(
  context: Context,
  log: string,
  consumer: string,
  key: string,
  { discard, ...given }: CallOptions & { readonly discard: boolean },
): Promise<{ readonly changed: boolean; readonly position: Version }> {
  const what = (): string => `${discard ? "discard" : "replay"} job ${key} of log "${log}"`;
  const options = withoutConsistency(given);
  checkTimed(context, what());
  for (;;) {
    const { owner, matches } = await whileValid(context, log, consumer, options, async (owner) => ({
      owner,
      matches: await newestOf(context, owner, { key }, 2, options),
    }));
    // The newest letter goes last, so that a repeat of an interrupted call still finds the job.
    const match = matches.at(-1);
    if (match === undefined) return { changed: false, position: formatPosition(owner.queue.replica.applied) };
    const { failures, before, letter, job } = match;
    const isLast = matches.length === 1;
    if (!discard && letter.content === null) throw withoutContent(what(), log, consumer, key);
    const replayed = isLast && !discard ? replayedJobOf(job.record, letter) : null;
    const { reply } = await orderFor<QueueResult>(context, log, {
      service: queueService,
      encode: ({ name }) => encodeClear(name, consumer, failures, before, letter, replayed),
      what,
      options: { ...options, generation: generationOf(owner.queue.name) },
    });
    if (reply.result.kind === "late") continue;
    // This only frees memory, and the next call or replay makes up for it.
    await passCleared(context, log, consumer, failures, options).catch((error: unknown) => {
      if (!(error instanceof CarillonError)) throw error;
    });
    if (isLast) return { changed: true, position: formatPosition(reply.position) };
  }
}

/** Repeats a read during which the queue has moved or was replaced. */
async function whileValid<T>(
  context: Context,
  log: string,
  consumer: string,
  options: ReadOptions | undefined,
  read: (owner: LetterOwner) => Promise<T>,
): Promise<T> {
  const what = (): string => `read the dead jobs of log "${log}"`;
  for (;;) {
    const owner = await LetterOwner.find(context, log, consumer, options, what);
    const result = await read(owner);
    if (owner.isValid) return result;
  }
}

/** Up to `count` dead letters of a job, the newest first. */
async function newestOf(
  context: Context,
  owner: LetterOwner,
  wanted: WantedJob,
  count: number,
  options: ReadOptions | undefined,
): Promise<readonly Match[]> {
  const { log, consumer } = owner;
  const only = "key" in wanted ? { offset: parseJobKey(wanted.key).offset } : { id: wanted.id };
  const matches: Match[] = [];
  for (const failures of owner.deadLetterLogs()) {
    const [before, enough] = [owner.cursorIn(failures), matches.length + count];
    const sought = { log, consumer, only, failures, next: before.next, anchor: before.anchor };
    for await (const letter of findLetters(context, sought, options)) {
      const job = owner.isCleared(failures, letter, before)
        ? null
        : await deadJobOf(context, owner, failures, letter);
      if (job === null || "key" in wanted && job.key !== wanted.key) continue;
      if (matches.push({ failures, before, letter, job }) === enough) break;
    }
  }
  return matches.sort((a, b) => (b.letter.failedAtMs ?? 0) - (a.letter.failedAtMs ?? 0)).slice(0, count);
}

async function deadJobOf(
  context: Context,
  owner: LetterOwner,
  failures: string,
  letter: Letter,
): Promise<DeadJob | null> {
  const record = await owner.recordOf(failures, letter, true);
  if (record === null) return null;
  const { appendedId, schedule, tries, reason } = letter;
  const failedAtMs = dated({ ...record, appendedAtMs: letter.failedAtMs }, context.times()).appendedAtMs;
  return {
    record,
    key: owner.keyOf(record),
    ...appendedId !== undefined && { appendedId },
    ...schedule !== undefined && { schedule },
    tries,
    reason,
    ...failedAtMs !== undefined && { failedAtMs },
  };
}

function parseCursor(cursor: string | undefined): Stretch & { readonly failures: string } {
  if (cursor === undefined) return { ...logStart, failures: "" };
  const [, from, end, failures] = /^(\d{1,15})\.(\d{0,15})\.([\w./-]{1,128})$/.exec(cursor) ?? [];
  if (from !== undefined) return { from: Number(from), end: end ? Number(end) : null, failures: failures! };
  throw new CarillonError(
    "bad-request",
    "Cannot use this cursor: it is malformed. Pass the cursor of the previous page unchanged, or none",
    { facts: { parameter: "cursor" } },
  );
}

function withoutContent(what: string, log: string, consumer: string, key: string): CarillonError {
  return new CarillonError(
    "bad-request",
    `Cannot ${what}: its dead letter has no content, because the record was trimmed or corrupt when the job failed. ` +
      "Nothing was changed. Cancel the job to discard the letter",
    { facts: { log, consumer, key } },
  );
}
