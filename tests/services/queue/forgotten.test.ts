/** What happens to the name of a consumer after `forget`. */
import { describe, expect, test } from "bun:test";
import { noTimes } from "../../../core/timekeeper.ts";
import { forgottenMax, forgottenOf } from "../../../services/machines/queue/forgotten.ts";
import { queueOf } from "../../../services/queue/backup.ts";
import { failure } from "../../harness/failure.ts";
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
      await consumer.forget({ insist: true });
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
      await consumer.forget({ insist: true });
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
        await consumer.forget({ insist: true });
        expect(await cluster.time(() => polling)).toBeLessThan(1_000);
        expect(await polling).toMatchObject(refusal);
        expect(await log.consumers()).toEqual([]);
      },
    );
  },
);

test("the log remembers forgotten names through a restart and a move, and only a seek revives one", async () => {
  await using queue = await startQueue("client", "eu1", { durability: "sync" });
  const { log, consumer, take, texts, cluster } = queue;
  await consumer.forget({ insist: true });
  await cluster.restart(["eu1"]);
  await cluster.settled();
  await moveLog(cluster, "jobs", "us");
  await cluster.stop("us1");
  await cluster.open("us1");
  await cluster.settled();
  await until("eu1 reaches us1", () => log.info().then(() => true, () => false));

  await log.append("finished");
  expect(await failure(take())).toMatchObject(refusal);
  expect(await failure(log.work("w", () => {}).stopped)).toMatchObject(refusal);
  expect(await failure(log.create({ consumers: ["other", "w"] }))).toMatchObject({
    code: "bad-request",
    outcome: "none",
    message: expect.stringContaining("carillon queue seek jobs w tail-0"),
  });
  expect(await log.consumers()).toEqual([]);
  await cluster.carillon("eu1", ["queue", "seek", "jobs", "w", "tail-0"]);
  await log.create({ consumers: ["w"] });
  await log.append("new");
  expect(await texts()).toEqual(["new"]);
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
  await log.delete({ insist: true });
  expect(machine.rows.isEmpty).toBe(true);
});
