/** Logs as work queues, as users call them, over nodes that share one order and a virtual clock. */
import { afterEach, expect, test } from "bun:test";
import type { Job, LeasedJob } from "../../../services/api.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { type ServicesCluster, servicesCluster, twoGroups } from "../../harness/services_cluster.ts";

const open: ServicesCluster[] = [];
afterEach(async () => {
  for (const { services } of open.splice(0)) for (const each of services) await each.close();
});

async function cluster(
  records: number,
  options: Parameters<typeof servicesCluster>[0] = {},
): Promise<ServicesCluster & { readonly pass: (ms: number) => Promise<void> }> {
  const made = servicesCluster(options);
  open.push(made);
  await made.services[0]!.log("jobs").create();
  if (records > 0) {
    await made.services[0]!.log("jobs").appendAll(Array.from({ length: records }, (_, index) => `${index}`));
  }
  const pass = async (ms: number): Promise<void> => {
    made.sequencer.pass(ms * 1_000);
    await made.timers.advance(ms);
  };
  return { ...made, pass };
}

const position = expect.stringMatching(/^[0-9a-f]{20}$/);
const texts = (jobs: readonly Job[]): string[] => jobs.map((job) => `${job.text()} (${job.tries})`);
const ids = (jobs: readonly Job[]): string[] => jobs.map(({ id }) => id);

test("workers of one consumer share the records across nodes, and another consumer gets all of them", async () => {
  const { services: [a, b], pass } = await cluster(4);
  const [mine, yours] = [a!.log("jobs").consumer("mailer"), b!.log("jobs").consumer("mailer")];
  const first = await mine.take({ limit: 2 });
  const second = await yours.take({ limit: 9 });
  expect([first.jobs, second.jobs].map(texts)).toEqual([["0 (1)", "1 (1)"], ["2 (1)", "3 (1)"]]);
  expect(texts((await b!.log("jobs").consumer("audit").take({ limit: 9 })).jobs)).toHaveLength(4);
  expect(await yours.settle({ done: [first.jobs[0]!.id, ...ids(second.jobs)] })).toEqual({
    lost: [],
    position,
  });
  expect(await mine.info()).toEqual({
    log: "jobs",
    name: "mailer",
    waiting: 0,
    delayed: 0,
    leased: 1,
    done: 3,
    retried: 0,
    failed: 0,
    deadLetters: 0,
    needed: 1,
    position,
  });
  await pass(30_000);
  const again = await yours.take({ limit: 9 });
  expect(texts(again.jobs)).toEqual(["1 (2)"]);
  expect(await mine.settle({ done: [first.jobs[1]!.id] })).toMatchObject({ lost: [first.jobs[1]!.id] });
  expect((await a!.log("jobs").consumers()).map(({ name, retried }) => [name, retried])).toEqual([
    ["audit", 0],
    ["mailer", 1],
  ]);
  expect(a!.digest()).toEqual(b!.digest());
});

test("a take waits for new and returned records, for at most waitMs", async () => {
  const { services: [a, b], pass } = await cluster(0);
  const consumer = b!.log("jobs").consumer("c");
  const waiting = consumer.take({ waitMs: 5_000 });
  await settled();
  await a!.log("jobs").append("late");
  const { jobs } = await waiting;
  expect(texts(jobs)).toEqual(["late (1)"]);
  await consumer.settle({ retry: ids(jobs), afterMs: 2_000 });
  const again = consumer.take({ waitMs: 5_000 });
  await pass(1_900);
  const nothing = consumer.take({ waitMs: 50 });
  await pass(50);
  expect((await nothing).jobs).toEqual([]);
  await pass(200);
  expect(texts((await again).jobs)).toEqual(["late (2)"]);
});

test("one record does not make every waiting take order a command", async () => {
  const { services: [a, b], sequencer } = await cluster(0);
  const takes = Array.from({ length: 20 }, () => b!.log("jobs").consumer("c").take({ waitMs: 5_000 }));
  await settled();
  const before = sequencer.commands;
  await a!.log("jobs").append("one");
  await Promise.race(takes);
  await settled();
  expect(sequencer.commands - before).toBeLessThan(5);
  await a!.log("jobs").appendAll(Array(19).fill("more"));
  expect(new Set((await Promise.all(takes)).flatMap(({ jobs }) => ids(jobs))).size).toBe(20);
});

test("what keeps failing goes to the dead-letter log, with the reason and the number of tries", async () => {
  const { services: [a, b], pass } = await cluster(2);
  const consumer = a!.log("jobs").consumer("c");
  for (let tries = 1; tries <= 2; tries++) {
    const take = async (): Promise<string[]> => texts((await consumer.take({ limit: 9, maxTries: 2 })).jobs);
    // For its last attempt, each comes alone.
    expect([await take(), await take()]).toEqual(
      tries === 1 ? [["0 (1)", "1 (1)"], []] : [["0 (2)"], ["1 (2)"]],
    );
    await pass(31_000);
  }
  expect((await b!.log("jobs").consumer("c").take({ limit: 9, maxTries: 2 })).jobs).toEqual([]);
  await a!.log("jobs").append({ bytes: Uint8Array.of(0xff), type: "x/y" });
  const { jobs } = await consumer.take();
  await consumer.settle({ fail: ids(jobs), reason: "it is not text", failures: "bad" });
  const failures = async (name: string) => (await b!.log(name).read()).records.map((record) => record.json());
  const facts = {
    log: "jobs",
    consumer: "c",
    tries: 2,
    reason: "handed out 2 times, and never finished",
    type: "text/plain;charset=utf-8",
    appendedAtMs: expect.any(Number),
    key: expect.any(String),
  };
  expect(await failures("jobs-failed")).toEqual([
    { ...facts, offset: 0, text: "0" },
    { ...facts, offset: 1, text: "1" },
  ]);
  expect(await failures("bad")).toEqual([
    { ...facts, offset: 2, tries: 1, reason: "it is not text", type: "x/y", base64: "/w==" },
  ]);
  expect(await consumer.info()).toMatchObject({ waiting: 0, leased: 0, failed: 3 });
  // It is created again if it has been deleted.
  await b!.log("bad").delete({ insist: true });
  await a!.log("jobs").append("more");
  await consumer.settle({ fail: ids((await consumer.take()).jobs), failures: "bad" });
  expect(await failures("bad")).toHaveLength(1);
});

test("the dead-letter log has to be in the same group", async () => {
  const { services: [a] } = await cluster(1, { topology: twoGroups });
  await a!.log("far").create({ group: "us" });
  const consumer = a!.log("jobs").consumer("c");
  const { jobs } = await consumer.take();
  expect(await failure(consumer.settle({ fail: ids(jobs), failures: "far" }))).toMatchObject({
    code: "exists-differently",
    message:
      'Cannot dead-letter records of log "jobs" to log "far": it is not in group "eu"; name another one',
  });
  expect(await failure(consumer.settle({ fail: ids(jobs), failures: "jobs" }))).toMatchObject({
    code: "bad-request",
  });
  expect(await consumer.info()).toMatchObject({ leased: 1 });
});

test("retention keeps what a consumer has not finished, until the consumer is deleted", async () => {
  const { services: [a], orderers } = await cluster(10);
  await a!.log("jobs").retain({ records: 2 });
  const consumer = a!.log("jobs").consumer("c");
  const { jobs } = await consumer.take({ limit: 6 });
  await consumer.settle({ done: ids(jobs.slice(0, 4)) });
  const first = async (): Promise<number> => {
    await a!.applyRetention(0, () => orderers[0]!.self);
    return (await a!.log("jobs").info()).first;
  };
  expect(await first()).toBe(4);
  expect(await consumer.forget({ insist: true })).toEqual({ existed: true, position });
  expect(await first()).toBe(8);
  expect(await failure(consumer.info())).toMatchObject({ code: "not-found" });
});

test("a loop gets one record after the other, and what it has not looked at goes back", async () => {
  const { services: [a, b] } = await cluster(12);
  const seen: string[] = [];
  for await (const job of a!.log("jobs").consume("c")) {
    seen.push(job.text());
    if (job.offset === 3) {
      await job.retry();
      break;
    }
    await job.done();
  }
  expect(seen).toEqual(["0", "1", "2", "3"]);
  const rest = await b!.log("jobs").consumer("c").take({ limit: 99 });
  expect(texts(rest.jobs)).toEqual([
    "3 (2)",
    ...["4", "5", "6", "7", "8", "9", "10", "11"].map((n) => `${n} (1)`),
  ]);
});

test("several workers of one loop finish many records with few commands", async () => {
  const { services: [a], sequencer } = await cluster(500);
  const before = sequencer.commands;
  const stop = new AbortController();
  const jobs = a!.log("jobs").consume("c", { batch: 100, signal: stop.signal });
  let done = 0;
  const work = async (): Promise<void> => {
    for await (const job of jobs) {
      await job.done();
      if (++done === 500) stop.abort();
    }
  };
  const ends = await Promise.allSettled(Array.from({ length: 50 }, work));
  expect(done).toBe(500);
  expect(ends.filter(({ status }) => status === "rejected")).toHaveLength(1);
  expect(sequencer.commands - before).toBeLessThan(100);
});

test("a job reports that its lease has expired, and the loop holds no record that it has not yielded", async () => {
  const { services: [a, b], pass } = await cluster(3);
  const jobs = a!.log("jobs").consume("c", { leaseMs: 1_000 });
  const next = async (): Promise<LeasedJob> => (await jobs.next()).value!;
  const slow = await next();
  for (let tenth = 0; tenth < 30; tenth++) await pass(100);
  expect(texts((await b!.log("jobs").consumer("c").take({ limit: 2 })).jobs)).toEqual(["0 (2)", "1 (1)"]);
  expect(await failure(slow.done())).toMatchObject({
    code: "check-failed",
    message: expect.stringContaining('record 0 of log "jobs": the lease was lost'),
  });
  const second = await next();
  await second.extend(60_000);
  await pass(50_000);
  await second.done();
  await jobs.return!();
});

test("concurrent settlements of one iterator do not interfere", async () => {
  const { services: [a] } = await cluster(5);
  const jobs = a!.log("jobs").consume("c");
  const next = async (): Promise<LeasedJob> => (await jobs.next()).value!;
  const [first, second, third, fourth] = [await next(), await next(), await next(), await next()];
  const ends = await Promise.allSettled([
    first.done(),
    second.extend(),
    second.done(),
    third.retry(NaN),
    third.extend(-1),
    fourth.retry(1_000.5),
  ]);
  expect(ends.map(({ status }) => status)).toEqual([
    ...Array(3).fill("fulfilled"),
    "rejected",
    "rejected",
    "fulfilled",
  ]);
  await jobs.return!();
  expect(await a!.log("jobs").consumer("c").info()).toMatchObject({ done: 2, leased: 1, waiting: 2 });
});

test("a loop continues when nodes cannot order anything for a while", async () => {
  const { services: [a], sequencer, pass } = await cluster(1);
  sequencer.refusing = "no-quorum";
  const next = a!.log("jobs").consume("c").next();
  await pass(500);
  sequencer.refusing = null;
  await pass(1_000);
  const job = (await next).value!;
  sequencer.refusing = "no-quorum";
  const done = job.done();
  await pass(500);
  sequencer.refusing = null;
  await pass(1_000);
  await done;
  expect(await a!.log("jobs").consumer("c").info()).toMatchObject({ done: 1, leased: 0 });
});

test("large records are delivered as far as they fit into a response", async () => {
  const { services: [a] } = await cluster(0, { limits: { pageBytes: 1_000, pageBytesMax: 1_000 } });
  await a!.log("jobs").appendAll(Array(5).fill("x".repeat(400)));
  const consumer = a!.log("jobs").consumer("c");
  const sizes = [];
  for (let taken = -1; taken !== 0;) {
    const { jobs } = await consumer.take({ limit: 5 });
    expect(jobs.every(({ tries }) => tries === 1)).toBe(true);
    sizes.push(taken = jobs.length);
  }
  expect(sizes.reduce((sum, size) => sum + size)).toBe(5);
  expect(Math.max(...sizes)).toBeLessThan(5);
});

test("deleting the log fails the takes that wait for its records", async () => {
  const { services: [a, b] } = await cluster(0);
  const waiting = failure(b!.log("jobs").consumer("c").take({ waitMs: 5_000 }));
  await settled();
  await a!.log("jobs").delete({ insist: true });
  expect(await waiting).toMatchObject({ code: "not-found" });
});

test("invalid arguments are rejected with the valid range", async () => {
  const { services: [a] } = await cluster(0);
  const consumer = a!.log("jobs").consumer("c");
  const told = async (work: Promise<unknown>): Promise<string> => ((await failure(work)) as Error).message;
  expect([
    await told(consumer.take({ limit: 0 })),
    await told(consumer.take({ leaseMs: 1e12 })),
    await told(consumer.settle({})),
    await told(consumer.settle({ done: ["7"] })),
    await told(Promise.resolve().then(() => a!.log("jobs").consumer("a b"))),
  ]).toEqual([
    "Cannot use limit 0: it must be a whole number from 1",
    "Cannot use leaseMs 1000000000000: at most 604800000 is allowed",
    "Cannot settle records: no job is named",
    'Cannot use "7" as a job id: it is malformed',
    'Cannot use "a b" as the name of a consumer: it takes 1 to 128 letters, digits, "_", "." or "-"',
  ]);
  const { services: [untimed] } = servicesCluster({ topology: { merge: "rr" } });
  await untimed!.log("jobs").create();
  expect(await told(untimed!.log("jobs").consumer("c").take())).toContain("positions have no timestamps");
  await untimed!.close();
});
