/** Logs change their group while clients use them: nothing is lost, nothing is duplicated, and no read is stale. */
import { expect, spyOn, test } from "bun:test";
import { infoAfterChange } from "../../../services/dispatch/logs/describe.ts";
import type { Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { settled } from "../../harness/sequencer.ts";
import { slow } from "../../harness/slow.ts";
import { asia, atEachStep, eu, Moving, textsOf, us } from "./moving.ts";

const hour = 3_600_000;

/** A queue with records that are trimmed, dated, finished, leased, retried, delayed, dead-lettered and waiting. */
async function fill({ log }: Services): Promise<{ readonly leased: string }> {
  const jobs = log("jobs");
  await jobs.create({ group: "eu", first: 100, retention: { records: 1_000 } });
  await jobs.appendAll(["trimmed", "done", "leased", "retried", "failed"]);
  await jobs.trim(101);
  const worker = jobs.consumer("worker");
  const [done, leased, retried, failed] = (await worker.take({ limit: 4, leaseMs: hour })).jobs.map((
    { id },
  ) => id);
  await worker.settle({ done: [done!], retry: [retried!], afterMs: hour, fail: [failed!], reason: "no" });
  await jobs.append("delayed", { delayMs: hour });
  await jobs.append({ json: { dated: true } }, { appendedAtMs: [1_000], idempotencyKey: "dated" });
  await log("unwritten").create({ group: "eu" });
  return { leased: leased! };
}

/** Everything that users can see of the logs, except their groups. */
async function stateOf({ log, logs }: Services): Promise<unknown[]> {
  const state: unknown[] = [];
  for (const { group: _, position: __, ...info } of await logs()) {
    const { records } = await log(info.name).read();
    state.push(
      info,
      records.map((one) => [one.offset, one.position, one.appendedAtMs, one.type, one.text()]),
      (await log(info.name).consumers()).map((consumer) => ({ ...consumer, position: null })),
    );
  }
  return state;
}

const groupsOf = async ({ logs }: Services): Promise<string[]> => (await logs()).map(({ group }) => group);

async function expectAgreement({ a, b }: Moving): Promise<void> {
  await settled();
  expect(a.digest()).toEqual(b.digest());
}

test(
  "a log moves with its records, retention and queue, and the source frees them",
  reaching(["log move: a queue is copied"], async () => {
    await using moving = new Moving();
    const { a, b } = moving;
    const { leased } = await fill(a);
    const before = await stateOf(a);
    await moving.finish(moving.task(eu, us, { name: "jobs" }));
    expect([await groupsOf(a), moving.stored]).toEqual([["us", "us", "eu"], [0, 7, 0]]);
    expect(await stateOf(a)).toEqual(before);
    const worker = b.log("jobs").consumer("worker");
    expect((await worker.take({ limit: 9 })).jobs.map((job) => job.text())).toEqual(['{"dated":true}']);
    expect(await worker.settle({ done: [leased] })).toMatchObject({ lost: [] });
    moving.cluster.sequencer.pass(2 * hour * 1_000);
    const due = (await worker.take({ limit: 2 })).jobs;
    expect(due.map((job) => [job.text(), job.tries])).toEqual([["retried", 2], ["delayed", 1]]);
    // A program may name the original group at every start.
    expect(await a.log("jobs").create({ group: "eu" })).toMatchObject({ group: "us", created: false });
    expect(await failure(a.log("jobs").create({ group: "asia" }))).toMatchObject({
      code: "exists-differently",
    });
    await expectAgreement(moving);
  }),
);

slow.test("another node finishes a move that stopped at any step, and its late steps change nothing", async () => {
  const steps = await atEachStep(async (moving, commands) => {
    const { a, b } = moving;
    await fill(a);
    const tail = a.log("jobs").tail({ from: 107 })[Symbol.asyncIterator]();
    const first = tail.next();
    const task = moving.task(eu, us);
    const isStopped = await moving.begin(task, commands);
    moving.reload();
    const calls = Promise.all([
      a.log("jobs").append("single"),
      b.txn().put("k", "v").append("jobs", "transaction").commit(),
      a.append(["jobs", "unwritten"], ["both"]),
      a.log("jobs").read({ from: 101, consistency: "local" }),
      b.log("unwritten").retain({ bytes: 1 << 20 }),
      a.logs(),
    ]);
    await settled();
    await moving.finish(task);
    await moving.within(calls);
    const texts = (await textsOf(a, "jobs")).slice(6);
    expect(texts.toSorted()).toEqual(["both", "single", "transaction"]);
    const tailed = [await moving.within(first), await tail.next(), await tail.next()];
    expect(tailed.map(({ value }) => value.text())).toEqual(texts);
    expect([await groupsOf(a), moving.stored]).toEqual([["us", "us", "us"], [0, 11, 0]]);
    const before = await stateOf(a);
    await moving.repeatSteps();
    await moving.finish(moving.task(us, eu));
    await moving.repeatSteps();
    expect([await stateOf(a), await groupsOf(a), moving.stored]).toEqual([before, ["eu", "eu", "eu"], [
      11,
      0,
      0,
    ]]);
    await expectAgreement(moving);
    return isStopped;
  });
  expect(steps).toBeGreaterThan(8);
});

test(
  "a move that is cancelled at any step leaves the logs in use, and no copies",
  reaching(
    ["log move: the source takes back its logs", "log move: the target discards its copies"],
    async () => {
      const steps = await atEachStep(async (moving, commands) => {
        const { a } = moving;
        await fill(a);
        const task = moving.task(eu, us);
        await moving.begin(task, commands);
        const appended = a.log("jobs").append("during");
        if (!await moving.cancel(task)) {
          await moving.finish(task);
          await moving.within(appended);
          return false;
        }
        await moving.within(appended);
        await moving.repeatSteps();
        // A driver that does not know of the cancellation.
        await moving.finish(task);
        expect([await groupsOf(a), moving.stored]).toEqual([["eu", "eu", "eu"], [8, 0, 0]]);
        const before = await stateOf(a);
        await moving.finish(moving.task(eu, us));
        await moving.repeatSteps();
        expect([await stateOf(a), moving.stored]).toEqual([before, [0, 8, 0]]);
        await expectAgreement(moving);
        return true;
      });
      expect(steps).toBeGreaterThan(5);
    },
  ),
);

test("a cancel after the last copy keeps the target from owning the logs", async () => {
  await using moving = new Moving();
  await fill(moving.a);
  const task = moving.task(eu, us);
  await moving.finish({ ...task, commit: () => Promise.resolve(false) });
  await moving.cancel(task);
  expect([await groupsOf(moving.a), moving.stored]).toEqual([["eu", "eu", "eu"], [7, 0, 0]]);
});

test("the late opening of a cancelled move does not reset a log that another move has brought", async () => {
  await using moving = new Moving();
  await fill(moving.a);
  const cancelled = moving.task(eu, us);
  await moving.begin(cancelled, 1);
  await moving.within(moving.b.logMover.reclaim(cancelled));
  await moving.finish(moving.task(eu, us));
  await moving.repeatSteps();
  expect(moving.stored).toEqual([0, 7, 0]);
});

slow.test("a backup at any step has each log once, with its queue", async () => {
  await atEachStep(async (moving, commands) => {
    await fill(moving.a);
    const save = async (): Promise<unknown[]> => {
      const backup = await moving.within(moving.a.backup());
      const saved: unknown[] = [];
      for await (const { records, group: _, ...log } of backup.logs) {
        // A cursor of dead letters ends with the timestamp of its backup, in 7 bytes.
        const consumers = log.consumers.map((one) => ({
          ...one,
          letters: one.letters && Buffer.from(one.letters, "base64").subarray(0, -7).toString("hex"),
        }));
        saved.push(
          { ...log, consumers },
          (await Array.fromAsync(records())).flat().map((one) => [one.position, one.text()]),
        );
      }
      backup.close();
      return saved;
    };
    const before = await save();
    // The group that it returns to has a record of the earlier move.
    await moving.finish(moving.task(eu, us));
    const isStopped = await moving.begin(moving.task(us, eu), commands);
    expect(await save()).toEqual(before);
    return isStopped;
  });
});

test(
  "a log that is deleted at any step stays deleted, and can be created again",
  reaching(["log move: a log is deleted during the copy"], async () => {
    await atEachStep(async (moving, commands) => {
      const { a } = moving;
      await fill(a);
      const task = moving.task(eu, us, { name: "jobs" });
      const isStopped = await moving.begin(task, commands);
      const recreated = a.log("jobs").delete({ idempotencyKey: "once", insist: true })
        .then(() => a.log("jobs").create({ group: "asia" })).then(() => a.log("jobs").append("new"));
      await settled();
      await moving.finish(task);
      await moving.within(recreated);
      await moving.repeatSteps();
      expect(await a.log("jobs").delete({ idempotencyKey: "once", insist: true })).toMatchObject({
        existed: true,
        replayed: true,
      });
      expect([await textsOf(a, "jobs"), await a.log("jobs").consumers()]).toEqual([["new"], []]);
      expect([await groupsOf(a), moving.stored]).toEqual([["asia", "us", "eu"], [0, 1, 1]]);
      return isStopped;
    });
  }),
);

test("a log that is trimmed past the copied records keeps its offsets", async () => {
  await using moving = new Moving();
  const log = moving.a.log("audit");
  await log.create({ group: "eu" });
  await log.appendAll(["a", "b"]);
  const task = moving.task(eu, us);
  await moving.begin(task, 3);
  expect(moving.stored).toEqual([2, 2, 0]);
  await log.appendAll(["c", "d"]);
  await log.trim(3);
  await moving.finish(task);
  expect([await log.info(), await textsOf(moving.a, "audit")]).toMatchObject([{ first: 3, next: 4 }, ["d"]]);
});

slow.test("a log and a queue that need many commands arrive whole", async () => {
  await using moving = new Moving();
  const log = moving.a.log("large");
  await log.create({ group: "eu" });
  for (let n = 0; n < 4; n++) await log.append(new Uint8Array(900_000).fill(n));
  for (let n = 0; n < 9; n++) await log.appendAll(Array(1_000).fill("x"), { delayMs: hour });
  await log.consumer("worker").take({ limit: 5 });
  const before = { ...(await log.consumers())[0]!, position: expect.any(String) };
  await moving.finish(moving.task(eu, us));
  expect([await log.consumers(), moving.stored]).toEqual([[before], [0, 9_004, 0]]);
  expect(before).toMatchObject({ delayed: 9_000, leased: 4 });
  expect((await log.read({ from: 3, limit: 1 })).records[0]!.bytes().at(-1)).toBe(3);
});

test("a change is described by the log's new group, although the old replica has yet to let it go", async () => {
  await using moving = new Moving();
  const { a: { context, log } } = moving;
  await log("x").create({ group: "eu" });
  await moving.finish(moving.task(eu, us));
  await log("x").retain({ records: 1 });
  using _ = spyOn(context.replicas.log(eu).machine, "isElsewhere").mockReturnValue(false);
  expect(await infoAfterChange(context, { name: "x", home: eu }, {}))
    .toMatchObject({ group: "us", retention: { records: 1 } });
});

const keyedWrites = [
  ["append", (node: Services) => node.append(["x", "y"], ["1"], { idempotencyKey: "once" })],
  [
    "transaction",
    (node: Services) => node.txn().append("x", "1").append("y", "1").commit({ idempotencyKey: "once" }),
  ],
] as const;

test.each(keyedWrites)(
  "a repeated %s gets its offsets although one of its groups lacks the idempotency key",
  async (_, write) => {
    await using moving = new Moving();
    const { a, b } = moving;
    for (const name of ["x", "y"]) await a.log(name).create({ group: "eu" });
    const original = await write(a);
    await moving.finish(moving.task(eu, us, { name: "y" }));
    // So it is in a group that the log had left before the append, and that a stale catalog still names.
    for (const { context } of [a, b]) {
      spyOn(context.replicas.log(us).replica.idempotency, "find").mockReturnValue([]);
    }
    expect(await write(a)).toMatchObject(original);
    expect((await a.log("y").read()).records).toHaveLength(1);
  },
);

test.each(keyedWrites)(
  "a repeated %s gets its offsets at a node that has yet to learn of a move",
  async (_, write) => {
    await using moving = new Moving();
    const { a, b, cluster: { orderers } } = moving;
    for (const name of ["x", "y"]) await a.log(name).create({ group: "eu" });
    await b.log("y").info();
    orderers[1]!.pause();
    await moving.finish(moving.task(eu, us, { name: "y" }), a);
    const original = await moving.within<object>(write(a));
    const repeated = write(b);
    await settled();
    orderers[1]!.resume();
    expect(await moving.within<object>(repeated)).toMatchObject(original);
    expect((await a.log("y").read()).records).toHaveLength(1);
  },
);

test("requests that are repeated after moves get their original results", async () => {
  await using moving = new Moving();
  const { a, b } = moving;
  for (const [name, group] of [["x", "eu"], ["y", "eu"], ["z", "us"]] as const) {
    await a.log(name).create({ group });
  }
  await a.log("y").append("so that the offsets differ");
  const requests = (services: Services): Promise<unknown[]> =>
    moving.within(Promise.all([
      services.log("x").append("single", { idempotencyKey: "1" }),
      services.log("x").append("delayed", { idempotencyKey: "2", delayMs: hour }),
      services.append(["x", "y"], ["together"], { idempotencyKey: "3" }),
      services.append(["z", "y", "x"], ["apart"], { idempotencyKey: "4" }),
      services.txn().sum("n").append("x", "transaction").commit({ idempotencyKey: "5" }),
    ]));
  const plain = (results: unknown[]): unknown =>
    JSON.parse(JSON.stringify(results, (name, value) => name === "replayed" ? undefined : value));
  const first = plain(await requests(a));
  for (const [name, from, to] of [["x", eu, asia], ["z", us, eu], ["x", asia, eu], ["y", eu, us]] as const) {
    await moving.finish(moving.task(from, to, { name }));
    expect(plain(await requests(b))).toEqual(first);
  }
  expect(moving.stored).toEqual([6, 3, 0]);
});

test("a local read waits for a replica that does not have the log yet", async () => {
  await using moving = new Moving();
  const { a } = moving;
  await fill(a);
  const lagging = a.replicas[1]!;
  lagging.close();
  await moving.finish(moving.task(eu, us));
  const reads = Promise.all([a.log("jobs").read({ consistency: "local" }), a.logs({ consistency: "local" })]);
  await settled();
  lagging.start();
  expect(await moving.within(reads)).toMatchObject([{ tail: 107 }, [{ next: 107 }, { next: 1 }, {
    next: 0,
  }]]);
});

test("a waiting worker gets the next job in the new group, and a waiting read returns", async () => {
  await using moving = new Moving();
  const log = moving.a.log("jobs");
  await log.create({ group: "eu" });
  const [taken, page] = [log.consumer("worker").take({ waitMs: 20_000 }), log.read({ waitMs: 20_000 })];
  await settled();
  await moving.finish(moving.task(eu, us));
  expect(await page).toMatchObject({ records: [], next: 0 });
  await moving.cluster.timers.advance(50);
  await log.append("job");
  expect((await moving.within(taken)).jobs.map((job) => job.text())).toEqual(["job"]);
});

test("a job that fails at any step reaches a dead-letter log that stays behind, once", async () => {
  await atEachStep(async (moving, commands) => {
    const { a } = moving;
    for (const name of ["jobs", "dead"]) await a.log(name).create({ group: "eu" });
    await a.log("jobs").append("poison");
    const worker = a.log("jobs").consumer("worker");
    const fail = {
      fail: [(await worker.take({ leaseMs: hour })).jobs[0]!.id],
      reason: "no",
      failures: "dead",
    };
    const task = moving.task(eu, us, { name: "jobs" });
    const isStopped = await moving.begin(task, commands);
    const failed = worker.settle(fail);
    await settled();
    await moving.finish(task);
    expect([await moving.within(failed), await worker.settle(fail)]).toMatchObject([{ lost: [] }, {
      lost: [],
    }]);
    expect(await textsOf(a, "dead")).toEqual([expect.stringContaining("poison")]);
    expect([await worker.info(), moving.stored]).toMatchObject([{ failed: 1, leased: 0 }, [1, 1, 0]]);
    return isStopped;
  });
});

test("a failure that is ordered after the move is not dead-lettered in the wrong group", async () => {
  await using moving = new Moving();
  const { a, cluster: { orderers: [orderer] } } = moving;
  for (const name of ["jobs", "dead"]) await a.log(name).create({ group: "eu" });
  await a.log("jobs").append("poison");
  const worker = a.log("jobs").consumer("worker");
  const { jobs } = await worker.take({ leaseMs: hour });
  const propose = orderer!.propose.bind(orderer);
  const delayed: Parameters<typeof propose>[] = [];
  orderer!.propose = (...args) => void delayed.push(args);
  const failed = worker.settle({ fail: [jobs[0]!.id], reason: "no", failures: "dead" });
  await moving.finish(moving.task(eu, us, { name: "jobs" }));
  orderer!.propose = propose;
  propose(...delayed[0]!);
  expect([await moving.within(failed), moving.stored]).toMatchObject([{ lost: [] }, [1, 1, 0]]);
});

test("a job that fails after its queue has moved has its key and its id in the letter", async () => {
  await using moving = new Moving();
  const { a, cluster: { orderers: [orderer] } } = moving;
  for (const name of ["jobs", "dead"]) await a.log(name).create({ group: "eu" });
  for (const id of ["first", "second"]) await a.log("jobs").append("poison", { id });
  const worker = a.log("jobs").consumer("worker");
  const { jobs } = await worker.take({ limit: 2, leaseMs: hour });
  const propose = orderer!.propose.bind(orderer);
  const delayed: Parameters<typeof propose>[] = [];
  orderer!.propose = (...args) => void delayed.push(args);
  const failed = worker.settle({ fail: jobs.map(({ id }) => id), failures: "dead" });
  await moving.finish(moving.task(eu, us, { name: "jobs" }));
  orderer!.propose = propose;
  propose(...delayed[0]!);
  await moving.within(failed);
  expect((await a.log("dead").read()).records.map((record) => record.json()))
    .toMatchObject(jobs.map(({ key, appendedId }) => ({ key, appendedId })));
});

test("retention applies in the new group", async () => {
  await using moving = new Moving();
  const log = moving.a.log("audit");
  await log.create({ group: "eu", retention: { records: 1 } });
  await moving.finish(moving.task(eu, us));
  await log.appendAll(["a", "b", "c"]);
  await moving.a.applyRetention(0, () => 1);
  expect(await log.info()).toMatchObject({ group: "us", first: 2 });
});

slow.test.each([2, 3, 5])(
  "a move is complete although every copy number %p is overtaken by the next",
  (every) =>
    reaching(["log move: a copy has overtaken an earlier one"], async () => {
      await using moving = new Moving();
      const { a, cluster } = moving;
      const log = a.log("large");
      await log.create({ group: "eu" });
      for (let n = 0; n < 60; n++) await log.append(new Uint8Array(250_000).fill(n));
      const driver = cluster.orderers[1]!;
      const propose = driver.propose.bind(driver);
      let copies = 0;
      driver.propose = (...args) => {
        if (args[1].byteLength < 200_000 || ++copies % every > 0) propose(...args);
        else cluster.timers.after(15, () => propose(...args));
      };
      await moving.finish(moving.task(eu, us));
      const firstBytes: number[] = [];
      for await (const record of log.tail({ from: 0 })) if (firstBytes.push(record.bytes()[0]!) === 60) break;
      expect([await groupsOf(a), firstBytes]).toEqual([["us"], Array.from({ length: 60 }, (_, n) => n)]);
      // Fifteen commands carry the records.
      expect(copies).toBeGreaterThan(15);
      expect(copies).toBeLessThanOrEqual(25);
    })(),
);
