/** What happens to the name of a consumer after `forget`. */
import { describe, expect, spyOn, test } from "bun:test";
import { noTimes } from "../../../core/timekeeper.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { forgottenMax, forgottenOf } from "../../../services/machines/queue/forgotten.ts";
import { queueOf } from "../../../services/queue/backup.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { heldAtLevel } from "../../harness/held.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { moveLog, startQueue } from "./job_kit.ts";

onVirtualTime();

const refusal = { code: "not-found", facts: { log: "jobs", consumer: "w" } };

describe.each([["embedded", "eu1"], ["embedded", "us1"], ["client", "eu1"]] as const)(
  "%s at %s",
  (front, node) => {
    test("a take with mustExist does not create its consumer", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.append("a");
      expect(await take({ mustExist: true })).toHaveLength(1);
      await consumer.forget();
      for (const waitOnly of [false, true]) {
        expect(await failure(take({ mustExist: true, waitOnly }))).toMatchObject({
          ...refusal,
          outcome: "none",
        });
      }
      expect(await log.consumers()).toEqual([]);
    });

    test("a worker of 0.4.0, whose takes have only the generation, does not revive its consumer", async () => {
      await using queue = await startQueue(front, node);
      const { log, consumer, take } = queue;
      await log.append("a");
      const { generation } = await consumer.take();
      await consumer.forget();
      expect(await failure(take({ generation: generation! }))).toMatchObject(refusal);
      expect((await log.consumer("new").take({ generation: generation! })).jobs).toHaveLength(1);
    });

    test.each([false, true])(
      "forget ends a long poll of an empty log; with a signal: %p",
      async (hasSignal) => {
        await using queue = await startQueue(front, node);
        const { log, consumer, take, cluster } = queue;
        const polling = failure(
          take({ waitMs: 20_000, ...hasSignal && { signal: new AbortController().signal } }),
        );
        await cluster.sleep(1_000);
        await consumer.forget();
        expect(await cluster.time(() => polling)).toBeLessThan(1_000);
        expect(await polling).toMatchObject(refusal);
        expect(await log.consumers()).toEqual([]);
      },
    );
  },
);

/** A process prints each warning once, so each test needs names of its own. */
function printed() {
  const spy = spyOn(console, "warn").mockImplementation(() => {});
  return Object.assign(spy, {
    about: (name: string): string[] =>
      spy.mock.calls.map(String).filter((text) => text.includes(`"${name}"`)),
  });
}

test("the log remembers forgotten names through a restart and a move, and each way to revive one warns once", async () => {
  await using queue = await startQueue("client", "eu1", { durability: "sync" });
  using warnings = printed();
  const { log, cluster } = queue;
  const names = ["by-take", "by-poll", "by-create", "by-work", "by-consume", "by-cli", "by-seek"];
  await log.create({ consumers: names });
  for (const name of [...names, "never"]) await log.consumer(name).forget();
  await cluster.restart(["eu1"]);
  await cluster.settled();
  await moveLog(cluster, "jobs", "us");
  await cluster.stop("us1");
  await cluster.open("us1");
  await cluster.settled();

  const polled = log.consumer("by-poll").take({ waitMs: 5_000, signal: new AbortController().signal });
  await cluster.sleep(1_000);
  await log.append("finished");
  expect(await polled).toMatchObject({ jobs: [{ offset: 0 }], revived: { consumer: "by-poll" } });
  const { revived } = await log.consumer("by-take").take();
  expect(Math.abs(Date.now() - revived!.forgottenAtMs)).toBeLessThan(60_000);
  expect(revived!.text).toMatch(/finished jobs .* run again.* carillon queue forget jobs by-take$/);
  expect((await log.create({ consumers: ["by-create", "never"] })).revived).toMatchObject([{
    consumer: "by-create",
  }]);
  const worker = log.work("by-work", () => {});
  await until("the worker has warned", () => warnings.about("by-work").length > 0);
  await worker.stop();
  for await (const job of cluster.node("us1").log("jobs").consume("by-consume")) {
    await job.done();
    break;
  }
  expect(await cluster.carillon("eu1", ["queue", "create", "jobs", "--as", "by-cli"])).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^warning: Consumer "by-cli"/),
  });
  await log.consumer("by-seek").seek(0);

  expect((await log.create({ consumers: names })).revived).toBeUndefined();
  expect(names.map((name) => warnings.about(name).length)).toEqual([1, 1, 1, 1, 1, 0, 0]);
  const logged = (name: string): number =>
    cluster.notices.filter((text) => text.includes(`"${name}"`)).length;
  expect(names.map(logged)).toEqual([1, 1, 1, 1, 1, 1, 0]);
});

test("forgotten names are bounded, count as no jobs, and end with their log", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { log, cluster } = queue;
  const names = Array.from({ length: forgottenMax + 1 }, (_, at) => `c${2_000 - at}`);
  for (const name of [...names, "carillon-restore"]) {
    await log.consumer(name).seek(0);
    await log.consumer(name).forget();
  }
  const { replicas } = cluster.at("eu1").context;
  const { machine } = replicas.queue(replicas.catalog().machine.home("jobs")!);
  expect(forgottenOf(machine.rows, "jobs").map(({ name }) => name)).toEqual(names.slice(1).reverse());
  expect(machine.rows.hasJobs("jobs")).toBe(false);
  expect(queueOf(machine.current, "jobs", 0, 0, noTimes).hasJobs).toBeUndefined();
  await log.append("a");
  await queue.consumer.settle({ retry: [(await queue.take())[0]!.id], afterMs: 1_000 });
  expect(machine.rows.hasJobs("jobs")).toBe(true);
  await log.delete();
  expect(machine.rows.isEmpty).toBe(true);
});

test("in a held upgrade, a forgotten consumer is not recreated, and the new settlements act as the old ones", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }] })),
    heldAtLevel(5),
  );
  await cluster.settled(5);
  const log = (await cluster.client(1)).log("jobs");
  const consumer = log.consumer("w");
  await log.create();
  await log.appendAll(["a", "b"]);
  const flagged = { limit: 2, countCrashes: true };
  const [a, b] = (await consumer.take(flagged)).jobs;
  await consumer.settle({ postpone: [a!.id], start: [b!.id], leaseMs: 100 });
  await cluster.sleep(200);
  const { jobs } = await consumer.take({ ...flagged, mustExist: true });
  expect(jobs.map(({ tries, crashes }) => [tries, crashes])).toEqual([[2, undefined], [2, undefined]]);
  const polling = failure(consumer.take({ waitMs: 20_000 }));
  await cluster.sleep(200);
  await consumer.forget();
  expect([await polling, await failure(consumer.take({ mustExist: true }))]).toMatchObject([
    refusal,
    refusal,
  ]);
  expect((await consumer.take()).revived).toBeUndefined();
});
