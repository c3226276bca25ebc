/** Keys of jobs, their listing, and changes of single jobs. */
import { expect, spyOn, test } from "bun:test";
import { Prng } from "../../../core/prng.ts";
import type { Job, JobInfo, JobsOptions, Queue } from "../../../services/api.ts";
import * as deadJobs from "../../../services/queue/dead_jobs.ts";
import { jobKeys } from "../../../services/queue/job_key.ts";
import { QueueReader } from "../../../services/queue/listing/job_info.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

const dayMs = 86_400_000;
const fronts = [["embedded", "eu1"], ["embedded", "us1"], ["client", "us1"]] as const;
const ids = (jobs: readonly Job[]): string[] => jobs.map(({ id }) => id);

async function all(log: Queue, options: JobsOptions = {}): Promise<JobInfo[]> {
  const jobs: JobInfo[] = [];
  let cursor: string | undefined;
  do {
    const page = await log.jobs({ ...options, cursor });
    expect(page.jobs.length).toBeLessThanOrEqual(options.limit ?? 100);
    jobs.push(...page.jobs);
    ({ cursor } = page);
  } while (cursor !== undefined);
  return jobs;
}

test("the key of a job never changes between releases", () => {
  const record = { offset: 7, appendedAtMs: 1_800_000_000_000, bytes: new TextEncoder().encode("ada") };
  expect(jobKeys("mails", "mailer")(record)).toBe("7-5818203d9d39ac08e767773d");
  const others = [
    jobKeys("mails", "mailer2")(record),
    jobKeys("mailsm", "ailer")(record),
    jobKeys("mails", "mailer")({ ...record, appendedAtMs: record.appendedAtMs + 1 }),
    jobKeys("mails", "mailer")({ ...record, bytes: new TextEncoder().encode("bob") }),
  ];
  expect(new Set([jobKeys("mails", "mailer")(record), ...others]).size).toBe(5);
});

test.each(fronts)("a listing shows each state with its facts: %s at %s", async (front, node) => {
  await using queue = await startQueue(front, node);
  const { log, consumer, take } = queue;
  for (const name of ["dead", "backing-off", "running", "finished"]) {
    await log.append(name, { id: `é ${name}` });
  }
  const [dead, retried, running, finished] = await take();
  const takenAt = Date.now();
  await consumer.settle({ fail: [dead!.id], reason: "no such address" });
  await consumer.settle({ retry: [retried!.id], afterMs: 60_000, reason: "try later" });
  await consumer.settle({ done: [finished!.id] });
  await log.append("waiting");
  const dueAt = Date.now() + dayMs;
  await log.append("delayed", { dueAt, id: "ada" });

  const jobs = await all(log, { limit: 2 });
  expect(jobs.map((job) => [job.text(), job.state, job.tries, job.lastError, job.appendedId])).toEqual([
    ["running", "running", 1, undefined, "é running"],
    ["backing-off", "backing-off", 1, "try later", "é backing-off"],
    ["delayed", "delayed", 0, undefined, "ada"],
    ["waiting", "waiting", 0, undefined, undefined],
    ["dead", "dead", 1, "no such address", "é dead"],
  ]);
  expect([jobs[0]!.key, jobs[1]!.key, jobs[4]!.key]).toEqual([running!.key!, retried!.key!, dead!.key!]);
  expect(running!.appendedId).toBe("é running");
  expect(Math.abs(jobs[0]!.startedAtMs! - takenAt)).toBeLessThan(1_000);
  expect([jobs[3]!.dueAtMs, jobs[2]!.dueAtMs]).toEqual([jobs[3]!.appendedAtMs!, dueAt]);
  for (const { key, state, appendedId: id } of jobs) {
    for (const wanted of [{ key }, { state }, ...id === undefined ? [] : [{ id }]]) {
      expect(await all(log, wanted)).toMatchObject([{ key, state, log: "jobs", consumer: "w" }]);
    }
  }
  for (
    const wanted of [{ key: finished!.key }, { id: "é finished" }, { id: "ada", state: "dead" } as const]
  ) {
    expect(await all(log, wanted)).toEqual([]);
  }

  const changes = async (call: "runJob" | "replayJob" | "cancelJob") =>
    (await Promise.all(jobs.map(({ key }) => log[call](key)))).map(({ changed, state }) =>
      `${changed} ${state}`
    );
  expect(await changes("runJob")).toEqual(
    ["false running", "true backing-off", "true delayed", "false waiting", "false dead"],
  );
  expect(await changes("replayJob")).toEqual(
    ["false running", "false waiting", "false waiting", "false waiting", "true dead"],
  );
  expect((await all(log, { state: "waiting" })).map(({ key }) => key).sort()).toEqual(
    jobs.slice(1).map(({ key }) => key).sort(),
  );
  expect(await changes("cancelJob")).toEqual(["false running", ...Array(4).fill("true waiting")]);
  expect(await changes("cancelJob")).toEqual(["false running", ...Array(4).fill("false undefined")]);
  expect(await take()).toEqual([]);
});

test("a job that is run now wakes a worker, and other consumers still wait", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, take } = queue;
  await log.create({ consumers: ["w", "audit"] });
  await log.append("reminder", { delayMs: dayMs, id: "ada" });
  const taking = take({ waitMs: 20_000 });
  await queue.cluster.sleep(1_000);
  const [other, own] = await all(log, { id: "ada", limit: 1 });
  const before = Date.now();
  await log.runJob(own!.key);
  expect(await taking).toMatchObject([{ key: own!.key, appendedId: "ada", tries: 1 }]);
  expect(Date.now() - before).toBeLessThan(1_000);
  expect(await all(log, { consumer: "audit" })).toMatchObject([{ key: other!.key, state: "delayed" }]);
  expect(other!.key).not.toBe(own!.key);
});

test("the key of a deleted log's job does not change the new job at its offset", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log } = queue;
  await log.append("same", { delayMs: dayMs });
  const [old] = await all(log);
  await log.delete({ insist: true });
  await log.create({ group: "eu", consumers: ["w"] });
  await log.append("same", { delayMs: dayMs });
  expect(await log.cancelJob(old!.key)).toEqual({ changed: false, position: expect.any(String) });
  expect(await all(log)).toMatchObject([{ offset: 0, state: "delayed" }]);
});

test("jobs keep their keys when retention passes them, and through a move", async () => {
  await using queue = await startQueue("client", "eu1");
  const { log, consumer, take, cluster } = queue;
  await log.append("reminder", { delayMs: dayMs, id: "ada" });
  const [{ key }] = await all(log) as [JobInfo];
  await log.appendAll(["a", "b"]);
  await consumer.settle({ done: ids(await take()) });
  await log.retain({ records: 1 });
  await until("retention has passed the job", async () => (await log.info()).first === 2);
  await log.appendAll(["skipped", "next"]);
  await log.append("hastened", { delayMs: dayMs });
  const listed = await all(log);
  const [hastened, skipped] = ["hastened", "skipped"].map((text) =>
    listed.find((job) => job.text() === text)
  );
  await log.cancelJob(skipped!.key);
  await log.runJob(hastened!.key);
  await moveLog(cluster, "jobs", "us");
  expect(await all(log, { id: "ada" })).toMatchObject([{ key, offset: 0, state: "delayed" }]);
  await log.runJob(key);
  const jobs = [...await take(), ...await take()];
  expect(jobs.map((job) => job.text())).toEqual(["reminder", "next", "hastened"]);
  expect([jobs[0]!.key, jobs[2]!.key]).toEqual([key, hastened!.key]);
});

test.each(["embedded", "client"] as const)("mistakes are refused with their cause: %s", async (front) => {
  await using queue = await startQueue(front, "eu1");
  const { log, carillon, take } = queue;
  await log.append("job");
  const [job] = await take();
  const cases = [
    [() => log.jobs({ state: "failed" as never }), "bad-request", "use one of running, backing-off"],
    [() => log.jobs({ cursor: "7" }), "bad-request", "not from a listing of jobs"],
    [() => log.jobs({ key: job!.key, id: "a" }), "bad-request", "either a key or an id"],
    [() => log.jobs({ id: null as never }), "bad-request", "it must be text"],
    [() => log.jobs({ consumer: "typo" }), "not-found", 'no consumer "typo"'],
    [() => carillon.log("typo").jobs(), "not-found", "it does not exist"],
    [() => log.runJob(job!.id), "bad-request", "the id of one attempt"],
    [() => log.cancelJob("order-7"), "bad-request", "a key looks like"],
  ] as const;
  for (const [call, code, text] of cases) {
    expect(await failure(call())).toMatchObject({ code, message: expect.stringContaining(text) });
  }
});

test("a job that becomes due between two pages is listed", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take, cluster } = queue;
  await log.appendAll(["running", "retried"]);
  await consumer.settle({ retry: [(await take({ leaseMs: 5_000 }))[1]!.id], afterMs: 5_000 });
  await log.append("delayed", { delayMs: 5_000 });
  await log.appendAll(["a", "b"]);
  const { cursor } = await log.jobs({ limit: 1 });
  await cluster.sleep(6_000);
  // This drops the delay that has ended.
  await log.append("later", { delayMs: dayMs });
  expect((await log.jobs({ cursor })).jobs.map((job) => `${job.text()} ${job.state}`))
    .toEqual([
      "later delayed",
      "running waiting",
      "retried waiting",
      "delayed waiting",
      "a waiting",
      "b waiting",
    ]);
});

test("a job that was run now is listed although a take passes it between two pages", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, take } = queue;
  await log.append("first");
  await log.append("run", { delayMs: dayMs, id: "ada" });
  await log.appendAll(["a", "b"]);
  await log.runJob((await all(log, { id: "ada" }))[0]!.key);
  const { jobs, cursor } = await log.jobs({ state: "waiting", limit: 1 });
  expect((await take({ limit: 2 })).map((job) => job.text())).toEqual(["first", "a"]);
  const rest = await log.jobs({ state: "waiting", cursor });
  expect([...jobs, ...rest.jobs].map((job) => job.text())).toContain("run");
});

test("an entry describes one moment, although its job changes while the page is read", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take } = queue;
  for (const id of ["first", "finished", "retried"]) await log.append(id, { id });
  const [, finished, retried] = await take();
  const { describe } = QueueReader.prototype;
  using _ = spyOn(QueueReader.prototype, "describe").mockImplementationOnce(
    async function (this: QueueReader, ...args): Promise<JobInfo | null> {
      const job = await describe.apply(this, args);
      await consumer.settle({ done: [finished!.id], retry: [retried!.id], afterMs: dayMs, reason: "later" });
      return job;
    },
  );
  const { jobs } = await log.jobs({ state: "running" });
  expect(jobs.map((job) => [job.text(), job.appendedId, job.lastError])).toEqual([[
    "first",
    "first",
    undefined,
  ]]);
});

test("a job that is run and then cancelled before its consumer reaches it no longer counts as delayed", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer } = queue;
  await log.append("first");
  await log.append("delayed", { delayMs: dayMs });
  const [{ key }] = await all(log, { state: "delayed" }) as [JobInfo];
  await log.runJob(key);
  await log.cancelJob(key);
  expect(await consumer.info()).toMatchObject({ waiting: 1, delayed: 0 });
});

test("a lookup finds a job that is replayed and fails again meanwhile", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take } = queue;
  const fail = async () => await consumer.settle({ fail: ids(await take()) });
  await log.append("job");
  await fail();
  const [{ key }] = await all(log) as [JobInfo];
  const { findDead } = deadJobs;
  using _ = spyOn(deadJobs, "findDead").mockImplementationOnce(async (...args) => {
    await log.replay("w");
    const dead = await findDead(...args);
    await fail();
    return dead;
  });
  expect(await all(log, { key })).toMatchObject([{ state: "dead" }]);
});

test.each(["fail", "retry"] as const)(
  "a node that has just started keeps the error of a job: %s",
  async (fate) => {
    await using queue = await startQueue("embedded", "eu1", { durability: "sync" });
    const { log, take, cluster, carillon } = queue;
    await carillon.log("errors").create({ group: "eu" });
    await log.append("job");
    const settlement = { [fate]: ids(await take()), afterMs: dayMs, reason: "refused", failures: "errors" };
    await cluster.restart(["eu1"]);
    const restarted = cluster.node("eu1").log("jobs") as Queue;
    await restarted.consumer("w").settle(settlement);
    expect(await all(restarted)).toMatchObject([{ lastError: "refused" }]);
  },
);

test("a listing of dead jobs ends although those that are replayed meanwhile fail again", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take } = queue;
  await log.appendAll(["a", "b", "c"]);
  await consumer.settle({ fail: ids(await take()) });
  const listed: string[] = [];
  let cursor: string | undefined;
  do {
    const page = await log.jobs({ state: "dead", limit: 1, cursor });
    for (const job of page.jobs) {
      listed.push(job.text());
      await log.replayJob(job.key);
      await consumer.settle({ fail: ids(await take()) });
    }
    ({ cursor } = page);
  } while (cursor !== undefined && listed.length < 5);
  expect(listed).toEqual(["a", "b", "c"]);
});

test("a page ends after about a mebibyte", async () => {
  await using queue = await startQueue("client", "us1");
  for (let left = 5; left > 0; left--) await queue.log.append("x".repeat(600_000));
  expect((await queue.log.jobs()).jobs).toHaveLength(2);
  expect((await all(queue.log)).map(({ offset }) => offset)).toEqual([0, 1, 2, 3, 4]);
});

// A page visits at most 10 000 index entries, so it would be empty if it had to walk over the others.
slow.test("the first page finds a rare job among very many in other states", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, consumer, take } = queue;
  const first = async (options: JobsOptions) =>
    (await log.jobs({ consumer: "w", limit: 1, ...options })).jobs[0]?.text();
  const many = async (delayMs: number) => {
    for (let left = 12; left > 0; left--) await log.appendAll(Array(1_000).fill("many"), { delayMs });
  };
  await many(dayMs);
  await log.append("retried");
  await consumer.settle({ retry: ids(await take()), afterMs: 2 * dayMs });
  expect(await first({ state: "backing-off" })).toBe("retried");

  await consumer.seek("tail-0", { insist: true });
  await log.trim((await log.info()).next, { insist: true });
  await many(0);
  for (let jobs; (jobs = await take()).length > 0;) {
    await consumer.settle({ retry: ids(jobs), afterMs: dayMs });
  }
  await log.append("delayed", { delayMs: 2 * dayMs });
  expect(await first({ state: "delayed" })).toBe("delayed");

  await log.append("skipped");
  await log.cancelJob((await log.jobs({ state: "waiting" })).jobs[0]!.key);
  await many(3 * dayMs);
  await log.append("unreached");
  expect(await first({ state: "waiting" })).toBe("unreached");
});

interface Modelled {
  readonly id: string | undefined;
  key?: string;
  lease?: string | undefined;
  dueAt: number;
  tries: number;
}

/** Every step takes four seconds, and every delay ends between two steps. */
test.each([1, 2])("listings, counts and takes agree with a model: seed %d", async (seed) => {
  await using queue = await startQueue("embedded", "eu1");
  const [{ log }, random, names] = [queue, new Prng(seed), ["v", "w"]];
  await log.create({ consumers: names });
  await log.retain({ records: 3 });
  const models = new Map(names.map((name) => [name, new Map<number, Modelled>()]));
  const pick = <T>(list: readonly T[]): T | undefined => list[random.below(Math.max(1, list.length))];
  const someDelay = () => (1 + random.below(12)) * 4_000 - 2_000;
  const stateOf = ({ lease, dueAt, tries }: Modelled) =>
    lease ? "running" : dueAt <= Date.now() ? "waiting" : tries > 0 ? "backing-off" : "delayed";
  for (let step = 0; step < 150; step++) {
    const [name, began] = [pick(names)!, Date.now()];
    const [consumer, model] = [log.consumer(name), models.get(name)!];
    const [offset, job] = pick([...model]) ?? [];
    const kind = pick([
      "append",
      "append",
      "append",
      "take",
      "take",
      "settle",
      "settle",
      "run",
      "cancel",
      "drop",
      "seek",
    ]);
    if (kind === "append") {
      const [delayMs, id] = [random.below(2) * someDelay(), random.below(2) === 0 ? `id ${step}` : undefined];
      const { next } = await log.append(`job ${step}`, { delayMs, ...id && { id } });
      for (const one of models.values()) one.set(next - 1, { id, dueAt: Date.now() + delayMs, tries: 0 });
    } else if (kind === "take") {
      const isAny = [...model.values()].some((one) => stateOf(one) === "waiting");
      const { jobs } = await consumer.take({ limit: 2, leaseMs: dayMs, maxTries: 0 });
      expect(jobs.length > 0).toBe(isAny);
      for (const { offset, id, key } of jobs) {
        const taken = model.get(offset)!;
        expect([stateOf(taken), key]).toEqual(["waiting", taken.key]);
        Object.assign(taken, { lease: id, tries: taken.tries + 1 });
      }
    } else if (kind === "settle") {
      for (const [offset, one] of model) {
        if (one.lease === undefined) continue;
        const afterMs = random.below(2) * someDelay();
        await consumer.settle(afterMs === 0 ? { done: [one.lease] } : { retry: [one.lease], afterMs });
        if (afterMs === 0) model.delete(offset);
        Object.assign(one, { lease: undefined, dueAt: Date.now() + afterMs });
      }
    } else if (kind === "seek" && random.below(4) === 0) {
      await consumer.seek("tail-0", { insist: true });
      model.clear();
    } else if (kind === "run" && job) {
      const state = stateOf(job);
      expect(await log.runJob(job.key!)).toMatchObject({
        state,
        changed: state !== "running" && state !== "waiting",
      });
      job.dueAt = 0;
    } else if (kind === "cancel" && job) {
      expect(await log.cancelJob(job.key!)).toMatchObject({ changed: job.lease === undefined });
      if (job.lease === undefined) model.delete(offset!);
    } else if (kind === "drop" && job?.id && ![...models.values()].some((one) => one.get(offset!)?.lease)) {
      expect(await log.cancel(job.id)).toMatchObject({ cancelled: true });
      for (const one of models.values()) one.delete(offset!);
    }
    for (const [name, model] of models) {
      const jobs = (await all(log, { consumer: name, limit: 1 + random.below(5) })).sort((a, b) =>
        a.offset - b.offset
      );
      for (const { offset, key } of jobs) if (model.has(offset)) model.get(offset)!.key ??= key;
      expect(jobs.map(({ offset, key, state, tries, appendedId }) => [offset, key, state, tries, appendedId]))
        .toEqual(
          [...model].map(([offset, one]) => [offset, one.key, stateOf(one), one.tries, one.id]),
        );
      const count = (...states: string[]) => jobs.filter(({ state }) => states.includes(state)).length;
      expect(await log.consumer(name).info()).toMatchObject({
        waiting: count("waiting", "delayed", "backing-off"),
        delayed: count("delayed", "backing-off"),
        leased: count("running"),
      });
    }
    await queue.cluster.sleep(4_000 - (Date.now() - began));
  }
}, 60_000);
