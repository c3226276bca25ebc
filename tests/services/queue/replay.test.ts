/** What becomes of a job after it was dead-lettered: late settlements, and replays. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import type { Consumer, JobTxn, Settlement } from "../../../services/api.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

async function failAll(consumer: Consumer, more: Settlement = {}): Promise<void> {
  const { jobs } = await consumer.take({ limit: 1_000 });
  await consumer.settle({ fail: jobs.map(({ id }) => id), ...more });
}

test("an attempt cannot settle a job that has ended otherwise, but may repeat itself", async () => {
  await using scene = await startQueue("embedded", "eu1");
  const { cluster, log, consumer, take } = scene;
  const accepted = async (id: string): Promise<string[]> => {
    const verbs: string[] = [];
    for (const verb of ["done", "fail"]) {
      if ((await consumer.settle({ [verb]: [id] })).lost.length === 0) verbs.push(verb);
    }
    return verbs;
  };
  await log.append("job");
  const [slow] = await take({ leaseMs: 50 });
  await cluster.sleep(100);
  expect(await take({ maxTries: 1 })).toEqual([]);
  expect(await accepted(slow!.id)).toEqual([]);
  await log.replay("w");
  const [failed] = await take();
  await consumer.settle({ fail: [failed!.id] });
  await moveLog(cluster, "jobs", "us");
  expect(await accepted(failed!.id)).toEqual(["fail"]);
  await log.replay("w");
  const [last] = await take();
  await consumer.settle({ done: [last!.id] });
  expect([await accepted(slow!.id), await accepted(last!.id)]).toEqual([[], ["done"]]);

  await log.append("overtaken");
  const [first] = await take({ leaseMs: 50 });
  await cluster.sleep(100);
  const [second] = await take();
  await consumer.settle({ done: [second!.id] });
  expect([await accepted(first!.id), await accepted(second!.id)]).toEqual([[], ["done"]]);
});

slow.test("a dead letter returns to its own consumer, once, also after a trim and a restart", async () => {
  await using scene = await startQueue("client", "us1", { durability: "sync" });
  const { cluster, log, consumer, take } = scene;
  const values = [[0xef, 0xbb, 0xbf, 65], [0xff, 0], [], Array(900_000).fill(0xff), [66]]
    .map((bytes) => ({ type: "a/b", bytes: new Uint8Array(bytes) }));
  await log.appendAll(values);
  const other = log.consumer("other");
  await failAll(other);
  await failAll(consumer);
  await log.trim(4);
  expect(await log.replay("w", { limit: 1 })).toMatchObject({ count: 1, skipped: 0 });
  await cluster.restart(["eu1"]);
  await cluster.settled();
  expect((await consumer.info()).deadLetters).toBe(4);
  expect((await log.replay("w")).count).toBe(4);
  expect((await take()).map((job) => [job.offset, job.tries, job.type, job.bytes()]))
    .toEqual(values.map(({ type, bytes }, offset) => [offset, 1, type, bytes]));
  expect(await log.consumers()).toMatchObject([{ waiting: 0, deadLetters: 5 }, { deadLetters: 0 }]);
  expect([await log.replay("w"), await log.info()]).toMatchObject([{ count: 0 }, { next: 5 }]);
  expect((await cluster.carillon("eu1", ["queue", "replay", "jobs", "other", "--discard"])).stdout)
    .toContain("discarded 5 dead letters");
  expect([await log.replay("other"), await other.info()]).toMatchObject([{ count: 0 }, {
    waiting: 0,
    deadLetters: 0,
  }]);
  expect((await failure(log.replay("nobody"))).code).toBe("not-found");
  expect((await cluster.carillon("eu1", ["queue", "replay", "jobs", "nobody"])).stderr).toContain(
    "carillon queue ls jobs",
  );
});

test("concurrent replays share the letters", async () => {
  await using scene = await startQueue("embedded", "eu1");
  await scene.log.appendAll(["a", "b"]);
  await failAll(scene.consumer);
  const all = await Promise.all([1, 2, 3].map(() => scene.log.replay("w")));
  expect(all.map(({ count }) => count).sort()).toEqual([0, 0, 2]);
});

test("a dead-letter log may be trimmed, deleted, or hold other records", async () => {
  await using scene = await startQueue("embedded", "eu1");
  const { carillon, log, consumer, texts } = scene;
  const [dead, count] = [carillon.log("jobs-failed"), async () => (await consumer.info()).deadLetters];
  await log.appendAll(["a", "b", "c"]);
  await failAll(consumer);
  await dead.trim(2);
  expect(await count()).toBe(1);
  await dead.appendAll(["null", "{", '{"log":"jobs","consumer":"w","offset":0}', ...Array(997).fill("")]);
  expect([await log.replay("w"), await count()]).toMatchObject([{ count: 1, skipped: 1 }, 0]);
  await failAll(consumer);
  await dead.delete({ insist: true });
  expect(await count()).toBe(0);
  await log.append("d");
  await failAll(consumer);
  expect([await count(), await log.replay("w"), await texts()]).toMatchObject([1, { count: 1 }, ["d"]]);
});

test("the letters of a deleted queue do not repeat the jobs of its successor", async () => {
  await using scene = await startQueue("embedded", "eu1");
  const { log, consumer, take } = scene;
  await log.append("job");
  await failAll(consumer);
  await log.delete({ insist: true });
  await log.create({ group: "eu" });
  await log.append("job");
  await consumer.settle({ done: [(await take())[0]!.id] });
  expect([await log.replay("w", { failures: "jobs-failed" }), await take()]).toMatchObject([{
    count: 0,
    skipped: 1,
  }, []]);
});

test("a job has its effect or a dead letter in another group, never both", async () => {
  await using scene = await startQueue("embedded", "eu1", { delayMs: (from, to) => from === to ? 0 : 10 });
  const { cluster, carillon, log, consumer, take } = scene;
  await carillon.log("dead").create({ group: "eu" });
  await moveLog(cluster, "dead", "us");
  await log.appendAll(Array(16).fill("job"));
  const failed: number[] = [];
  for (const job of await take()) {
    const failing = consumer.settle({ fail: [job.id], failures: "dead" });
    await cluster.sleep(5 * job.offset);
    if (!(await carillon.txn<JobTxn>().done(job).commit()).ok) failed.push(job.offset);
    await failing;
  }
  expect(failed.length).toBeWithin(1, 16);
  expect((await consumer.info()).deadLetters).toBe(failed.length);
  await log.replay("w");
  expect((await take()).map(({ offset }) => offset)).toEqual(failed);
});

test("a restored consumer replays only the letters that were left", async () => {
  await using scene = await startQueue("embedded", "eu1", { durability: "sync" });
  const { cluster, carillon, log, consumer, take, texts } = scene;
  await log.appendAll(["a", "b", "c"]);
  await failAll(consumer);
  await log.replay("w", { limit: 1 });
  await consumer.settle({ done: [(await take())[0]!.id] });
  await log.trim(2);
  const file = join(cluster.directory("eu1"), "../backup");
  expect(await cluster.carillon("eu1", ["backup", "save", file])).toMatchObject({ code: 0 });
  for (const name of ["jobs", "jobs-failed"]) await carillon.log(name).delete({ insist: true });
  expect(await cluster.carillon("eu1", ["backup", "restore", file])).toMatchObject({ code: 0 });
  expect([await consumer.info(), await log.replay("w"), await texts()])
    .toMatchObject([{ deadLetters: 2 }, { count: 2, skipped: 0 }, ["b", "c"]]);
});

test("a replay leaves the letters that the consumer has not counted", async () => {
  await using scene = await startQueue("embedded", "eu1");
  const { log, consumer, texts } = scene;
  await log.appendAll(["old", "new"]);
  await failAll(consumer);
  await consumer.forget({ insist: true });
  await consumer.seek(1);
  expect((await log.replay("w")).count).toBe(0);
  await failAll(consumer);
  expect([await log.replay("w"), await texts()]).toMatchObject([{ count: 1 }, ["new"]]);
});
