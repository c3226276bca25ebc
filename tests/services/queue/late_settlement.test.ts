/** Settlements of jobs whose ending the consumer has evicted. */
import { expect } from "bun:test";
import { endingsMax } from "../../../services/machines/queue/endings.ts";
import { Settler } from "../../../services/queue/settler.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startQueue } from "./job_kit.ts";

onVirtualTime();

slow.test("a late acknowledgement of a dead letter is unknown once its ending is evicted", async () => {
  await using scene = await startQueue("client", "us1");
  const { cluster, log, consumer, take } = scene;
  const takeIds = async (): Promise<string[]> => (await take()).map(({ id }) => id);
  await log.append("dead");
  const [late] = await take({ leaseMs: 50 });
  await cluster.sleep(100);
  expect(await take({ maxTries: 1 })).toEqual([]);
  for (let ended = 0; ended < endingsMax; ended += 1_000) {
    await log.appendAll(Array(1_000).fill("retried"));
    await consumer.settle({ retry: await takeIds() });
    await consumer.settle({ done: await takeIds() });
  }
  await log.append("recent");
  const recent = await takeIds();
  await consumer.settle({ done: recent });

  expect(await consumer.settle({ done: [late!.id, ...recent] })).toEqual({
    lost: [],
    unknown: [late!.id],
    position: expect.any(String),
  });
  const settler = new Settler("jobs", (settlement) => consumer.settle(settlement));
  expect(await failure(settler.add({ id: late!.id, kind: "done", more: "" })))
    .toMatchObject({ code: "check-failed", outcome: "unknown" });
});
