/** Jobs that wait for long: through retention, restarts, moves and backups, and with their ids. */
import { expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Consumer, Job, Log } from "../../../services/api.ts";
import { RowCopy } from "../../../services/machines/queue/row_copy.ts";
import { fra, iad, twoSites } from "../../edge/cluster/two_sites.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const yearMs = 365 * 86_400_000;
const queue = { group: "fra", consumers: ["w"], retention: { records: 1 } };
const ids = (jobs: readonly Job[]): string[] => jobs.map(({ id }) => id);

/** Finishes the jobs that are due. */
async function drain(consumer: Consumer, waitMs = 0): Promise<string[]> {
  const { jobs } = await consumer.take({ limit: 1_000, waitMs });
  if (jobs.length > 0) await consumer.settle({ done: ids(jobs) });
  return jobs.map((job) => job.text());
}

/** Appends and finishes a job, and waits until retention has left only that. */
async function passAll(log: Log): Promise<void> {
  const { next } = await log.append("now");
  expect(await drain(log.consumer("w"))).toEqual(["now"]);
  await until("retention has passed the waiting jobs", async () => (await log.info()).first === next - 1);
}

async function run(cluster: Cluster, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await cluster.carillon(fra, args);
  expect(code, stderr).toBe(0);
  return stdout;
}

slow.test("jobs that retention has passed survive a restart, a move, a restore and a seek", async () => {
  await using cluster = await twoSites({ durability: "sync" });
  const log = (await cluster.client(iad)).log("jobs");
  const [consumer, large, dueAt] = [log.consumer("w"), "x".repeat(1 << 20), Date.now() + 40_000];
  await log.create(queue);
  await log.append("retried");
  await consumer.settle({ retry: ids((await consumer.take()).jobs), afterMs: 39_000 });
  await log.append("replaced", { delayMs: yearMs, id: "a" });
  await log.append("cancelled", { delayMs: yearMs, id: "b" });
  await log.append(large, { dueAt });
  await passAll(log);
  await cluster.restart([fra]);
  await cluster.ready();
  await run(cluster, "log", "move", "iad", "jobs");
  const file = `${cluster.directory(fra)}.backup`;
  await run(cluster, "backup", "save", file);
  await log.delete({ insist: true });
  await run(cluster, "backup", "restore", file);
  await run(cluster, "backup", "restore", file, "--existing", "replace");
  expect(await consumer.info()).toMatchObject({ waiting: 4, delayed: 4, needed: 0 });
  await consumer.seek(0, { insist: true });
  expect(await drain(consumer)).toEqual(["now"]);

  await run(cluster, "log", "append", "jobs", "new", "--id", "a", "--due-at", new Date(dueAt).toISOString());
  expect(await run(cluster, "queue", "cancel", "jobs", "b")).toBe("cancelled b\n");
  expect(await drain(consumer, 50_000)).toEqual(["retried"]);
  expect((await drain(consumer, 50_000)).map((text) => text === large || text)).toEqual([true, "new"]);
  expect(Date.now() - dueAt).toBeWithin(-50, 1_000);
  await run(cluster, "backup", "restore", file, "--existing", "keep");
  expect(await consumer.info()).toMatchObject({ waiting: 0 });
});

slow.test("a kept job is backed up while it runs, and is dead-lettered with its record and last error", async () => {
  await using cluster = await twoSites();
  const log = cluster.node(fra).log("jobs");
  const consumer = log.consumer("w");
  await log.create(queue);
  await log.append("mail");
  await consumer.settle({ retry: ids((await consumer.take()).jobs), afterMs: 16_000, reason: "no route" });
  await passAll(log);
  expect((await consumer.take({ waitMs: 20_000, leaseMs: 2_000 })).jobs).toMatchObject([{
    offset: 0,
    tries: 2,
  }]);
  const file = `${cluster.directory(fra)}.backup`;
  await run(cluster, "backup", "save", file);
  await consumer.take({ waitMs: 3_000, maxTries: 2 });
  const failed = cluster.node(fra).log("jobs-failed");
  expect((await failed.read()).records[0]!.json()).toMatchObject({
    text: "mail",
    reason: "handed out 2 times, and never finished; the last error was: no route",
  });
  await Promise.all([log.delete({ insist: true }), failed.delete({ insist: true })]);
  await run(cluster, "backup", "restore", file);
  expect(await drain(consumer)).toEqual(["mail"]);
});

slow.test("a restore gives kept jobs to a consumer that the program has created first, and can be repeated", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create(queue);
  await log.append("kept", { delayMs: yearMs, id: "a" });
  await passAll(log);
  await log.appendAll(["", "", ""], { delayMs: yearMs });
  await drain(log.consumer("w"));
  const file = `${cluster.directory(fra)}.backup`;
  await run(cluster, "backup", "save", file);
  await log.delete({ insist: true });
  await log.create(queue);
  await run(cluster, "backup", "restore", file, "--existing", "keep");
  expect(await log.consumer("w").info()).toMatchObject({ delayed: 4, needed: 0 });
  await drain(log.consumer("w"));
  await until("retention has passed the restored jobs", async () => (await log.info()).first === 4);
  await run(cluster, "backup", "restore", file, "--existing", "replace");
  expect(await log.cancel("a")).toMatchObject({ cancelled: true });
  expect(await log.consumer("w").info()).toMatchObject({ delayed: 3 });
});

test("delays, retries and dead letters alone need no block that earlier releases refuse", async () => {
  await using cluster = await twoSites();
  const log = cluster.node(fra).log("jobs");
  const consumer = log.consumer("w");
  await log.create({ group: "fra" });
  await log.append("", { delayMs: yearMs });
  await log.appendAll(["", ""]);
  const [retried, failed] = ids((await consumer.take({ limit: 2 })).jobs);
  await consumer.settle({ retry: [retried!], afterMs: yearMs, fail: [failed!], reason: "no" });
  const file = `${cluster.directory(fra)}.backup`;
  await run(cluster, "backup", "save", file);
  expect(readFileSync(file).includes("hasJobs")).toBe(false);
  await Promise.all([
    log.delete({ insist: true }),
    cluster.node(fra).log("jobs-failed").delete({ insist: true }),
  ]);
  await run(cluster, "backup", "restore", file);
  expect(await consumer.info()).toMatchObject({ delayed: 2, deadLetters: 1 });
});

slow.test("new consumers, trims, seeks and deletions of consumers handle more jobs than one command does", async () => {
  await using cluster = await twoSites();
  const log = cluster.node(fra).log("jobs");
  const consumer = log.consumer("w");
  await log.create(queue);
  for (let left = 4; left > 0; left--) await log.appendAll(Array(1_000).fill(""), { delayMs: yearMs });
  await passAll(log);
  await log.create({ ...queue, consumers: ["created"] });
  await log.consumer("taking").take();
  await log.consumer("sought").seek(1_500, { insist: true });
  expect((await log.consumers()).map(({ delayed }) => delayed)).toEqual([4_000, 2_500, 4_000, 4_000]);
  for (const name of ["created", "sought", "taking"]) await log.consumer(name).forget({ insist: true });
  const { first, next } = await log.info();
  await log.trim(first, { insist: true });
  await consumer.seek(first, { insist: true });
  expect(await consumer.info()).toMatchObject({ delayed: 4_000, needed: 0 });
  await consumer.seek(2_600, { insist: true });
  expect(await consumer.info()).toMatchObject({ delayed: 1_400, needed: 2_600 });
  await log.trim(next, { insist: true });
  expect(await consumer.info()).toMatchObject({ waiting: 0 });
  expect(await consumer.forget({ insist: true })).toMatchObject({ existed: true });
  expect(await log.consumers()).toEqual([]);
});

slow.test.each([false, true])(
  "a move blocks a queue only for the rows that have changed (after a stale draft: %p)",
  async (isStale) => {
    await using cluster = await twoSites();
    const log = (await cluster.client(fra)).log("jobs");
    await log.create({ group: "fra", consumers: ["w"] });
    await log.append("", { delayMs: yearMs, id: "a" });
    await log.appendAll(Array(1_000).fill(""), { delayMs: yearMs });
    await drain(log.consumer("w"));
    const { pieces } = RowCopy.prototype;
    let finalBytes = 0;
    using _ = spyOn(RowCopy.prototype, "pieces").mockImplementation(
      async function* (this: RowCopy, rows, isFinal) {
        const all = await Array.fromAsync(pieces.call(this, rows, isFinal));
        if (isFinal) finalBytes += Buffer.concat(all).length;
        else await log.append("replacement", { id: "a" });
        if (isStale && !isFinal) yield* pieces.call(this, rows, false);
        yield* all;
      },
    );
    const move = () => run(cluster, "log", "move", "iad", "jobs");
    await (isStale ? reaching(["log move: the rows are copied again"], move) : move)();
    expect(finalBytes > 1_000).toBe(isStale);
    expect(await drain(log.consumer("w"))).toEqual(["replacement"]);
    expect(await log.consumer("w").info()).toMatchObject({ waiting: 1_000, delayed: 1_000 });
  },
);

slow.test("a take responds in time although it has not skipped all delayed records", async () => {
  const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] });
  await using cluster = await Cluster.start(withMeta(topology), { delayMs: () => 50 });
  await cluster.settled();
  const log = cluster.node("n1").log("jobs");
  await log.create();
  for (let left = 6; left > 0; left--) await log.appendAll(Array(1_000).fill(""), { delayMs: yearMs });
  await log.append("now");
  expect(await cluster.time(() => log.consumer("w").take({ timeoutMs: 400 }))).toBeLessThan(400);
  expect(await drain(log.consumer("w"))).toEqual(["now"]);
});

test("the oldest due job is neither a delayed nor a cancelled one", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  const age = async () => (await log.consumer("w").info()).oldestDueMs;
  await log.create(queue);
  await log.append("", { delayMs: yearMs });
  await log.append("", { id: "a" });
  await log.cancel("a");
  await cluster.sleep(2_000);
  expect(await age()).toBeUndefined();
  await log.append("", { delayMs: 1_000 });
  await cluster.sleep(2_000);
  expect(await age()).toBeWithin(900, 1_200);
  await log.append("");
  await log.consumer("w").take();
  await cluster.sleep(500);
  expect(await age()).toBeWithin(400, 700);
});

test("a backup with pages of jobs stays readable", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  const file = Bun.fileURLToPath(new URL("../../data/backup-jobs.carillon", import.meta.url));
  await run(cluster, "backup", "restore", file);
  expect(await log.consumer("w").info()).toMatchObject({ waiting: 1, delayed: 1, needed: 0, deadLetters: 1 });
  expect(await log.cancel("a")).toMatchObject({ cancelled: true });
});
