/** Transactions that create, cancel and acknowledge jobs. No node has both groups, and the queues are in `eu`. */
import { expect, test } from "bun:test";
import type { JobTxn, Transaction, Txn } from "../../../services/api.ts";
import { open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "../queue/job_kit.ts";

onVirtualTime();

const entrances = [
  ["embedded", "eu1", "eu/n"],
  ["embedded", "us1", "eu/n"],
  ["client", "eu1", "us/n"],
  ["client", "us1", "us/n"],
] as const;

slow.test.each(entrances)(
  "only a running lease commits, and once (%s at %s, %s)",
  async (front, node, key) => {
    await using scene = await startQueue(front, node);
    const { cluster, carillon, log, consumer, take } = scene;
    await log.append("job");
    const [expired] = await take({ leaseMs: 100 });
    await cluster.sleep(200);
    let runs = 0;
    const error = await failure(carillon.transact(async (tx) => {
      runs++;
      await tx.get(key);
      tx.increment(key);
      tx.done(expired!);
    }));
    expect([runs, error]).toMatchObject([1, {
      code: "check-failed",
      outcome: "none",
      facts: { job: expired!.id, because: { kind: "lease-lost" } },
    }]);

    const [returned] = await take();
    await consumer.settle({ retry: [returned!.id], afterMs: 1_000 });
    expect((await carillon.txn<JobTxn>().done(returned!).commit()).ok).toBe(false);
    await cluster.sleep(1_100);
    const [job] = await take();
    expect(await carillon.txn<JobTxn>().check(key, null).done(expired!).sum(key).commit())
      .toMatchObject({ ok: false, failed: [{ check: 1, version: null, job: expired!.id }] });
    expect((await carillon.txn<JobTxn>().check(key, job!.position).done(job!).commit()).ok).toBe(false);

    const finish = (idempotencyKey: string) =>
      carillon.txn<JobTxn>().done(job!).sum(key).commit({ idempotencyKey });
    const results = await Promise.all(["0", "1", "2"].map(finish));
    expect(results.filter(({ ok }) => ok)).toMatchObject([{ results: [{ value: 1 }] }]);
    expect(await finish(`${results.findIndex(({ ok }) => ok)}`)).toMatchObject({ ok: true, replayed: true });
    expect((await consumer.settle({ done: [job!.id] })).lost).toEqual([]);
    expect(await consumer.info()).toMatchObject({ done: 1, leased: 0, waiting: 0 });
    expect((await carillon.kv.get(key))!.text()).toBe("1");
  },
);

slow.test.each(entrances)(
  "jobs are delayed, replaced and cancelled (%s at %s, %s)",
  async (front, node, key) => {
    await using scene = await startQueue(front, node);
    const { cluster, carillon, texts } = scene;
    await carillon.transact((tx) => {
      tx.increment(key);
      tx.append("jobs", "delayed", { delayMs: 1_000 });
      for (const id of ["ä", "b", "c"]) tx.append("jobs", id, { delayMs: 1_000, id });
      tx.cancel("jobs", "c");
    });
    const dueAt = new Date(Date.now() + 2_000);
    const change = () =>
      carillon.txn<JobTxn>().sum(key).append("jobs", "replaced", { dueAt, id: "b" }).cancel("jobs", "ä")
        .cancel(
          "jobs",
          "ä",
        )
        .append("jobs", "d", { id: "d" }).cancel("jobs", "d").commit({ idempotencyKey: "change" });
    const results = [{ value: 2 }, { offset: 4 }, { existed: true }, { existed: false }, { offset: 5 }, {
      existed: true,
    }];
    expect([await change(), await change()]).toMatchObject([{ results }, { results, replayed: true }]);
    expect((await carillon.txn<JobTxn>().check(key, null).cancel("jobs", "b").commit()).ok).toBe(false);
    for (const expected of [[], ["delayed"], ["replaced"]]) {
      expect(await texts()).toEqual(expected);
      await cluster.sleep(1_100);
    }
  },
);

test("a lease, and the result of its acknowledgement, follow the log", async () => {
  await using scene = await startQueue("client", "eu1");
  const { cluster, carillon, log, take } = scene;
  await log.appendAll(Array(20).fill("job"));
  const jobs = await take();
  const finish = (at: number) => {
    const txn = carillon.txn<JobTxn>().done(jobs[at]!);
    return (at % 2 === 0 ? txn : txn.sum("eu/n")).commit({ idempotencyKey: `${at}` });
  };
  let moved: Promise<void> | undefined;
  for (const at of jobs.keys()) {
    if (at === 2) moved = moveLog(cluster, "jobs", "us");
    await (at === 18 ? moved : cluster.sleep(5));
    expect((await finish(at)).ok).toBe(true);
  }
  for (const at of jobs.keys()) expect(await finish(at)).toMatchObject({ ok: true, replayed: true });
  expect((await carillon.kv.get("eu/n"))!.text()).toBe("10");
});

slow.test("a worker's acknowledgements across regions overlap", async () => {
  await using scene = await startQueue("client", "eu1", { delayMs: (from, to) => from === to ? 0 : 50 });
  const { cluster, carillon, log, consumer } = scene;
  await log.appendAll(Array(100).fill("job"));
  const errors: Error[] = [];
  const worker = log.work("w", async (job) => {
    await cluster.sleep(job.offset % 20 * 3);
    await carillon.transact((tx) => {
      tx.increment("us/n");
      tx.done(job);
    });
  }, { concurrency: 20, limit: 100, onError: (error) => errors.push(error) });
  const ms = await cluster.time(() => worker.stopped);
  expect(ms).toBeLessThan(2_500);
  expect([errors, await consumer.info()]).toMatchObject([[], { done: 100, retried: 0 }]);
});

test("the command line has these steps", async () => {
  await using scene = await startQueue("client", "eu1");
  const { cluster, log, consumer, take } = scene;
  await log.append("job");
  const done = ["--done", `jobs:w=${(await take())[0]!.id}`];
  const txn = (...args: string[]) => cluster.carillon("eu1", ["txn", ...args]);
  expect((await txn(...done, "--record", "jobs=next", "--delay", "1h", "--id", "x")).stdout).toContain(
    "record jobs\toffset\t1",
  );
  expect(await consumer.info()).toMatchObject({ done: 1, delayed: 1 });
  expect(await txn(...done)).toMatchObject({
    code: 4,
    stderr: expect.stringContaining("its lease has ended"),
  });
  expect((await txn("--cancel", "jobs=x")).stdout).toContain("cancel jobs\tdeleted");
  expect((await txn("--put", "a=b", "--delay", "1h")).stderr).toContain("only to --record");
});

test("a standalone node acknowledges jobs, and refuses malformed ones", async () => {
  await using node = await open();
  await node.log("jobs").create();
  await node.log("jobs").append("job");
  await node.log("jobs").work("w", (job) => node.transact((tx) => tx.done(job)), { limit: 1 }).stopped;
  expect(await node.log("jobs").consumers()).toMatchObject([{ done: 1 }]);
  const job = { done: "0-1-1", log: "jobs", consumer: "w" };
  const statusOf = async (body: object) =>
    (await node.fetch(new Request("http://localhost/v1/txn", { method: "POST", body: JSON.stringify(body) })))
      .status;
  expect(await statusOf({ checks: [job] })).toBe(412);
  expect(await statusOf({ ops: [{ append: "jobs", text: "", dueAt: "2100-01-01T00:00:00Z" }] })).toBe(200);
  for (const bad of [{ done: "x" }, { log: undefined }, { consumer: 1 }, { failures: "f" }]) {
    expect(await statusOf({ checks: [{ ...job, ...bad }] })).toBe(400);
  }
  const appends = [{ delay: -1 }, { dueAt: "soon" }, { dueAt: null }, { id: "" }].map((bad) => ({
    append: "jobs",
    text: "",
    ...bad,
  }));
  for (const op of [job, { cancel: "jobs" }, ...appends]) expect(await statusOf({ ops: [op] })).toBe(400);
  expect(() => node.txn<JobTxn>().done("0-1-1" as never)).toThrow("pass the job itself");
});

test("the released types need no new method, and sessions have them all", async () => {
  await using carillon = await open();
  const own = (txn: Omit<Txn, "done" | "cancel">): Txn => txn;
  const write = (tx: Omit<Transaction, "done" | "cancel">): void => (tx satisfies Transaction).put("a", "");
  let txn = carillon.txn();
  txn = own(txn);
  const counted = await txn.sum("n").commit();
  expect(counted.ok && counted.results[0].value).toBe(1);
  await carillon.transact(write);
  await carillon.log("l").create();
  await carillon.session().transact((tx) => tx.cancel("l", "id"));
  expect((await carillon.session().txn<JobTxn>().sum("n").cancel("l", "id").commit()).ok).toBe(true);
});

slow.test("an order's reminder is sent once, an hour later", async () => {
  await using carillon = await open();
  const order = { item: "pen" };
  const reminders = carillon.log("reminders");
  await reminders.create({ consumers: ["mailer"] });
  await carillon.transact((tx) => {
    tx.put("order/7", { json: order });
    tx.append("reminders", { json: { order: 7 } }, { delayMs: 3_600_000 });
  });
  const worker = reminders.work("mailer", (job) =>
    carillon.transact((tx) => {
      tx.increment("sent");
      tx.done(job);
    }), { concurrency: 20 });
  for (const [ms, sent] of [[3_599_000, undefined], [2_000, "1"]] as const) {
    await elapse(ms, "the job's delay passes");
    expect((await carillon.kv.get("sent"))?.text()).toBe(sent);
  }
  await worker.stop();
});
