/** What `log.work` does when a handler hangs, postpones or fails, and when its consumer is deleted. */
import { describe, expect, spyOn, test } from "bun:test";
import type { WorkerJob } from "../../services/api.ts";
import { failureOf } from "../../services/queue/job.ts";
import { asError, reasonOf } from "../../services/queue/thrown.ts";
import { failure } from "../harness/failure.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { aborted, idle, queue, triesIn } from "./worker_kit.ts";

onVirtualTime();

const quickly = { backoff: { firstMs: 0 }, onError() {} };

describe.each(["embedded", "client"])("%s", (through) => {
  test.each([0, 3])("a worker that has finished %d jobs does not recreate its consumer", async (records) => {
    await using q = await queue(through, records);
    let calls = 0;
    const worker = q.log.work("c", () => calls++, { onError() {} });
    await idle(1_000);
    await q.own.consumer("c").forget();
    expect(await failure(worker.stopped)).toMatchObject({ code: "not-found" });
    expect([calls, await q.own.consumers()]).toEqual([records, []]);
  });

  test("a loop does not recreate a consumer that was deleted between two takes", async () => {
    await using q = await queue(through, 1);
    const jobs = q.log.consume("c");
    await (await jobs.next()).value.done();
    await q.own.consumer("c").forget();
    expect(await failure(jobs.next())).toMatchObject({ code: "not-found" });
  });

  test("at its time limit a job fails, and frees its slot although its handler never returns", async () => {
    await using q = await queue(through, 3);
    const [jobs, errors]: [WorkerJob[], string[]] = [[], []];
    await q.log.work("c", (job) => {
      jobs.push(job);
      if (job.offset === 0) return new Promise(() => {});
      return job.offset === 1 ? aborted(job).catch(() => {}) : idle(4_000);
    }, {
      ...quickly,
      timeLimitMs: 5_000,
      maxTries: 2,
      limit: 5,
      onError: ({ message }) => errors.push(message),
    })
      .stopped;
    const late = (offset: number): string =>
      `Cannot continue record ${offset} of log "jobs": its handler has exceeded the time limit of 5000 ms`;
    expect([await q.reasons(), errors.sort()]).toEqual([[0, 1].map(late), [0, 0, 1, 1].map(late)]);
    expect(jobs.map(({ signal }) => signal.aborted)).toEqual(jobs.map(({ offset }) => offset < 2));
    expect(() => q.log.work("c", () => {}, { timeLimitMs: 0 })).toThrow("timeLimitMs");
  });

  test("a postponed job keeps its attempt", async () => {
    await using q = await queue(through, 1);
    const [began, tries] = [Date.now(), [] as number[]];
    await q.log.work("c", async (job) => {
      expect(await failure(job.postpone(Infinity))).toMatchObject({ code: "bad-request" });
      if (tries.push(job.tries) < 3) await job.postpone(60_000);
    }, { maxTries: 1, limit: 3 }).stopped;
    expect([tries, (await q.info()).done]).toEqual([[1, 1, 1], 1]);
    expect(Date.now() - began).toBeWithin(120_000, 121_000);
  });

  test("a handler's retry at its last attempt makes a dead letter", async () => {
    await using q = await queue(through, 1);
    await q.log.work("c", (job) => job.retry(0, "busy"), { maxTries: 2, limit: 2 }).stopped;
    expect(await q.reasons()).toEqual(["handed out 2 times, and never finished; the last error was: busy"]);
  });

  test("a worker with fewer attempts runs a job that another has retried more often", async () => {
    await using q = await queue(through, 1);
    await q.log.work("c", () => Promise.reject(new Error("down")), { ...quickly, maxTries: 25, limit: 7 })
      .stopped;
    await q.log.work("c", () => {}, { limit: 1 }).stopped;
    expect(await q.info()).toMatchObject({ done: 1, failed: 0 });
  });

  test("a dead letter has the stack of its error", async () => {
    await using q = await queue(through, 2);
    const error = new Error("no route");
    await q.log.work("c", ({ offset }) => Promise.reject(offset === 0 ? error : "text"), {
      ...quickly,
      maxTries: 1,
      limit: 2,
    }).stopped;
    const { records } = await q.carillon.log("jobs-failed").read();
    const letters = records.map((record) => record.json<{ reason: string; stack?: string }>());
    expect(letters.map(({ reason, stack }) => [reason, stack])).toEqual([["no route", error.stack], [
      "text",
      undefined,
    ]]);
    expect(await q.log.replay("c")).toMatchObject({ count: 2 });
  });

  test.each([true, false])(
    "a failed job is reported if it was replaced while it ran: %p",
    async (isReplaced) => {
      await using q = await queue(through, 0);
      await q.own.append("old", { id: "ada" });
      const errors: string[] = [];
      await q.log.work("c", async () => {
        if (isReplaced) await q.own.append("new", { id: "ada", delayMs: 60_000 });
        throw new Error("down");
      }, { ...quickly, limit: 1, onError: ({ message }) => errors.push(message) }).stopped;
      expect(errors).toEqual(["down", ...isReplaced ? [expect.stringContaining('"ada" was replaced')] : []]);
      expect(await triesIn(q.own)).toEqual([2]);
    },
  );
});

test("a lookup that gets no response delays a retry by a second", async () => {
  await using q = await queue(
    "client",
    0,
    (request, pass) => request.method === "GET" ? idle(9_000).then(pass) : pass(),
  );
  await q.own.append("job", { id: "ada" });
  const began = Date.now();
  await q.log.work("c", (job) => void job.retry(), { limit: 1 }).stopped;
  expect(Date.now() - began).toBeWithin(1_000, 1_100);
  expect(await triesIn(q.own)).toEqual([2]);
});

test("a stack that does not fit into its dead letter is left out", () => {
  const content = { type: "", bytes: new TextEncoder().encode("job") };
  const facts = {
    log: "l",
    consumer: "c",
    reason: "r",
    stack: "s".repeat(200),
    content,
    identity: undefined,
  };
  const letters = [400, 200].map((bytesMax) =>
    failureOf({ offset: 0, tries: 1 }, { ...facts, bytesMax }).record
  );
  expect(letters.map(({ bytes }) => Object.keys(JSON.parse(new TextDecoder().decode(bytes))).slice(-2)))
    .toEqual([["stack", "text"], ["type", "text"]]);
});

test("a worker that fails unnoticed sets the exit code, until its program reads `stopped`", async () => {
  await using q = await queue("client", 0);
  using _ = spyOn(console, "warn").mockImplementation(() => {});
  const log = q.carillon.log("missing");
  log.work("c", () => {}, { onError() {} });
  await failure(log.work("c", () => {}).stopped);
  await idle(100);
  const codes = [process.exitCode ?? 0];
  const worker = log.work("c", () => {});
  await idle(100);
  codes.push(process.exitCode ?? 0);
  await failure(worker.stopped);
  expect([...codes, process.exitCode]).toEqual([0, 1, 0]);
});

test("a reason describes a response without its secrets, and an aggregate with its errors", () => {
  const response = new Response("", { status: 429, statusText: "Too Many Requests" });
  Object.defineProperty(response, "url", { value: "https://ada:secret@mail.example/send?key=secret" });
  const cycle = new AggregateError([], "cycle");
  cycle.errors.push(cycle);
  const all = [
    response,
    new Response("", { status: 500 }),
    new AggregateError([new Error("a", { cause: new Error("b") }), response, "c", "c"]),
    new Error("no mirror", { cause: new AggregateError([new Error("a")]) }),
    new Error("fetch failed", {
      cause: Object.assign(new AggregateError([new Error("a")]), { code: "ECONNREFUSED" }),
    }),
    cycle,
  ];
  expect(all.map((thrown) => reasonOf(asError(thrown)))).toEqual([
    "HTTP 429 Too Many Requests from https://mail.example/send",
    "HTTP 500",
    "AggregateError: a: b; HTTP 429 Too Many Requests from https://mail.example/send; c",
    "no mirror: AggregateError: a",
    "fetch failed: ECONNREFUSED",
    "cycle: cycle: cycle",
  ]);
});
