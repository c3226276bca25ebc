/** Nothing drops an unfinished job that the caller has not named. */
import { describe, expect, test } from "bun:test";
import { failure } from "../../harness/failure.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

const hourMs = 3_600_000;
const refusal = (unfinished: number, dead = 0) => ({
  code: "bad-request",
  outcome: "none",
  facts: { unfinished, dead },
});

test.each([{ records: 1 }, { bytes: 1 }, { ageMs: 1_000 }])(
  "the retention %j waits for the first consumer of a log with jobs",
  async (retention) => {
    await using queue = await startQueue("client", "eu1");
    const { carillon, cluster } = queue;
    const big = "x".repeat(70_000);
    const logs = ["delay", "id", "txn", "schedule", "later", "plain"].map((name) => carillon.log(name));
    const [delay, id, , schedule, later, plain] = logs;
    for (const log of logs) await log.create({ group: "eu", ...log !== later && { retention } });
    await delay!.append("job", { delayMs: 100 });
    await id!.append("job", { id: "a" });
    await carillon.txn().append("txn", "job", { delayMs: 1_000 }).commit();
    await schedule!.schedule("s", { everyMs: 1_000 }, "job");
    await later!.append("job", { dueAt: Date.now() + 1_000 });
    await cluster.sleep(1_500);
    // This drops the row of the first delay, which has ended.
    await delay!.append("another", { delayMs: hourMs });
    for (const log of logs) for (const _ of [1, 2, 3]) await log.append(big);
    await later!.retain(retention);
    await moveLog(cluster, "id", "us");
    await until("the plain log is trimmed", async () => (await plain!.info()).first > 0);
    await cluster.sleep(10_000);
    for (const log of logs.slice(0, -1)) {
      expect(await log.info()).toMatchObject({ first: 0, awaitsConsumer: true });
      const { jobs: [job] } = await log.consumer("w").take({ limit: 1 });
      expect(job!.text()).toBe("job");
    }
    await id!.consumer("w").seek("tail-0", { insist: true });
    await until("retention has resumed", async () => (await id!.info()).first > 0);
  },
);

describe.each([["embedded", "eu1"], ["embedded", "us1"], ["client", "us1"]] as const)(
  "%s at %s",
  (front, node) => {
    test("a trim is refused while it would drop jobs", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.appendAll(["done", "running"]);
      await log.append("delayed", { delayMs: hourMs });
      await log.append("cancelled", { id: "c" });
      await log.append("waiting");
      await log.cancel("c");
      await consumer.settle({ done: [(await take({ limit: 2 }))[0]!.id] });
      expect((await log.trim(1)).first).toBe(1);
      expect(await failure(log.trim(2))).toMatchObject(refusal(1));
      expect(await failure(log.trim(5))).toMatchObject(refusal(3));
      expect(await failure(log.trim(6))).toMatchObject({ code: "past-tail" });
      expect((await log.trim(5, { insist: true })).first).toBe(5);
      expect((await log.delete()).existed).toBe(true);
    });

    test("a job that retention has passed stops a trim, a seek, a forget and a deletion", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.append("delayed", { delayMs: hourMs });
      await log.appendAll(["a", "b", "c"]);
      await consumer.settle({ done: (await take()).map(({ id }) => id) });
      await log.retain({ records: 2 });
      await until("retention has passed it", async () => (await log.info()).first === 2);
      for (
        const call of [() => log.trim(3), () => consumer.seek(3), () => consumer.forget(), () => log.delete()]
      ) {
        expect(await failure(call())).toMatchObject(refusal(1));
      }
      await consumer.seek(2);
      await consumer.seek("tail-0", { unfinished: [0] });
      expect(await consumer.info()).toMatchObject({ waiting: 1, needed: 0 });
      await consumer.forget({ insist: true });
      expect((await log.delete()).existed).toBe(true);
    });

    test("a seek past a backlog is refused only for the jobs in it that are still delayed", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer } = queue;
      await log.append("waiting");
      await log.append("due", { delayMs: 100 });
      await log.append("delayed", { delayMs: hourMs });
      await log.append("cancelled", { delayMs: hourMs, id: "c" });
      await log.append("hastened", { delayMs: hourMs, id: "h" });
      await log.cancel("c");
      await log.runJob((await log.jobs({ id: "h" })).jobs[0]!.key);
      await until("one is due", async () => (await consumer.info()).delayed === 1);
      expect(await failure(consumer.seek("tail-0"))).toMatchObject(refusal(1));
      await consumer.seek("tail-0", { unfinished: [2] });
      expect(await consumer.info()).toMatchObject({ waiting: 1, needed: 2 });
    });

    test("a refused deletion counts dead jobs, and leaves its idempotency key unused", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.appendAll(["dead", "waiting"]);
      await consumer.settle({ fail: [(await take({ limit: 1 }))[0]!.id], reason: "no" });
      const once = { idempotencyKey: "once" };
      expect(await failure(log.delete(once))).toMatchObject(refusal(1, 1));
      expect(await log.delete({ ...once, insist: true })).toEqual({
        existed: true,
        position: expect.any(String),
      });
      await log.create({ group: "eu" });
      await log.append("without a consumer", { delayMs: hourMs });
      expect((await log.delete(once)).replayed).toBe(true);
      expect(await failure(log.delete())).toMatchObject(refusal(1));
    });
  },
);

test("the command line and HTTP name what insists, and an export has the jobs or fails", async () => {
  await using queue = await startQueue("client", "eu1");
  const { log, cluster } = queue;
  const run = (line: string) => cluster.carillon("eu1", line.split(" "));
  const checkExport = async (): Promise<void> => {
    expect(await run("log read jobs --ndjson")).toMatchObject({
      code: 2,
      stdout: expect.not.stringContaining("offset"),
      stderr: expect.stringContaining("add --jobs to export those too, or --records-only"),
    });
    expect((await run("log read jobs --ndjson --records-only")).stdout).toContain("delayed");
  };
  await log.append("delayed", { delayMs: hourMs });
  await checkExport();
  for (
    const line of ["log trim jobs 1", "log delete jobs", "queue seek jobs w tail-0", "queue forget jobs w"]
  ) {
    expect((await run(line)).stderr).toContain(
      "would drop 1 unfinished job. Nothing was changed. To drop jobs, add --insist",
    );
  }
  expect((await run("queue forget jobs w --insist")).code).toBe(0);
  await checkExport();
  const remove = (query: string) => fetch(`${cluster.url("eu1")}/v1/logs/jobs${query}`, { method: "DELETE" });
  expect(await (await remove("")).text()).toContain("?insist=1");
  expect(await (await remove("?insist=1")).json()).toMatchObject({ existed: true });
});
