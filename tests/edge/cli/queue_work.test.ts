/** `carillon queue` as people run it: typos, signals, lost leases, parallel commands, delays and restores. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import type { ConsumerInfo, Log } from "../../../services/api.ts";
import { serve, type Served } from "../../backup/served.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { testedBinary } from "../../harness/tested_binary.ts";
import { fromSource } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { isRunning } from "./processes.ts";

let served: Served;
beforeAll(async () => void (served = await serve()));
afterAll(() => served[Symbol.asyncDispose]());

async function queue(name: string, records: number): Promise<Log> {
  const log = served.services.log(name);
  await log.create();
  await log.appendAll(Array.from({ length: records }, (_, index) => `${index}`));
  return log;
}

function worker(
  log: string,
  flags: readonly string[],
  script: string,
): Bun.Subprocess<"ignore", "ignore", "pipe"> & Disposable {
  const args = ["queue", "work", log, "--as", "c", "--url", served.url, ...flags, "--", "sh", "-c", script];
  const child = Bun.spawn([...testedBinary ?? fromSource, ...args], {
    cwd: served.directory,
    stdin: "ignore",
    stdout: "ignore",
    stderr: "pipe",
    detached: true,
  });
  return Object.assign(child, { [Symbol.dispose]: () => child.kill("SIGKILL") });
}

/** The process whose id a script writes to this file. */
async function pidIn(file: string): Promise<number> {
  const path = join(served.directory, file);
  await until(
    `the command has written ${file}`,
    () => existsSync(path) && readFileSync(path, "utf8").endsWith("\n"),
  );
  return Number(readFileSync(path, "utf8"));
}

slow.test("queue create, and PUT with consumers, register the consumers before the limits apply", async () => {
  const created = await served.carillon([
    "queue",
    "create",
    "new",
    "--as",
    "a",
    "--as",
    "b",
    "--max-records",
    "1",
  ]);
  expect(created).toMatchObject({
    code: 0,
    stdout: expect.stringContaining("created new in group main for a, b"),
  });
  const headers = { "if-none-match": "*" };
  await fetch(`${served.url}/v1/logs/put?consumers=a,b&max-records=1`, { method: "PUT", headers });
  await served.services.log("plain").create({ retention: { records: 1 } });
  const logs = await Promise.all(["new", "put", "plain"].map((name) => queue(name, 5)));
  await served.services.applyRetention(0, () => 1);
  expect(await Promise.all(logs.map(async (log) => (await log.info()).first))).toEqual([0, 0, 4]);
  const late = await served.carillon(["queue", "work", "plain", "--as", "c", "-n", "1", "--", "true"]);
  expect(late.stderr).toContain('the new consumer "c" starts at record 4');
  expect((await served.carillon(["queue", "create", "nameless"])).stderr).toContain("--as NAME");
});

slow.test("a command that cannot be started costs no attempt, however often a supervisor tries", async () => {
  const log = await queue("typo", 3);
  await Bun.write(join(served.directory, "text"), "no program");
  const work = ["queue", "work", "typo", "--as", "c", "--max-tries", "1", "--parallel", "2", "--"];
  expect((await served.carillon([...work, "./typo"])).code).toBe(127);
  expect((await served.carillon([...work, "./text"])).code).toBe(126);
  expect(await log.consumer("c").info()).toMatchObject({ waiting: 3, leased: 0, retried: 0, failed: 0 });
  expect((await log.consumer("c").take({ limit: 3 })).jobs.map(({ tries }) => tries)).toEqual([1, 1, 1]);
});

slow.test.each([["SIGINT", 130], ["SIGTERM", 0], ["SIGHUP", 129]] as const)(
  "%s ends the command with its children, and costs no attempt",
  async (signal, code) => {
    const log = await queue(signal, 1);
    using child = worker(signal, ["--max-tries", "1"], `sleep 100 & echo $! >${signal}; wait`);
    const pid = await pidIn(signal);
    child.kill(signal);
    expect([await child.exited, isRunning(pid)]).toEqual([code, false]);
    expect((await log.consumer("c").take()).jobs.map(({ tries }) => tries)).toEqual([1]);
  },
);

slow.test("after a seek the worker stops the command that lost its lease, and continues", async () => {
  const log = await queue("moved", 2);
  const script = 'test "$CARILLON_OFFSET" = 1 || { sleep 100 & echo $! >moved; wait; }';
  using child = worker("moved", ["--lease", "1500ms", "-n", "2"], script);
  const pid = await pidIn("moved");
  await log.consumer("c").seek(1, { insist: true });
  expect([await child.exited, isRunning(pid)]).toEqual([0, false]);
  expect(await new Response(child.stderr).text()).toContain("record 0: the lease was lost");
  expect(await log.consumer("c").info()).toMatchObject({ done: 1, waiting: 0, leased: 0 });
});

slow.test("--count is exact with parallel commands, and --retry-after is not cut short", async () => {
  const log = await queue("counted", 20);
  const ended = await served.carillon([
    ...["queue", "work", "counted", "--as", "c", "--parallel", "4", "--count", "6", "--retry-after", "1h"],
    ...["--", "sh", "-c", 'echo x; test "$CARILLON_OFFSET" != 0'],
  ]);
  expect(ended).toEqual({
    code: 0,
    stdout: "x\n".repeat(6),
    stderr: "record 0: the command ended with 1; retrying in 3600 s\n",
  });
  expect(await log.consumer("c").info()).toMatchObject({ done: 5, waiting: 15, delayed: 1, leased: 0 });
});

test("the records of a response that crosses an abort are released", async () => {
  const log = await queue("crossed", 1);
  await using client = await open(served.url);
  const stop = new AbortController();
  served.intercept = async (_, pass) => {
    const response = await pass();
    stop.abort();
    return response;
  };
  const error = await failure(client.log("crossed").consumer("c").take({ signal: stop.signal }));
  served.intercept = (_, pass) => pass();
  expect(error).toMatchObject({ code: "cancelled" });
  expect((await log.consumer("c").take()).jobs.map(({ tries }) => tries)).toEqual([1]);
});

test("a loop over HTTP ends when its log was deleted and created again", async () => {
  const log = await queue("again", 1);
  await using client = await open(served.url);
  const jobs = client.log("again").consume("c");
  await (await jobs.next()).value!.done();
  await log.delete({ insist: true });
  await queue("again", 1);
  expect(await failure(jobs.next())).toMatchObject({ code: "not-found" });
  expect(await log.consumers()).toEqual([]);
});

test("the record of a dead worker is shown as waiting, although nothing is written meanwhile", async () => {
  await using carillon = await open();
  await carillon.log("jobs").create();
  await carillon.log("jobs").append("x");
  const consumer = carillon.log("jobs").consumer("c");
  await consumer.take({ leaseMs: 50 });
  await until("the lease expires", async () => (await consumer.info()).leased === 0);
  expect(await consumer.info()).toMatchObject({ waiting: 1 });
});

test("delays of appends and of retries survive a restart", async () => {
  const options = { data: join(served.directory, "data") };
  {
    await using carillon = await open(options);
    const log = carillon.log("jobs");
    await log.create();
    await log.append("later", { delayMs: 3_600_000 });
    await log.append("retried");
    const { jobs } = await log.consumer("c").take();
    await log.consumer("c").settle({ retry: [jobs[0]!.id], afterMs: 3_600_000 });
    await log.append("soon", { delayMs: 300 });
  }
  await using carillon = await open(options);
  const consumer = carillon.log("jobs").consumer("c");
  expect((await consumer.take({ limit: 9, waitMs: 30_000 })).jobs.map((job) => job.text())).toEqual(["soon"]);
  expect(await consumer.info()).toMatchObject({ waiting: 2, delayed: 2 });
});

slow.test("delays of appends and of retries survive a backup and its restore", async () => {
  await using from = await serve();
  await using to = await serve();
  await from.carillon(["log", "append", "jobs", "--create", "--delay", "1h", "skipped"]);
  await from.services.log("jobs").appendAll(["retried", "now"]);
  const consumer = from.services.log("jobs").consumer("c");
  await consumer.settle({ retry: [(await consumer.take()).jobs[0]!.id], afterMs: 3_600_000 });
  await fetch(`${from.url}/v1/logs/jobs/records?delay=1h`, { method: "POST", body: "not reached" });
  const file = join(from.directory, "backup");
  expect((await from.carillon(["backup", "save", file])).code).toBe(0);
  expect((await to.carillon(["backup", "restore", file])).code).toBe(0);
  const taken = async (name: string): Promise<[string[], ConsumerInfo["delayed"]]> => {
    const restored = to.services.log("jobs").consumer(name);
    return [
      (await restored.take({ limit: 9 })).jobs.map((job) => job.text()),
      (await restored.info()).delayed,
    ];
  };
  expect([await taken("c"), await taken("new")]).toEqual([[["now"], 3], [["retried", "now"], 2]]);
});

slow.test("--time-limit stops a command, whose attempt fails even if it then exits with 0", async () => {
  const log = await queue("late", 1);
  const script = 'trap "exit 0" TERM; sleep 100 & wait';
  using child = worker("late", ["--time-limit", "500ms", "--max-tries", "1", "-n", "1"], script);
  expect([await child.exited, await new Response(child.stderr).text()]).toEqual([
    0,
    "record 0: the command exceeded the time limit of 0.5 s; moved to the dead-letter log\n",
  ]);
  expect(await log.consumer("c").info()).toMatchObject({ done: 0, failed: 1 });
});

slow.test("a command gets its job's key and id, and the worker exits with 3 if its consumer is deleted", async () => {
  const log = await queue("named", 1);
  await log.append("job", { id: "ada" });
  const script = 'echo "$CARILLON_JOB_KEY ${CARILLON_JOB_ID-none} ${CARILLON_SCHEDULE-none}" >&2';
  using child = worker("named", [], script);
  await until("both are done", async () => (await log.consumers())[0]?.done === 2);
  await log.consumer("c").forget();
  expect(await child.exited).toBe(3);
  expect(await new Response(child.stderr).text()).toMatch(/^0-\w{24} none none\n1-\w{24} ada none\n/);
});
