/** Where lookups and changes of single jobs meet replays, counts and deleted consumers. */
import { expect, spyOn, test } from "bun:test";
import * as deadJobs from "../../../services/queue/dead_jobs.ts";
import { failure } from "../../harness/failure.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startQueue } from "./job_kit.ts";

onVirtualTime();

test("a replay delivers a job that was cancelled after a seek", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take, texts } = queue;
  await log.append("job");
  const [job] = await take();
  await consumer.settle({ fail: [job!.id] });
  await consumer.seek(0);
  expect(await log.cancelJob(job!.key!)).toMatchObject({ changed: true, state: "waiting" });
  expect(await log.replayJob(job!.key!)).toMatchObject({ changed: true, state: "dead" });
  expect(await texts()).toEqual(["job"]);
});

test("a job that was cancelled by its key is not overdue", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, cluster } = queue;
  await log.append("plain");
  await log.append("delayed", { delayMs: 1_000 });
  await cluster.sleep(60_000);
  for (const { key } of (await log.jobs()).jobs) await log.cancelJob(key);
  const idle = await consumer.info();
  await log.append("new");
  const { oldestDueMs } = await consumer.info();
  expect([idle.waiting, idle.oldestDueMs, oldestDueMs! < 30_000]).toEqual([0, undefined, true]);
});

test("a listing of all consumers continues after one that is forgotten meanwhile", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log } = queue;
  await log.append("job");
  const { listDead } = deadJobs;
  using spy = spyOn(deadJobs, "listDead");
  const forgetting = async (): Promise<void> => {
    await log.consumer("a").seek(0);
    spy.mockImplementationOnce((...args) =>
      log.consumer("a").forget({ insist: true }).then(() => listDead(...args))
    );
  };
  await forgetting();
  expect((await log.jobs()).jobs).toMatchObject([{ consumer: "a" }, { consumer: "w" }]);
  await forgetting();
  expect(await failure(log.jobs({ consumer: "a" }))).toMatchObject({ code: "not-found" });
});

test("the lookup of a finished job ends although other jobs keep being replayed and failing", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take } = queue;
  await log.appendAll(["finished", "fails"]);
  const [finished, fails] = await take();
  await consumer.settle({ done: [finished!.id], fail: [fails!.id] });
  const { findDead } = deadJobs;
  let rounds = 0;
  using _ = spyOn(deadJobs, "findDead").mockImplementation(async (...args) => {
    if (++rounds > 20) throw new Error("the lookup does not end");
    await log.replay("w");
    await consumer.settle({ fail: (await take()).map(({ id }) => id) });
    return await findDead(...args);
  });
  expect((await log.jobs({ key: finished!.key })).jobs).toEqual([]);
});

test("a letter that claims the next record as its original does not show another writer's", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take, carillon } = queue;
  await log.appendAll(["dead", "finished"]);
  const [dead, finished] = await take();
  await consumer.settle({ fail: [dead!.id], done: [finished!.id] });
  const letter = { log: "jobs", consumer: "w", offset: 1, type: "", appendedAtMs: 5, follows: true };
  for (const text of [JSON.stringify(letter), "of another tenant"]) {
    await carillon.log("jobs-failed").append(text);
  }
  expect((await log.jobs()).jobs.map((job) => job.text())).toEqual(["dead", ""]);
});

test("a restore that parts a large job from its letter keeps it dead, with its content", async () => {
  await using queue = await startQueue("embedded", "eu1", { durability: "sync" });
  const { log, consumer, take, carillon, cluster } = queue;
  await log.append("x".repeat(1 << 20));
  await consumer.settle({ fail: [(await take())[0]!.id] });
  const file = `${cluster.directory("eu1")}.backup`;
  expect(await cluster.carillon("eu1", ["backup", "save", file])).toMatchObject({ code: 0 });
  for (const name of ["jobs", "jobs-failed"]) await carillon.log(name).delete({ insist: true });
  expect(await cluster.carillon("eu1", ["backup", "restore", file])).toMatchObject({ code: 0 });
  const [letter] = (await carillon.log("jobs-failed").read({ from: 0 })).records;
  const [original] = (await carillon.log("jobs-failed").read({ from: 1 })).records;
  expect(letter!.position).not.toBe(original!.position);
  expect((await log.jobs()).jobs.map((job) => [job.state, job.bytes().length])).toEqual([["dead", 1 << 20]]);
});

test("at a quota, only the changes that take no memory pass", async () => {
  await using queue = await startQueue("client", "eu1");
  const { carillon, cluster } = queue;
  const log = carillon.log("t/a/jobs");
  const consumer = log.consumer("w");
  await log.create({ group: "eu", consumers: ["w"] });
  await log.appendAll(["retried", "dead", "unreached"]);
  const [retried, dead] = (await consumer.take({ limit: 2 })).jobs;
  await consumer.settle({ retry: [retried!.id], afterMs: 3_600_000, fail: [dead!.id] });
  const [unreached] = (await log.jobs({ state: "waiting" })).jobs;
  await carillon.admin.setQuota("t/*/", { keyMemory: 1 });
  await cluster.sleep(5_000);
  for (const { key } of [unreached!, dead!]) {
    expect(await failure(log.cancelJob(key!))).toMatchObject({
      facts: { quota: "keyMemory" },
      outcome: "none",
    });
  }
  expect([await log.cancelJob(retried!.key!), await log.replay("w", { discard: true })])
    .toMatchObject([{ changed: true }, { count: 1 }]);
});
