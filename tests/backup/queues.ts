/** A queue with a job in each state, for the tests of whatever copies it. */
import { expect } from "bun:test";
import { readBackup } from "../../edge/backups/file/content.ts";
import { Restore } from "../../edge/backups/restore/restore.ts";
import type { Queue } from "../../services/api.ts";
import { fra } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { until } from "../harness/until.ts";

export const yearMs = 365 * 86_400_000;
export const queue = { consumers: ["w"], retention: { records: 1 } };

/** Finishes the jobs that are due. */
export async function drain(log: Queue, name = "w"): Promise<string[]> {
  const { jobs } = await log.consumer(name).take({ limit: 1_000 });
  if (jobs.length > 0) await log.consumer(name).settle({ done: jobs.map(({ id }) => id) });
  return jobs.map((job) => job.text());
}

/** Leaves five unfinished jobs, of which retention has passed two. */
export async function fill(log: Queue, hasDead = true): Promise<void> {
  const consumer = log.consumer("w");
  const take = async () => (await consumer.take()).jobs.map(({ id }) => id);
  await log.create(queue);
  await log.append("kept", { id: "kept", delayMs: yearMs });
  await log.append("retried");
  await consumer.settle({ retry: await take(), afterMs: yearMs });
  await log.append("dead");
  await consumer.settle(hasDead ? { fail: await take(), reason: "no" } : { done: await take() });
  await log.append("finished");
  await drain(log);
  await until("retention has passed the waiting jobs", async () => (await log.info()).first === 3);
  await log.retain({ records: 6 });
  await log.append("delayed", { id: "delayed", delayMs: yearMs });
  await log.append("unreached");
  await log.append("cancelled", { id: "cancelled" });
  await log.cancel("cancelled");
  await log.append("last");
  await log.retain(queue.retention);
}

/** What a copy must preserve, by offset. Attempts start anew, so a job in back-off becomes a delayed one. */
export async function jobsOf(log: Queue) {
  const { jobs } = await log.jobs({ consumer: "w" });
  return jobs.toSorted((a, b) => a.offset - b.offset).map((job) => ({
    text: job.text(),
    key: job.key,
    id: job.appendedId,
    schedule: job.schedule,
    state: job.state === "backing-off" ? "delayed" : job.state,
    dueAt: job.state === "waiting" ? 0 : Math.floor((job.dueAtMs ?? 0) / 1_000),
  }));
}

export async function saved(cluster: Cluster): Promise<string> {
  const file = `${cluster.directory(fra)}.backup`;
  expect(await cluster.carillon(fra, ["backup", "save", file])).toMatchObject({ code: 0 });
  return file;
}

/** `change` may fail or replace each call of `restoreJobs`. */
export async function restoreWith(
  cluster: Cluster,
  file: string,
  keep: boolean,
  change: (number: number, page: Uint8Array) => Uint8Array,
): Promise<readonly string[]> {
  let calls = 0;
  const client = await cluster.client(fra);
  const log = (name: string): Queue => {
    const one = client.log(name);
    const restoreJobs = one.restoreJobs.bind(one);
    return Object.assign(one, { restoreJobs: (page: Uint8Array) => restoreJobs(change(calls++, page)) });
  };
  const writeEntries = () => Promise.resolve({ written: 0, existing: 0 });
  const run = new Restore({ log }, { keep, groups: ["fra"], writeEntries, withRetries: (work) => work() });
  await run.run(readBackup(Bun.file(file).stream(), "it"));
  return [...run.problems.values()];
}
