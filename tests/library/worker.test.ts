/** `log.work`, embedded and through the client. */
import { describe, expect, spyOn, test } from "bun:test";
import type { JobTxn } from "../../services/api.ts";
import { parseTopology } from "../../core/topology.ts";
import { RemoteConsumer } from "../../edge/client/queue.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { type CarillonError, type JobLog, open, type RunningJob } from "../../mod.ts";
import { Wait } from "../../services/queue/waiting.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { elapse, until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { aborted, busy, idle, queue, triesIn } from "./worker_kit.ts";

onVirtualTime();

describe.each(["embedded", "client"])("%s", (through) => {
  test("a stop waits for the running jobs, renews their leases, and takes no others", async () => {
    await using q = await queue(through, 5);
    let begun = 0;
    const worker = q.log.work("c", () => (begun++, busy(4_000)), { concurrency: 3, leaseMs: 1_000 });
    await until("three jobs run", () => begun === 3);
    const stopping = worker.stop();
    await idle(3_000);
    expect(await q.info()).toMatchObject({ leased: 3, waiting: 2 });
    await stopping;
    expect(await q.info()).toMatchObject({ done: 3, leased: 0 });
    expect(await triesIn(q.own)).toEqual([1, 1]);
  });

  test("a stop that times out aborts and releases jobs whose handlers never end", async () => {
    await using q = await queue(through, 2);
    const jobs: RunningJob[] = [];
    const { stop } = q.log.work("c", (job) => new Promise(() => jobs.push(job)), { concurrency: 3 });
    await until("both jobs run", () => jobs.length === 2);
    await stop({ timeoutMs: 100 });
    expect(jobs.map(({ signal }) => signal.reason.code)).toEqual(["cancelled", "cancelled"]);
    expect(await triesIn(q.own)).toEqual([1, 1]);
  });

  test("retries back off with jitter, and the dead letter has the last error", async () => {
    await using q = await queue(through, 8);
    const times = Array.from({ length: 8 }, (): number[] => []);
    const options = { concurrency: 8, limit: 32, maxTries: 4, backoff: { maxMs: 2_000 }, onError() {} };
    await q.log.work("c", ({ offset, tries }) => {
      times[offset]!.push(Date.now());
      throw offset === 0 ? { status: 500 } : new Error(`attempt ${tries}`, { cause: new Error("refused") });
    }, options).stopped;
    for (const [at, ms] of [1_000, 2_000, 2_000].entries()) {
      const pauses = times.map((one) => one[at + 1]! - one[at]!);
      for (const pause of pauses) expect(pause).toBeWithin(ms / 2, ms + 100);
      expect(Math.max(...pauses) - Math.min(...pauses)).toBeGreaterThan(ms / 20);
    }
    expect((await q.reasons()).sort()).toEqual([...Array(7).fill("attempt 4: refused"), '{"status":500}']);
  });

  test("a job that its handler settles is not acknowledged", async () => {
    await using q = await queue(through, 2);
    await q.log.work("c", (job) => job.offset === 0 ? job.retry(60_000) : job.fail("invalid"), { limit: 2 })
      .stopped;
    expect(await q.info()).toMatchObject({ done: 0, delayed: 1, failed: 1 });
  });

  test("a job that a transaction has acknowledged is neither aborted nor retried", async () => {
    await using q = await queue(through, 1);
    const errors: string[] = [];
    await q.log.work("c", async (job) => {
      await q.carillon.transact((tx) => tx.done(job));
      await busy(1_500);
      throw new Error(`aborted: ${job.signal.aborted}`);
    }, { leaseMs: 1_000, limit: 1, onError: ({ message }) => errors.push(message) }).stopped;
    expect([errors, await q.info()]).toMatchObject([["aborted: false"], { done: 1, waiting: 0 }]);
  });

  test("the dead letter has the last error, although the final attempt has crashed", async () => {
    await using q = await queue(through, 1);
    await q.log.work("c", () => Promise.reject(new Error("no route")), { limit: 1, onError() {} }).stopped;
    for (const _ of ["crashes", "finds it"]) {
      await q.own.consumer("c").take({ maxTries: 2, leaseMs: 1, waitMs: 1_100 });
    }
    expect(await q.reasons()).toEqual([expect.stringContaining("no route")]);
  });

  test("a job whose transaction has failed is retried, although its handler returns", async () => {
    await using q = await queue(through, 1);
    await q.carillon.kv.put("1", "fails the check of the first attempt");
    const options = { limit: 1, backoff: { firstMs: 0 }, onError() {} };
    for (const done of [0, 1]) {
      await q.log.work(
        "c",
        (job) => (q.carillon.txn() as JobTxn).check(`${job.tries}`, null).done(job).commit(),
        options,
      )
        .stopped;
      expect(await q.info()).toMatchObject({ done, waiting: 1 - done });
    }
  });

  test("a lost lease aborts the job's signal, is reported once, and the worker continues", async () => {
    await using q = await queue(through, 2);
    const codes: string[] = [];
    await q.log.work(
      "c",
      (job) => job.offset === 0 && Promise.all([aborted(job), q.own.consumer("c").seek(1, { insist: true })]),
      {
        leaseMs: 1_000,
        limit: 2,
        onError: (error, job) => codes.push(`${(error as CarillonError).code} ${job?.offset}`),
      },
    ).stopped;
    expect([codes, (await q.info()).done]).toEqual([["check-failed 0"], 1]);
  });

  test("the deletion of its log stops an idle worker with a warning", async () => {
    await using q = await queue(through, 0);
    using warn = spyOn(console, "warn").mockImplementation(() => {});
    const log = q.carillon.log(through);
    await log.create();
    const worker = log.work("c", () => {}, { concurrency: 2 });
    await idle(1_000);
    await log.delete({ insist: true });
    expect(await failure(worker.stopped)).toMatchObject({ code: "not-found" });
    expect(warn.mock.calls).toEqual([[expect.stringContaining("has stopped")]]);
  });

  test("an idle worker gets a delayed job when it is due", async () => {
    await using q = await queue(through, 0);
    const began = Date.now();
    await q.own.append("later", { delayMs: 2_000 });
    const worker = q.log.work("c", () => {}, { limit: 1 });
    await idle(50);
    await q.own.append("changes no timer", { delayMs: 9_000 });
    await worker.stopped;
    expect(Date.now() - began).toBeWithin(2_000, 2_100);
  });

  test("invalid arguments throw", async () => {
    await using q = await queue(through, 0);
    expect(() => q.log.work("c", {} as never)).toThrow("must be a function");
    for (const options of [{ concurrency: 0 }, { backoff: 5 }, { backoff: { delay: 5 } }, { leaseMs: -1 }]) {
      expect(() => q.log.work("c", () => {}, options as never)).toThrow(Object.keys(options)[0]);
    }
  });
});

test("close() aborts the running jobs and ends their leases", async () => {
  await using q = await queue("client", 1);
  const jobs: RunningJob[] = [];
  const worker = q.log.work("c", (job) => (jobs.push(job), aborted(job)), { concurrency: 2 });
  await until("the job runs", () => jobs.length === 1);
  await q.carillon.close();
  await worker.stopped;
  expect([jobs[0]!.signal.reason.code, await triesIn(q.own)]).toEqual(["closed", [2]]);
});

test.each([true, false])(
  "a worker that is cut off aborts its job before the lease ends: %p",
  async (abortOnOutage) => {
    let isCut = false;
    await using q = await queue(
      "client",
      1,
      (_, pass) => isCut ? Promise.resolve(new Response("", { status: 503 })) : pass(),
    );
    const seen: boolean[] = [];
    await q.log.work("c", async ({ signal }) => {
      isCut = true;
      for (const ms of [800, 150]) {
        await busy(ms).then(() => seen.push(signal.aborted));
      }
      isCut = false;
    }, { leaseMs: 1_000, limit: 1, abortOnOutage, onError() {} }).stopped;
    expect([seen, (await q.info()).done]).toEqual([[false, abortOnOutage], abortOnOutage ? 0 : 1]);
  },
);

test.each([[100, 800], [5_000, 800], [5_000, 3_000]])(
  "a stop that crosses a response costs no attempt, after a wait of %d ms and with a lag of %d ms",
  async (waitMs, lagMs) => {
    const stop = new AbortController();
    await using q = await queue("client", 0, async (_, pass) => {
      const response = await pass();
      if (!(await response.clone().text()).includes('"tries"')) return response;
      stop.abort();
      await elapse(lagMs, "the response is on its way");
      return response;
    });
    const worker = q.log.work("c", () => {}, { signal: stop.signal });
    await idle(waitMs);
    await q.own.append("job");
    await worker.stopped;
    await q.carillon.close();
    expect(await triesIn(q.own)).toEqual([1]);
  },
);

test("a stop that crosses the response of another node costs no attempt", async () => {
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1"] }];
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups }));
  await using cluster = await Cluster.start(topology, { delayMs: (from, to) => from === to ? 0 : 100 });
  await cluster.settled();
  const own = cluster.at(1).log("jobs");
  await own.create({ consumers: ["c"] });
  const worker = cluster.at(2).log("jobs").work("c", () => {});
  await idle(3_000);
  await own.append("job");
  await until("it is leased", async () => (await own.consumer("c").info()).leased === 1);
  await worker.stop();
  expect(await triesIn(own)).toEqual([1]);
});

test("a waiting worker has its job after one round of consensus", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));
  await using cluster = await Cluster.start(topology, { delayMs: (from, to) => from === to ? 0 : 20 });
  await cluster.settled();
  const log = cluster.at(1).log("jobs");
  await log.create({ consumers: ["c"] });
  const { promise, resolve } = Promise.withResolvers();
  await using _ = log.work("c", resolve);
  await idle(200);
  expect(await cluster.time(() => Promise.all([log.append("job"), promise]))).toBeWithin(40, 60);
});

test("a revoked token stops its worker, without advice on a write", async () => {
  await using node = await open({ token: "root", http: { host: "127.0.0.1", port: 0 } });
  await node.log("jobs").create();
  const { token } = await node.admin.createToken("w", {
    grants: [{ kind: "logs", name: "jobs", rights: ["consume"] }],
  });
  await using client = await open(node.url!, { token: token! });
  const worker = client.log("jobs").work("c", () => {}, { onError() {} });
  await idle(100);
  await node.admin.revokeCredential("w");
  expect(await failure(worker.stopped)).toMatchObject({
    code: "unauthenticated",
    message: expect.stringMatching(/has been revoked(?!.*applied)/),
  });
});

test("a wait ends without an error, although a busy node runs its timer late", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  await cluster.at(1).log("jobs").create();
  const { context } = cluster.at(1);
  const wait = new Wait(
    { ...context, after: (ms, then) => context.after(ms + 1_000, then) },
    250,
    () => "take",
  );
  expect((await wait.only("jobs", { consumer: "c", limit: 1, mustExist: false, signal: undefined }, {})).jobs)
    .toEqual([]);
  wait.end();
});

test.each([[1_000, 0], [0, 300]])(
  "syncs of %d ms and round trips of %d ms cost no attempt",
  async (syncMs, tripMs) => {
    const nodes = tripMs === 0 ? [{ name: "n1" }] : [{ name: "n1" }, { name: "n2" }];
    await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })), {
      durability: "sync",
      hasPageCache: true,
      delayMs: (from, to) => from === to ? 0 : tripMs / 2,
    });
    await cluster.settled();
    const log = (await cluster.client(1)).log("jobs") as JobLog;
    await log.create({ consumers: ["c"] });
    cluster.machine(1).disk.slowMs = syncMs;
    const seen: unknown[] = [];
    const worker = log.work("c", ({ tries }) => seen.push(tries), {
      limit: 2,
      onError: (error) => seen.push(error),
    });
    for (const ms of [0, 3_000]) {
      await idle(ms);
      expect(await cluster.time(() => log.append("job"))).toBeGreaterThanOrEqual(syncMs + tripMs);
    }
    await worker.stopped;
    expect(seen).toEqual([1, 1]);
  },
);

test("a job wakes one of twenty idle workers, and the next if that one is paused", async () => {
  let [woken, stalls] = [0, false];
  await using q = await queue("client", 0, async (request, pass) => {
    const response = await pass();
    if (request.headers.has("carillon-wait-only") && ++woken === 2 && stalls) await idle(1_000);
    return response;
  });
  for (let left = 20; left > 0; left--) q.log.work("c", () => {});
  await idle(1_000);
  for (const expected of [[1, 1], [2, 3]]) {
    await q.own.append("job");
    await idle(500);
    expect([(await q.info()).done, woken]).toEqual(expected);
    stalls = true;
  }
});

test("a handler starts before the next take is sent", async () => {
  await using q = await queue("client", 0);
  using takes = spyOn(RemoteConsumer.prototype, "take");
  const sent: number[] = [];
  await using _ = q.log.work("c", () => sent.push(takes.mock.calls.length), { concurrency: 2 });
  for (let left = 4; left > 0; left--) await q.own.append("job").then(() => idle(50));
  expect(sent).toEqual([1, 2, 3, 4]);
});

test("concurrent handlers share their requests", async () => {
  let requests = 0;
  await using q = await queue("client", 1_000, (_, pass) => (requests++, pass()));
  await q.log.work("c", () => {}, { concurrency: 100, limit: 1_000 }).stopped;
  expect((await q.info()).done).toBe(1_000);
  expect(requests).toBeLessThan(30);
});
