/** Jobs that kill their process: only they become dead letters, and the search for them delays no new job. */
import { expect, test } from "bun:test";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { sleep } from "../../../edge/util/timer.ts";
import { open } from "../../../mod.ts";
import type { Queue, Worker, WorkerJob, WorkOptions } from "../../../services/api.ts";
import { Activities } from "../../../services/call/activities.ts";
import { work } from "../../../services/queue/worker.ts";
import { Mortal } from "../../harness/mortal.ts";
import { startServer } from "../../harness/server.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const leaseMs = 3_000;
const names = ["images", "reports"] as const;
const never = (): Promise<never> => new Promise(() => {});
const idle = (ms: number): Promise<void> => elapse(ms, "the workers run");

async function queues() {
  const node = await open();
  const logs = names.map((name) => node.log(name) as Queue);
  for (const log of logs) await log.create({ consumers: ["c"] });
  const lives: Mortal[] = [];
  let isOver = false;

  /** Its requests arrive unless it is dead. */
  function start(
    life: Mortal,
    log: Queue,
    handler: (job: WorkerJob) => unknown,
    options: WorkOptions,
  ): Worker {
    const ifAlive = <A, R>(call: (argument: A) => Promise<R>) => async (argument: A): Promise<R> => {
      if (!life.isAlive) await never();
      return await call(argument).finally(() => life.isAlive || never());
    };
    const { take, settle } = log.consumer("c");
    const { platform } = life;
    const died = new AbortController();
    void life.died.then(() => died.abort());
    const calls = {
      take: ifAlive((wanted: Parameters<typeof take>[0]) =>
        take({ ...wanted, signal: AbortSignal.any([wanted!.signal!, died.signal]) })
      ),
      settle: ifAlive(settle),
      jobs: never,
    };
    const host = { platform, mono: platform.clock.mono, activities: new Activities(), isClosed: false };
    return work(calls, log.name, handler, { leaseMs, ...options }, host);
  }

  const newLife = (): Mortal => lives[lives.push(new Mortal(globalPlatform)) - 1]!;
  /** When each job first ran. */
  const began = new Map<string, number>();

  return {
    node,
    logs,
    began,
    start,
    newLife,
    /** Restarts a process with a worker for each queue. A job's text is its name, and how long it runs. */
    async supervise(options: WorkOptions): Promise<void> {
      while (!isOver) {
        const life = newLife();
        for (const log of logs) {
          start(life, log, async (job) => {
            const [name, ms] = job.text().split(" ") as [string, string];
            if (!began.has(name)) began.set(name, Date.now());
            await sleep(life.platform.clock, Number(ms));
            if (name.startsWith("poison")) life.kill();
          }, options);
        }
        await life.died;
        await sleep(globalPlatform.clock, 200);
      }
    },
    /** Leaves the log's jobs with this many crashes. */
    async crash(log: Queue, times: number): Promise<void> {
      const { take, settle } = log.consumer("c");
      for (let left = times; left > 0; left--) {
        const { jobs } = await take({ limit: 1_000, leaseMs: 100, maxTries: 0, countCrashes: true });
        await settle({ start: jobs.map(({ id }) => id), leaseMs: 100 });
        await idle(200);
      }
    },
    finished: (count: number): Promise<unknown> =>
      until(`${count} jobs have ended`, async () => {
        await idle(1_000);
        const all = await Promise.all(logs.map((log) => log.consumer("c").info()));
        return all.reduce((sum, { done, failed }) => sum + done + failed, 0) === count;
      }, 3_600_000),
    async dead(): Promise<string[]> {
      const pages = await Promise.all(
        names.map((name) => node.log(`${name}-failed`).read().catch(() => null)),
      );
      const letters = pages.flatMap((page) => page?.records ?? []);
      return letters.map((letter) => letter.json<{ text: string }>().text.split(" ")[0]!).sort();
    },
    async [Symbol.asyncDispose]() {
      isOver = true;
      for (const life of lives) life.kill();
      await node.close();
    },
  };
}

const healthy = (count: number, ms: number): string[] =>
  Array.from({ length: count }, (_, n) => `fine${n} ${ms}`);

test.each([2, 3, 5])(
  "long jobs and those of another queue survive a poison, with maxTries %d",
  async (maxTries) => {
    await using q = await queues();
    await q.logs[0]!.appendAll(["image 9000", "poison 500"]);
    await q.logs[1]!.append("report 9000");
    void q.supervise({ concurrency: 10, maxTries });
    await q.finished(3);
    expect(await q.dead()).toEqual(["poison"]);
  },
);

slow.test.each([[2, 1], [3, 2], [5, 1], [5, 3], [0, 1]])(
  "200 running jobs survive three poisons, and new ones start within seconds, with maxTries %d in %d processes",
  async (maxTries, processes) => {
    await using q = await queues();
    await q.logs[0]!.appendAll(["poison1 500", ...healthy(100, 5_000), "poison2 900"]);
    await q.logs[1]!.appendAll([...healthy(100, 5_000), "poison3 100"]);
    for (let left = processes; left > 0; left--) void q.supervise({ concurrency: 120, maxTries });
    const appended: number[] = [];
    for (let n = 0; n < 20; n++) {
      await idle(4_000);
      appended.push(Date.now());
      await q.logs[n % 2]!.append(`new${n} 10`);
    }
    await q.finished(maxTries === 0 ? 220 : 223);
    expect(await q.dead()).toEqual(maxTries === 0 ? [] : ["poison1", "poison2", "poison3"]);
    expect(Math.max(...appended.map((at, n) => q.began.get(`new${n}`)! - at))).toBeLessThan(leaseMs + 1_000);
  },
);

test.each([[2, 100, 10], [2, 5, 4], [3, 100, 1], [2, 1, 1]])(
  "suspects with %d crashes and a concurrency of %d run in their order, %d at a time, and count towards the limit",
  async (crashes, concurrency, most) => {
    await using q = await queues();
    await q.logs[0]!.appendAll(healthy(14, 0));
    await q.crash(q.logs[0]!, crashes);
    const order: number[] = [];
    let [running, peak] = [0, 0];
    await q.start(q.newLife(), q.logs[0]!, async ({ offset }) => {
      order.push(offset);
      peak = Math.max(peak, ++running);
      await idle(2 * leaseMs);
      running--;
    }, { concurrency, limit: 12 }).stopped;
    expect([peak, order]).toEqual([most, [...Array(12).keys()]]);
    expect(await q.logs[0]!.consumer("c").info()).toMatchObject({ done: 12, leased: 0, waiting: 2 });
  },
);

test("a suspect that waits takes no slot, and gets none beyond the concurrency", async () => {
  await using q = await queues();
  for (const log of q.logs) await log.append("suspect").then(() => q.crash(log, 3));
  const life = q.newLife();
  const events: string[] = [];
  const handler = (ms: number) => async (job: WorkerJob): Promise<void> => {
    events.push(`${job.log} ${job.text()} ${job.tries}`);
    await idle(ms);
    events.push(`${job.log} ends`);
  };
  q.start(life, q.logs[0]!, handler(10_000), {});
  await idle(100);
  q.start(life, q.logs[1]!, handler(2_000), {});
  await q.logs[1]!.append("early");
  await idle(11_000);
  // The take of the idle loop is still waiting.
  await q.logs[1]!.append("late");
  await q.finished(4);
  expect(events).toEqual([
    "images suspect 4",
    "reports early 1",
    "reports ends",
    "images ends",
    "reports suspect 4",
    "reports ends",
    "reports late 1",
    "reports ends",
  ]);
});

test("a worker without a free slot does not block the suspects of another", async () => {
  await using q = await queues();
  await q.logs[0]!.appendAll(["first", "second"]);
  await q.logs[1]!.append("waits");
  for (const log of q.logs) await q.crash(log, 3);
  const life = q.newLife();
  q.start(life, q.logs[0]!, () => idle(1_000), { limit: 1 });
  await idle(100);
  await q.logs[1]!.append("hangs");
  q.start(life, q.logs[1]!, never, {});
  await idle(100);
  await q.start(life, q.logs[0]!, () => {}, { limit: 1 }).stopped;
  expect((await q.logs[0]!.consumer("c").info()).done).toBe(2);
});

test("a suspect that has ended is settled before the next starts", async () => {
  await using q = await queues();
  for (const log of q.logs) await log.append("suspect").then(() => q.crash(log, 3));
  const life = q.newLife();
  const consumer = q.logs[0]!.consumer("c");
  const settle: typeof consumer.settle = (what) =>
    idle(what.done ? 1_000 : 0).then(() => consumer.settle(what));
  const late = { name: names[0], consumer: () => ({ ...consumer, settle }) } as unknown as Queue;
  q.start(life, late, (job) => void job.done(), {});
  await idle(100);
  let done = 0;
  await q.start(life, q.logs[1]!, async () => ({ done } = await consumer.info()), { limit: 1 }).stopped;
  expect(done).toBe(1);
});

test("the handles of a process share the gate, and a stop releases the suspects that wait", async () => {
  await using q = await queues();
  for (const log of q.logs) await log.append("suspect").then(() => q.crash(log, 3));
  await using server = await startServer(async (request) => await q.node.fetch(request));
  await using client = await open(server.url);
  const ran: string[] = [];
  const hung = q.logs[0]!.work("c", () => (ran.push("hung"), never()));
  await idle(100);
  const waiting = client.log(names[1]).work("c", () => ran.push("waiting"), { leaseMs });
  await idle(3 * leaseMs);
  expect(await q.logs[1]!.consumer("c").info()).toMatchObject({ leased: 1 });
  await waiting.stop();
  expect(await q.logs[1]!.consumer("c").info()).toMatchObject({ leased: 0, waiting: 1 });
  await hung.stop({ timeoutMs: 0 });
  await q.logs[1]!.work("c", ({ tries, crashes }) => ran.push(`${tries} ${crashes}`), { limit: 1 }).stopped;
  expect(ran).toEqual(["hung", "4 3"]);
});

test.each([1, 3])("a job that fails after crashes still gets all its attempts: %d", async (crashes) => {
  await using q = await queues();
  const [log] = q.logs as [Queue];
  await log.append("flaky");
  await q.crash(log, crashes);
  const tries: number[] = [];
  q.start(q.newLife(), log, (job) => {
    tries.push(job.tries);
    throw new Error("the mail server is down");
  }, { maxTries: 3, onError() {} });
  await q.finished(1);
  expect(tries).toEqual([crashes + 1, 2, 3]);
});

test("a worker with one attempt does not repeat a job that was given back", async () => {
  await using q = await queues();
  const [log] = q.logs as [Queue];
  await log.appendAll(["retried", "released"]);
  const consumer = log.consumer("c");
  const [retried, released] = (await consumer.take({ limit: 2 })).jobs;
  await consumer.settle({ retry: [retried!.id], release: [released!.id] });
  const ran: string[] = [];
  q.start(q.newLife(), log, (job) => void ran.push(job.text()), { maxTries: 1 });
  await q.finished(2);
  expect([ran, await q.dead()]).toEqual([["released"], ["retried"]]);
});

test("a postponement by a time that is past or missing uses no attempt", async () => {
  await using q = await queues();
  const [log] = q.logs as [Queue];
  await log.append("throttled");
  const [delays, runs] = [[-5, NaN, undefined], [] as string[]];
  let lastAt = Date.now();
  q.start(q.newLife(), log, (job) => {
    runs.push(`attempt ${job.tries} after ${Math.round((Date.now() - lastAt) / 1_000)} s`);
    lastAt = Date.now();
    return delays.length > 0 && job.postpone(delays.shift()!);
  }, { maxTries: 2, backoff: { firstMs: 2_000 } });
  await q.finished(1);
  expect(runs).toEqual([0, 0, 2, 2].map((seconds) => `attempt 1 after ${seconds} s`));
});
