/** Queues with workers that crash, stop and outlast outages: no job is lost, and every count is exact. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { wallBeginsAtMs } from "../../../core/ids.ts";
import type { Job, LeasedJob, Log } from "../../../services/api.ts";
import { QueueMachine } from "../../../services/machines/queue/machine.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster, twoGroups } from "../../harness/services_cluster.ts";
import { slow } from "../../harness/slow.ts";

const servicesCluster = closedAfterEach(afterEach);

interface Kit extends ServicesCluster {
  /** The log at two nodes. */
  readonly log: Log;
  readonly other: Log;
  pass(ms: number): Promise<void>;
  /** The number of commands that have been ordered. */
  commands(): number;
  retain(): Promise<void>;
}

/** `records`: null if the log is not to be created. */
async function cluster(
  records: number | null,
  options: Parameters<typeof servicesCluster>[0] = {},
): Promise<Kit> {
  const made = servicesCluster(options);
  const { services: [a, b], sequencer, timers, orderers } = made;
  if (records !== null) await a!.log("jobs").create();
  if (records) await a!.log("jobs").appendAll(numbers(records).map(String));
  return {
    ...made,
    log: a!.log("jobs"),
    other: b!.log("jobs"),
    async pass(ms) {
      sequencer.pass(ms * 1_000);
      await timers.advance(ms);
    },
    commands: () => sequencer.commands,
    retain: () => a!.applyRetention(0, () => orderers[0]!.self),
  };
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index);
const texts = (jobs: readonly Job[]): string[] => jobs.map((job) => `${job.text()} (${job.tries})`);
const ids = (jobs: readonly Job[]): string[] => jobs.map(({ id }) => id);

async function deadLetters({ services }: Kit): Promise<number[]> {
  const { records } = await services[0]!.log("jobs-failed").read();
  return records.map((record) => record.json<{ offset: number }>().offset);
}

test("a queue that is created with its consumers keeps jobs until they are finished", async () => {
  const { log, other, retain } = await cluster(null);
  const settings = { consumers: ["mailer", "audit"], retention: { records: 1 } };
  await log.create(settings);
  await log.appendAll(numbers(5).map(String));
  await retain();
  for (const name of settings.consumers) {
    expect((await log.info()).first).toBe(0);
    const { jobs } = await other.consumer(name).take({ limit: 9 });
    await other.consumer(name).settle({ done: ids(jobs) });
    expect(jobs).toHaveLength(5);
    // As every start of a program does.
    expect(await log.create(settings)).toMatchObject({ created: false });
    expect(await log.consumer(name).info()).toMatchObject({ waiting: 0, done: 5 });
    await retain();
  }
  expect((await log.info()).first).toBe(4);
  expect(await failure(log.create({ consumers: ["new"], retention: { records: 2 } })))
    .toMatchObject({ code: "exists-differently" });
  expect(await log.consumers()).toHaveLength(2);
});

test("a creation with an invalid consumer leaves no log behind", async () => {
  const { log } = await cluster(null);
  expect(await failure(log.create({ consumers: ["a b"] }))).toMatchObject({ code: "bad-request" });
  expect(await failure(log.info())).toMatchObject({ code: "not-found" });
});

test("a trim that is under way spares the records of a consumer that is created before it is applied", async () => {
  const { log, other, retain, orderers } = await cluster(5);
  await log.retain({ records: 1 });
  const propose = orderers[0]!.propose.bind(orderers[0]!);
  const held = new Promise<() => void>((resolve) => {
    orderers[0]!.propose = (...command) => resolve(() => propose(...command));
  });
  const retaining = retain();
  const send = await held;
  expect(await other.consumer("c").seek(0)).toMatchObject({ next: 0 });
  send();
  await retaining;
  expect((await other.consumer("c").take({ limit: 9 })).jobs).toHaveLength(5);
});

test("a record too large to be quoted follows its dead letter whole, and so outlives retention", async () => {
  const { log, services: [a] } = await cluster(0, { limits: { valueBytesMax: 1_000 } });
  const bytes = new Uint8Array(1_000).fill(0xff);
  await log.append({ bytes, type: "x/y" });
  await log.consumer("c").settle({ fail: ids((await log.consumer("c").take()).jobs), reason: "no" });
  const { records: [letter, original] } = await a!.log("jobs-failed").read();
  expect(letter!.json()).toMatchObject({ offset: 0, reason: "no", type: "x/y", follows: true });
  expect([original!.type, original!.bytes()]).toEqual(["x/y", bytes]);
});

test.each([1, 5])(
  "a loop that crashes on one record %d times dead-letters only that one",
  async (maxTries) => {
    const kit = await cluster(10);
    const seen: string[] = [];
    for (let crashes = 0; crashes < maxTries; crashes++) {
      // A crash leaves the iterator as it is. Its timers, if it has any, never fire.
      const jobs = kit.log.consume("c", { batch: 10, maxTries });
      seen.push(...texts([(await jobs.next()).value!]));
      kit.sequencer.pass(60_000_000);
    }
    for await (const job of kit.other.consume("c", { batch: 10, maxTries })) {
      seen.push(...texts([job]));
      await job.done();
      if (job.offset === 9) break;
    }
    expect(seen).toEqual([
      ...numbers(maxTries).map((index) => `0 (${index + 1})`),
      ...numbers(9).map((index) => `${index + 1} (1)`),
    ]);
    expect(await deadLetters(kit)).toEqual([0]);
  },
);

test.each([2, 5])(
  "a worker that takes ten at a time and dies on one loses only that (%d tries)",
  async (maxTries) => {
    const kit = await cluster(10);
    const consumer = kit.log.consumer("c");
    let crashes = 0;
    for (;;) {
      const { jobs } = await consumer.take({ limit: 10, maxTries });
      if (jobs.length === 0) break;
      if (jobs.some(({ offset }) => offset === 3)) {
        crashes++;
        await kit.pass(31_000);
      } else await consumer.settle({ done: ids(jobs) });
    }
    expect([crashes, await deadLetters(kit)]).toEqual([maxTries, [3]]);
    expect(await consumer.info()).toMatchObject({ done: 9, failed: 1, waiting: 0, leased: 0 });
  },
);

test("parallel loops start nothing beside a record whose lease keeps expiring", async () => {
  const kit = await cluster(4);
  for (let crashes = 0; crashes < 5; crashes++) {
    const jobs = kit.log.consume("c");
    const started: Job[] = [];
    for (let loop = 0; loop < 4; loop++) void jobs.next().then(({ value }) => value && started.push(value));
    await settled();
    // The process dies on record 0, before any other job is finished.
    expect(started.map(({ offset }) => offset)).toEqual(crashes < 3 ? [0, 1, 2, 3] : [0]);
    await jobs.return!();
    await kit.pass(31_000);
  }
  const rest: string[] = [];
  for await (const job of kit.log.consume("c")) {
    rest.push(...texts([job]));
    if (job.offset === 3) break;
  }
  expect([rest, await deadLetters(kit)]).toEqual([["1 (4)", "2 (4)", "3 (4)"], [0]]);
});

test("a loop outlasts an outage of ten minutes, and reports it", async () => {
  const { log, sequencer, pass } = await cluster(1);
  const errors: Error[] = [];
  const outage = async <T>(work: () => Promise<T>): Promise<T> => {
    sequencer.refusing = "no-quorum";
    const result = work();
    for (let left = 300; left > 0; left--) await pass(2_000);
    sequencer.refusing = null;
    await pass(2_000);
    return await result;
  };
  const jobs = log.consume("c", { onError: (error) => void errors.push(error) });
  const job: LeasedJob = (await outage(() => jobs.next())).value!;
  await outage(() => job.done());
  expect(await log.consumer("c").info()).toMatchObject({ done: 1, retried: 0 });
  expect(errors[0]).toMatchObject({ code: "no-quorum" });
});

test("a take that is cancelled, or cannot dead-letter, costs its records no attempt", async () => {
  const { log, services: [a], orderers, pass } = await cluster(3, { topology: twoGroups });
  const consumer = log.consumer("c");
  await consumer.take();
  await pass(31_000);
  await a!.log("far").create({ group: "us" });
  expect(await failure(consumer.take({ limit: 9, maxTries: 1, failures: "far" })))
    .toMatchObject({ code: "exists-differently" });
  const stop = new AbortController();
  const propose = orderers[0]!.propose.bind(orderers[0]!);
  orderers[0]!.propose = (...command) => {
    propose(...command);
    stop.abort();
  };
  expect(await failure(consumer.take({ limit: 9, signal: stop.signal }))).toMatchObject({
    code: "cancelled",
  });
  expect(texts((await consumer.take({ limit: 9 })).jobs)).toEqual(["1 (1)", "2 (1)"]);
});

test("a take gets as many records as it asks for, also behind records that it dead-letters", async () => {
  const kit = await cluster(6);
  const consumer = kit.log.consumer("c");
  await consumer.take({ limit: 3 });
  await kit.pass(31_000);
  expect(texts((await consumer.take({ limit: 2, maxTries: 1 })).jobs)).toEqual(["3 (1)", "4 (1)"]);
  expect(await deadLetters(kit)).toEqual([0, 1, 2]);
});

test("the counts follow dead workers, releases, late renewals and trims", async () => {
  const { log, pass } = await cluster(4);
  const consumer = log.consumer("c");
  await consumer.take({ limit: 3 });
  await pass(31_000);
  await log.append("4");
  expect(await consumer.info()).toMatchObject({ waiting: 5, leased: 0 });
  const release = ids((await consumer.take({ limit: 3 })).jobs);
  await consumer.settle({ release });
  expect((await consumer.settle({ extend: release })).lost).toEqual(release);
  await consumer.settle({ release });
  expect(await consumer.info()).toMatchObject({ waiting: 5, leased: 0, retried: 0 });
  await log.trim(2, { insist: true });
  expect(await consumer.info()).toMatchObject({ waiting: 3, leased: 0, needed: 2 });
  expect(texts((await consumer.take({ limit: 2 })).jobs)).toEqual(["2 (2)", "3 (1)"]);
});

test("close() ends the leases of unsettled jobs, and their attempts count", async () => {
  const { log, other, services: [a], pass } = await cluster(2);
  const jobs = log.consume("c");
  await jobs.next();
  await (await jobs.next()).value!.release();
  await a!.endActivities();
  await a!.close();
  await pass(2);
  expect(texts((await other.consumer("c").take({ limit: 9 })).jobs)).toEqual(["0 (2)", "1 (1)"]);
  expect(await failure(jobs.next())).toMatchObject({ code: "closed" });
});

test("a loop and its jobs do not carry over to a log that was deleted and created again", async () => {
  const { log, other, pass } = await cluster(2);
  const jobs = log.consume("c");
  const old: LeasedJob = (await jobs.next()).value!;
  await other.delete({ insist: true });
  await pass(1);
  await other.create();
  await other.appendAll(["new", "newer"]);
  await other.consumer("c").settle({ done: ids((await other.consumer("c").take()).jobs) });
  expect(await failure(old.done())).toMatchObject({ code: "check-failed" });
  expect(await failure(jobs.next())).toMatchObject({
    code: "not-found",
    message: expect.stringContaining("deleted"),
  });
  expect(await other.consumer("c").info()).toMatchObject({ waiting: 1, leased: 0, done: 1 });
});

test("a job wakes one of a hundred idle workers, and leaves the others alone", async () => {
  const { log, commands, pass } = await cluster(0);
  const consumer = log.consumer("c");
  let finished = 0;
  const takes = Promise.all(
    numbers(100).map(async () => {
      const { jobs } = await consumer.take({ waitMs: 20_000 });
      if (jobs.length > 0) await consumer.settle({ done: ids(jobs) });
      finished += jobs.length;
    }),
  );
  await settled();
  using looks = spyOn(QueueMachine.prototype, "of");
  const before = commands();
  await log.append("job");
  await settled();
  expect([finished, commands() - before]).toEqual([1, 3]);
  expect(looks.mock.calls.length).toBeLessThan(20);
  await pass(20_000);
  await takes;
});

test("a delayed record is delivered to every consumer after its delay, and blocks no other record", async () => {
  const { log, other, pass, services: [a, b] } = await cluster(0);
  const options = { delayMs: 10_000, idempotencyKey: "once" };
  await log.append("later", options);
  expect(await other.append("later", options)).toMatchObject({ first: 0, replayed: true });
  expect(await log.append("never", { delayMs: 1, expect: 7 })).toMatchObject({ ok: false, next: 1 });
  await log.append("now", { delayMs: 0 });
  const consumer = other.consumer("c");
  await consumer.seek(0);
  expect(await consumer.info()).toMatchObject({ waiting: 2, delayed: 1 });
  expect(texts((await consumer.take({ limit: 9 })).jobs)).toEqual(["now (1)"]);
  expect(await consumer.info()).toMatchObject({ waiting: 1, delayed: 1, leased: 1, needed: 0 });
  let taken: readonly Job[] = [];
  void consumer.take({ waitMs: 20_000 }).then(({ jobs }) => taken = jobs);
  await settled();
  await pass(9_900);
  expect([taken, texts((await log.consumer("late").take({ limit: 9 })).jobs)]).toEqual([[], ["now (1)"]]);
  await pass(200);
  expect([texts(taken), texts((await log.consumer("late").take()).jobs)]).toEqual([["later (1)"], [
    "later (1)",
  ]]);
  expect(await consumer.info()).toMatchObject({ retried: 0, delayed: 0 });
  expect(a!.digest()).toEqual(b!.digest());
});

slow.test("over 50 000 delayed records do not block the jobs behind them", async () => {
  const { log, pass } = await cluster(0);
  for (let left = 51; left > 0; left--) await log.appendAll(Array(1_000).fill("later"), { delayMs: 60_000 });
  await log.append("now");
  expect(texts((await log.consumer("c").take()).jobs)).toEqual(["now (1)"]);
  await pass(60_000);
  expect((await log.consumer("c").take({ limit: 1_000 })).jobs).toHaveLength(1_000);
});

slow.test("jobs in back-off block no new one, and take turns with new ones when many are due", async () => {
  const { log, pass } = await cluster(0);
  const consumer = log.consumer("c");
  for (let left = 10; left > 0; left--) {
    await log.appendAll(Array(1_000).fill("down"));
    await consumer.settle({ retry: ids((await consumer.take({ limit: 1_000 })).jobs), afterMs: 10_000 });
  }
  await log.appendAll(["a", "b", "c"]);
  const next = async () => texts((await consumer.take()).jobs)[0];
  expect(await next()).toBe("a (1)");
  expect(await consumer.info()).toMatchObject({ waiting: 10_002, delayed: 10_000, leased: 1 });
  await pass(11_000);
  expect([await next(), await next(), await next(), await next()]).toEqual([
    "down (2)",
    "b (1)",
    "down (2)",
    "c (1)",
  ]);
});

test("invalid delays are rejected", async () => {
  const { log } = await cluster(1);
  const codes = await Promise.all([
    log.append("x", { delayMs: -1 }),
    log.append("x", { delayMs: NaN }),
    log.append("x", { delayMs: 40_000 * 86_400_000 }),
    log.delay([{ offset: 0, untilMs: NaN }]),
    log.delay([{ offset: 1, untilMs: wallBeginsAtMs + 1_000 }]),
  ].map(async (call) => (await failure(call) as { code: string }).code));
  expect(codes).toEqual(["bad-request", "bad-request", "too-large", "bad-request", "past-tail"]);
  const untimed = await cluster(0, { topology: { merge: "rr" } });
  expect(await failure(untimed.log.append("x", { delayMs: 1 }))).toMatchObject({ code: "bad-request" });
  expect((await log.info()).next).toBe(1);
});
