/** Finds the job of one consumer by its key or its id. */
import type { JobInfo, ReadOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { plainName } from "../../machines/log/command.ts";
import { deadLetterLogsOf, lettersOf } from "../../machines/queue/letters.ts";
import { liveJob } from "../../machines/queue/one_job.ts";
import { tableOf } from "../../machines/queue/tables.ts";
import { findDead } from "../dead_jobs.ts";
import { storedId } from "../delays.ts";
import { parseJobKey } from "../job_key.ts";
import type { QueueReader } from "./job_info.ts";

export type Wanted = { readonly key: string } | { readonly id: string };

/** Replays and failures of other jobs also repeat a search, and may continue for hours. */
const searchesMax = 5;

/** Null if it is neither unfinished nor dead. */
export async function findJob(
  context: Context,
  reader: QueueReader,
  consumer: string,
  wanted: Wanted,
  options: ReadOptions | undefined,
): Promise<JobInfo | null> {
  for (let left = searchesMax - 1;; left--) {
    const before = turnoverOf(reader, consumer);
    const live = await findLive(reader, consumer, wanted);
    if (live !== null) return live;
    const dead = await findDead(context, plainName(reader.found.name), consumer, wanted, options);
    if (dead !== null) return reader.describeDead(consumer, dead);
    // It may have been replayed between the two lookups, and may even have failed again.
    const replayed = await findLive(reader, consumer, wanted);
    const after = turnoverOf(reader, consumer);
    if (replayed !== null || left === 0 || after.rounds === before.rounds || after.failed === before.failed) {
      return replayed;
    }
  }
}

/** `rounds` rises with each replay of the consumer's jobs, and `failed` with each dead letter. */
function turnoverOf(
  { found: { name }, queues }: QueueReader,
  consumer: string,
): { readonly rounds: number; readonly failed: number } {
  const rounds = deadLetterLogsOf(queues.rows, name, consumer)
    .reduce((sum, failures) => sum + lettersOf(queues.rows, name, consumer, failures).round, 0);
  return { rounds, failed: queues.consumer(name, consumer)?.failed ?? 0 };
}

async function findLive(reader: QueueReader, consumer: string, wanted: Wanted): Promise<JobInfo | null> {
  const queue = reader.current;
  const offset = "key" in wanted
    ? parseJobKey(wanted.key).offset
    : queue.state.rows.get(tableOf(queue.log, "offsets"), storedId(wanted.id))?.numbers[0];
  const live = offset === undefined ? undefined : liveJob(queue, consumer, offset);
  const job = live === undefined ? null : await reader.describe(consumer, live);
  // The key may be from a deleted log, or from a history that a restore has replaced.
  return "key" in wanted && job?.key !== wanted.key ? null : job;
}
