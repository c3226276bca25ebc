/** Listing, finding, replaying and discarding single dead jobs. */
import { expect, spyOn, test } from "bun:test";
import { join } from "node:path";
import type { Consumer, Job, JobLog, Settlement } from "../../../services/api.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { tableOf } from "../../../services/machines/queue/tables.ts";
import { clearDead, type DeadJob, findDead, listDead } from "../../../services/queue/dead_jobs.ts";
import { find } from "../../../services/log/find.ts";
import type { ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

async function start(options: ClusterOptions = {}) {
  const scene = await startQueue("embedded", "eu1", options);
  const context = () => scene.cluster.at("eu1").context;
  const list = async (limit = 100, bytes = 1 << 20): Promise<DeadJob[]> => {
    const all: DeadJob[] = [];
    let cursor: string | undefined;
    do {
      const page = await listDead(context(), "jobs", "w", { cursor, limit, bytes }, {});
      expect(page.jobs.length).toBeLessThanOrEqual(limit);
      all.push(...page.jobs);
      ({ cursor } = page);
    } while (cursor !== undefined);
    return all;
  };
  return Object.assign(scene, {
    context,
    list,
    /** The texts of the listed jobs, and the consumer's count. */
    dead: async () => [(await list()).map(textOf).join(""), (await scene.consumer.info()).deadLetters],
    find: (wanted: { key: string } | { id: string }) => findDead(context(), "jobs", "w", wanted, {}),
    clear: async ({ key }: { key?: string }, discard = false) =>
      (await clearDead(context(), "jobs", "w", key!, { discard })).changed,
    rows: async () => {
      const { name, home } = await find(context(), "jobs", {});
      return context().replicas.queue(home).machine.rows.size(tableOf(name, "cleared", "w"));
    },
    async restore(): Promise<void> {
      const { cluster, carillon } = scene;
      const file = join(cluster.directory("eu1"), "../backup");
      expect(await cluster.carillon("eu1", ["backup", "save", file])).toMatchObject({ code: 0 });
      for (const name of ["jobs", "jobs-failed"]) await carillon.log(name).delete({ insist: true });
      expect(await cluster.carillon("eu1", ["backup", "restore", file])).toMatchObject({ code: 0 });
    },
  });
}

async function failAll(consumer: Consumer, more: Settlement = {}): Promise<readonly Job[]> {
  const { jobs } = await consumer.take({ limit: 1_000 });
  await consumer.settle({ fail: jobs.map(({ id }) => id), reason: "why", ...more });
  return jobs;
}

function textOf({ record }: DeadJob): string {
  return new TextDecoder().decode(record.bytes);
}

test("a replayed job has its key, its time and its id, although its record was trimmed", async () => {
  await using scene = await start();
  const { cluster, carillon, log, consumer, take } = scene;
  await log.append("a", { id: "ä" });
  await log.append("b", { id: "taken" });
  await cluster.sleep(50);
  const [a, b] = await failAll(consumer);
  expect((await carillon.log("jobs-failed").read()).records[0]!.text()).toBe(
    '{"log":"jobs","offset":0,"consumer":"w","tries":1,"reason":"why","type":"text/plain;charset=utf-8",' +
      `"appendedAtMs":${a!.appendedAtMs},"appendedId":"ä","key":"${a!.key}","text":"a"}`,
  );
  await log.trim(2);
  await log.append("c", { id: "taken", delayMs: 60_000 });
  expect(await scene.find({ id: "ä" })).toMatchObject({
    key: a!.key,
    appendedId: "ä",
    tries: 1,
    reason: "why",
  });
  await log.replay("w");
  const again = await take();
  expect(again.map((job) => [job.key, job.appendedAtMs, job.appendedId]))
    .toEqual([[a!.key, a!.appendedAtMs, "ä"], [b!.key, b!.appendedAtMs, undefined]]);
  await consumer.settle({ fail: [again[0]!.id], done: [again[1]!.id] });
  expect(await scene.clear(a!)).toBe(true);
  expect([await log.cancel("ä"), await take(), await log.cancel("taken")])
    .toMatchObject([{ cancelled: true }, [], { cancelled: true }]);
});

test("a replayed job shows its schedule", async () => {
  await using scene = await start();
  await scene.log.schedule("tick", { everyMs: 1_000 }, "job");
  const [job] = await scene.take({ waitMs: 2_000 });
  await scene.log.unschedule("tick");
  await scene.consumer.settle({ fail: [job!.id] });
  expect(await scene.list()).toMatchObject([{ key: job!.key, schedule: "tick" }]);
  await scene.clear(job!);
  expect(await scene.take()).toMatchObject([{ key: job!.key, schedule: "tick" }]);
});

test("a letter is cleared once, in any order, and a replay skips it", async () => {
  await using scene = await start();
  const { log, consumer, texts, clear, dead, rows } = scene;
  await log.appendAll([..."abcdef"]);
  const [a, b, , d, e] = await failAll(consumer);
  expect([await clear(d!), await clear(d!), await clear(b!, true), await clear(b!)]).toEqual([
    true,
    false,
    true,
    false,
  ]);
  expect([await texts(), await dead(), await rows(), await scene.find({ key: d!.key! })])
    .toEqual([["d"], ["acef", 4], 2, null]);
  expect([await clear(a!, true), await rows()]).toEqual([true, 1]);
  expect([await log.replay("w", { limit: 2 }), await texts(), await dead(), await rows(), await clear(e!)])
    .toMatchObject([{ count: 2, skipped: 0 }, ["c", "e"], ["f", 1], 0, false]);
});

test("concurrent calls clear each letter once", async () => {
  await using scene = await start();
  const { log, consumer, clear } = scene;
  await log.appendAll([..."abcdefgh"]);
  const jobs = await failAll(consumer);
  expect((await Promise.all([clear(jobs[3]!), clear(jobs[3]!)])).sort()).toEqual([false, true]);
  const replaying = log.replay("w");
  const changed = await Promise.all(jobs.map((job) => clear(job)));
  expect((await replaying).count + changed.filter(Boolean).length).toBe(7);
  expect([await scene.dead(), await scene.rows()]).toEqual([["", 0], 0]);
});

test("a job with several letters is replayed once, and is no longer dead", async () => {
  await using scene = await start();
  const { log, consumer, clear, dead, texts } = scene;
  await log.appendAll(["a", "b"]);
  const [, b] = await failAll(consumer, { reason: "first" });
  await consumer.seek(1);
  await scene.cluster.sleep(5);
  await failAll(consumer, { reason: "second", failures: "other" });
  expect([await dead(), (await scene.find({ key: b!.key! }))?.reason]).toEqual([["abb", 3], "second"]);
  expect([await clear(b!), await texts(), await dead()]).toEqual([true, ["b"], ["a", 1]]);
});

test("a cleared letter hides no other in a recreated log, and its row is freed", async () => {
  await using scene = await start();
  const { carillon, log, consumer, clear, dead } = scene;
  await log.appendAll([..."abc"]);
  const [, b, c] = await failAll(consumer);
  for (const job of [b, c]) await clear(job!, true);
  await carillon.log("jobs-failed").delete({ insist: true });
  expect(await dead()).toEqual(["", 0]);
  await consumer.seek(0);
  await scene.cluster.sleep(5);
  // The second letter has the same bytes and offset as the cleared one.
  await consumer.settle({ fail: (await scene.take({ limit: 2 })).map(({ id }) => id), reason: "why" });
  expect([await dead(), await log.replay("w"), await scene.rows()]).toMatchObject([
    ["ab", 2],
    { count: 2 },
    0,
  ]);
});

test("the count leaves out the cleared letters of a trimmed log", async () => {
  await using scene = await start();
  await scene.log.appendAll([..."abcd"]);
  await scene.clear((await failAll(scene.consumer))[3]!);
  await scene.carillon.log("jobs-failed").trim(2);
  expect(await scene.dead()).toEqual(["c", 1]);
});

test("letters of 0.4.0, letters without content and garbage are told apart", async () => {
  await using scene = await start();
  const { carillon, log, consumer, clear, list, take } = scene;
  await log.appendAll([..."abcd"]);
  const [a, b, c, d] = await take();
  await consumer.settle({ fail: [a!.id], done: [b!.id, c!.id, d!.id], reason: "why" });
  await scene.cluster.sleep(5);
  const letter = (offset: number, more: object): string =>
    JSON.stringify({ log: "jobs", offset, consumer: "w", tries: 2, reason: "old", ...more });
  await carillon.log("jobs-failed").appendAll([
    "{",
    letter(1, { type: "", text: "b", appendedId: 7, appendedAtMs: "x", tries: -1, reason: {} }),
    letter(2, { type: "", follows: true }),
    "c",
    letter(3, {}),
    letter(4, { type: "", text: "beyond the tail" }),
  ]);
  await log.trim(2);
  const all = await list(1);
  expect(all.map((job) => [textOf(job), job.tries, job.reason]))
    .toEqual([["a", 1, "why"], ["b", 0, ""], ["c", 2, "old"], ["", 2, "old"]]);
  expect([all[2]!.key, await list(100, 1)]).toEqual([c!.key!, all]);
  expect((await failure(clear(all[3]!))).message).toContain("has no content");
  expect([await clear(all[3]!, true), await clear(all[2]!), await clear(all[1]!)]).toEqual([
    true,
    true,
    true,
  ]);
  expect((await take()).map(({ key }) => key).sort()).toEqual([all[1]!.key, c!.key!]);
  const page = { cursor: "nonsense", limit: 1, bytes: 1 };
  expect((await failure(listDead(scene.context(), "jobs", "w", page, {}))).code).toBe("bad-request");
});

slow.test("keys and cleared letters survive a restart, moves and a restore", async () => {
  await using scene = await start({ durability: "sync" });
  const { cluster, clear, dead } = scene;
  await scene.log.appendAll([..."abcd"]);
  await cluster.sleep(50);
  const [a, b, c, d] = await failAll(scene.consumer);
  await clear(b!, true);
  await scene.log.trim(3);
  await scene.restore();
  expect(await dead()).toEqual(["acd", 3]);
  const { admin } = cluster.node("eu1");
  for (const [name, group] of [["jobs", "us"], ["jobs", "eu"], ["jobs-failed", "us"]] as const) {
    await moveLog(cluster, name, group);
    await until("the move has ended", async () => (await admin.config()).pending.length === 0);
  }
  expect([await clear(c!), await dead()]).toEqual([true, ["ad", 2]]);
  await cluster.restart(["eu1"]);
  await cluster.settled();
  const log = cluster.node("eu1").log("jobs") as JobLog;
  expect((await log.replay("w")).count).toBe(2);
  const { jobs } = await log.consumer("w").take({ limit: 10 });
  expect(jobs.map(({ key }) => key).sort()).toEqual([a!.key, c!.key, d!.key]);
});

slow.test("the rows of letters that were cleared in reverse are freed with the first one", async () => {
  await using scene = await start();
  await scene.log.appendAll(Array(30).fill("job"));
  const [first, ...others] = await failAll(scene.consumer);
  await Promise.all(others.map((job) => scene.clear(job, true)));
  expect([await scene.rows(), await scene.clear(first!, true), await scene.rows()]).toEqual([29, true, 0]);
});

for (const existing of ["keep", "replace"]) {
  slow.test(
    `a restored queue has the backup's dead jobs in a log that has survived (${existing})`,
    async () => {
      await using scene = await start({ durability: "sync" });
      const { cluster, log, consumer, clear, dead, texts } = scene;
      await log.appendAll([..."abc"]);
      const [, b, c] = await failAll(consumer);
      await clear(c!, true);
      await log.append("d");
      const file = join(cluster.directory("eu1"), "../backup");
      expect(await cluster.carillon("eu1", ["backup", "save", file])).toMatchObject({ code: 0 });
      await clear(b!, true);
      await failAll(consumer);
      if (existing === "keep") await log.delete({ insist: true });
      expect(await cluster.carillon("eu1", ["backup", "restore", file, "--existing", existing]))
        .toMatchObject({ code: 0 });
      expect([await dead(), await texts(), await log.replay("w"), await texts()])
        .toMatchObject([["ab", 2], ["d"], { count: 2 }, ["a", "b"]]);
    },
  );
}

test("a restored letter does not repeat an equal job of the queue's successor", async () => {
  await using scene = await start({ durability: "sync" });
  const { log, consumer, take } = scene;
  await log.append("job");
  await failAll(consumer);
  await scene.cluster.sleep(5);
  await log.delete({ insist: true });
  await log.create({ group: "eu" });
  await log.append("job");
  await consumer.settle({ done: [(await take())[0]!.id] });
  await scene.restore();
  expect(await log.replay("w", { failures: "jobs-failed" })).toMatchObject({ count: 0, skipped: 1 });
});

slow.test("after the first lookup, lookups and pages do not read the letters of others", async () => {
  await using scene = await start();
  const { carillon, log, consumer, find } = scene;
  const failed = carillon.log("jobs-failed");
  await log.append("a", { id: "a" });
  await failAll(consumer);
  for (let page = 0; page < 40; page++) {
    await failed.appendAll(
      Array.from(
        { length: 1_000 },
        (_, at) => `{"log":"other","consumer":"w","offset":${1_000 * page + at}}`,
      ),
    );
  }
  await log.append("b", { id: "b" });
  const [b] = await failAll(consumer);
  expect(await Promise.all([find({ id: "none" }), find({ id: "b" })])).toMatchObject([null, { key: b!.key }]);
  const read = spyOn(LogMachine.prototype, "read");
  try {
    expect([await find({ id: "none" }), read.mock.calls.length]).toEqual([null, 0]);
    expect([(await find({ key: b!.key! }))?.appendedId, await scene.dead()]).toEqual(["b", ["ab", 2]]);
    expect(read.mock.calls.length).toBeLessThan(10);
  } finally {
    read.mockRestore();
  }
  await failed.trim(500);
  await log.append("c", { id: "c" });
  await failAll(consumer);
  expect([await find({ id: "a" }), await find({ id: "c" })]).toMatchObject([null, { appendedId: "c" }]);
});
