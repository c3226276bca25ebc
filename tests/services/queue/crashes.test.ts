/** Takes that count crashes, and the settlements `start` and `postpone`: at the replica, forwarded, and over HTTP. */
import { describe, expect, test } from "bun:test";
import type { Job, TakeOptions } from "../../../services/api.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

const counting = { countCrashes: true, leaseMs: 500, maxTries: 2 };
const shown = (jobs: readonly Job[]): string[] =>
  jobs.map((job) => `${job.text()}: try ${job.tries}, ${job.crashes ?? "no"} crashes`);

async function start(...args: Parameters<typeof startQueue>) {
  const queue = await startQueue(...args);
  const afterCrash = async (options?: TakeOptions): Promise<readonly Job[]> => {
    await queue.cluster.sleep(600);
    return await queue.take({ ...counting, ...options });
  };
  const reasons = async (): Promise<string[]> =>
    (await queue.carillon.log("jobs-failed").read()).records.map((one) =>
      one.json<{ reason: string }>().reason
    );
  return Object.assign(queue, { afterCrash, reasons });
}

describe.each([["embedded", "eu1"], ["client", "us1"]] as const)("%s at %s", (front, node) => {
  test("only the job that was started in each crash becomes a dead letter", async () => {
    await using queue = await start(front, node);
    const { log, consumer, take, afterCrash, reasons } = queue;
    await log.appendAll(["bad", "good"]);
    const first = await take(counting);
    expect(shown(first)).toEqual(["bad: try 1, no crashes", "good: try 1, no crashes"]);
    expect(shown(await afterCrash())).toEqual(["bad: try 2, 1 crashes", "good: try 2, 1 crashes"]);
    await log.append("new");
    let jobs = await afterCrash();
    expect(shown(jobs)).toEqual([
      "bad: try 3, 2 crashes",
      "good: try 3, 2 crashes",
      "new: try 1, no crashes",
    ]);
    expect(jobs[0]!.key).toEqual(expect.stringMatching(/^0-/));
    await consumer.settle({ start: [jobs[0]!.id], extend: [jobs[1]!.id], done: [jobs[2]!.id], leaseMs: 500 });
    jobs = await afterCrash();
    expect(shown(jobs)).toEqual(["bad: try 4, 3 crashes", "good: try 3, 2 crashes"]);
    await consumer.settle({ start: [jobs[0]!.id], leaseMs: 500 });
    await consumer.settle({ extend: [jobs[0]!.id], leaseMs: 500 });
    expect(shown(await afterCrash())).toEqual(["good: try 3, 2 crashes"]);
    expect(await reasons()).toEqual([
      expect.stringMatching(
        /^handed out \d times, and never finished; its worker ended or its lease expired 4 times in a row$/,
      ),
    ]);
  });

  test("a postponed job waits, and keeps its attempt, also if the settlement is repeated", async () => {
    await using queue = await start(front, node);
    const { log, consumer, take, cluster } = queue;
    await log.append("a");
    await consumer.settle({ retry: [(await take())[0]!.id] });
    const postpone = [(await take())[0]!.id];
    for (const afterMs of [1_000, 60_000]) {
      expect((await consumer.settle({ postpone, afterMs })).lost).toEqual([]);
    }
    expect(await take()).toEqual([]);
    expect(await consumer.info()).toMatchObject({ waiting: 1, delayed: 1, leased: 0 });
    await cluster.sleep(1_100);
    expect(shown(await take())).toEqual(["a: try 2, no crashes"]);
    expect((await consumer.settle({ postpone })).lost).toEqual(postpone);
    expect(await consumer.info()).toMatchObject({ retried: 1 });
  });
});

test("a release keeps the crashes, a retry or postponement resets them, and none makes a job spent", async () => {
  await using queue = await start("embedded", "eu1");
  const { log, consumer, take, afterCrash } = queue;
  await log.appendAll(["released", "retried", "postponed"]);
  await take(counting);
  await afterCrash();
  const [release, retry, postpone] = (await afterCrash()).map(({ id }) => [id]);
  await consumer.settle({ release: release!, retry: retry!, postpone: postpone! });
  expect(shown(await take(counting))).toEqual([
    "released: try 3, 2 crashes",
    "retried: try 2, no crashes",
    "postponed: try 2, no crashes",
  ]);
  expect(shown(await afterCrash())[0]).toBe("released: try 3, 2 crashes");
});

test.each([[1, 1], [6, 6], [0, Infinity]])(
  "with maxTries %d, a job that always crashes runs %d times",
  async (maxTries, runs) => {
    await using queue = await start("embedded", "eu1");
    await queue.log.append("bad");
    let count = 0;
    for (let job; count < 8 && ([job] = await queue.afterCrash({ maxTries }))[0] !== undefined; count++) {
      await queue.consumer.settle({ start: [job!.id], leaseMs: 500 });
    }
    expect(count).toBe(Math.min(runs, 8));
  },
);

test("crashes and starts survive a move and a restart", async () => {
  await using queue = await start("client", "eu1", { durability: "sync" });
  const { log, consumer, cluster, take, afterCrash } = queue;
  await log.appendAll(["started", "unstarted"]);
  await take(counting);
  await afterCrash();
  await consumer.settle({ start: [(await afterCrash())[0]!.id], leaseMs: 500 });
  await moveLog(cluster, "jobs", "us");
  await cluster.stop("us1");
  await cluster.open("us1");
  await cluster.ready();
  expect(shown(await afterCrash())).toEqual(["started: try 4, 3 crashes", "unstarted: try 3, 2 crashes"]);
});

test("a new consumer gets the delayed jobs that retention has passed, but not another's postponed ones", async () => {
  await using queue = await start("embedded", "eu1");
  const { log, consumer, take } = queue;
  await log.append("delayed", { delayMs: 86_400_000 });
  await log.appendAll(["postponed", "last"]);
  const [postponed, last] = await take();
  await consumer.settle({ postpone: [postponed!.id], done: [last!.id], afterMs: 86_400_000 });
  await log.retain({ records: 1 });
  await until("retention has passed both", async () => (await log.info()).first === 2);
  await log.create({ consumers: ["new"] });
  expect(await log.consumer("new").info()).toMatchObject({ waiting: 2, delayed: 1 });
});
