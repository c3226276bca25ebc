/** What a leap of the timestamps extends. */
import { expect, test } from "bun:test";
import { parsePosition } from "../../../core/position.ts";
import { postponeQueues } from "../../../services/queue/postponement.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startQueue } from "./job_kit.ts";

onVirtualTime();

const hourMs = 3_600_000;

test("a leap extends delays, but not jobs that a node with a later time has made due", async () => {
  await using queue = await startQueue("embedded", "eu1");
  const { cluster, log, consumer, take } = queue;
  await log.appendAll(["replayed", "released"]);
  await log.append("run", { id: "run", delayMs: hourMs });
  const { position } = await log.append("delayed", { id: "delayed", delayMs: hourMs });
  const [replayed, released] = await take();
  const jobOf = async (id: string) => (await log.jobs({ id })).jobs[0]!;
  const dueAtMs = (await jobOf("delayed")).dueAtMs!;
  await consumer.settle({ fail: [replayed!.id] });
  await log.replayJob(replayed!.key!);
  await log.runJob((await jobOf("run")).key);
  await consumer.settle({ release: [released!.id] });

  // The coordinator leaps from a time before those commands.
  const from = parsePosition(position)!.major;
  const leap = { since: 0, from, to: from + hourMs * 1_000, isInherited: false };
  postponeQueues(cluster.at("eu1").context, leap);
  const jobs = await take({ timeoutMs: 30_000 });
  expect(jobs.map((job) => job.text()).sort()).toEqual(["released", "replayed", "run"]);
  expect((await jobOf("delayed")).dueAtMs).toBe(dueAtMs + hourMs);
});
