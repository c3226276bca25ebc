/** A job that a quota refuses keeps its attempts, and runs again when there is room. */
import { expect, test } from "bun:test";
import type { JobLog, JobTxn, RunningJob } from "../../../services/api.ts";
import { slow } from "../../harness/slow.ts";
import { burst, limit, startAlone } from "./kit.ts";

type Node = ReturnType<Awaited<ReturnType<typeof startAlone>>["node"]>;

const acknowledge = (node: Node, job: RunningJob) =>
  (node.txn() as JobTxn).done(job).put("t/1/result", "").commit();
const handlers: Record<string, (node: Node, job: RunningJob) => Promise<unknown>> = {
  "a write": (node) => node.kv.put("t/1/result", ""),
  "a write whose error is wrapped": (node) =>
    node.kv.put("t/1/result", "").catch((cause) => Promise.reject(new Error("cannot save", { cause }))),
  "the acknowledgement": acknowledge,
  "an acknowledgement whose error is caught": (node, job) => acknowledge(node, job).catch(() => {}),
};

for (const [name, handler] of Object.entries(handlers)) {
  slow.test(`the refusal of ${name} costs no attempt`, async () => {
    await using cluster = await startAlone();
    const node = cluster.node("a");
    const [log, tries, errors] = [node.log("t/1/jobs") as JobLog, [] as number[], [] as string[]];
    await log.create();
    await log.append("job");
    await node.kv.put("t/1/old", "");
    await limit(cluster, { keys: 1 });
    await using _ = log.work("c", (job) => (tries.push(job.tries), handler(node, job)), {
      maxTries: 2,
      onError: ({ message }) => void errors.push(message),
    });
    await cluster.sleep(25_000);
    expect(errors[0]).toMatch(
      /"t\/1\/" uses 1 of its quota.*Delete keys.*The job keeps its attempts, and runs again in 10 s/,
    );
    await node.kv.delete("t/1/old");
    await cluster.sleep(20_000);
    expect([tries, errors.length, (await node.kv.get("t/1/result"))?.key]).toEqual([
      [1, 1, 1, 1],
      3,
      "t/1/result",
    ]);
  });
}

slow.test("a long queue of refused jobs returns at a bounded rate", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const log = node.log("t/1/jobs") as JobLog;
  await log.create();
  await burst(500, () => log.append("job"));
  await limit(cluster, { keys: 0 });
  let runs = 0;
  await using _ = log.work("c", () => (runs++, node.kv.put("t/1/result", "")), {
    concurrency: 20,
    onError() {},
  });
  await cluster.sleep(25_000);
  expect(runs).toBeWithin(501, 500 + 160);
});

slow.test("refused jobs do not fill the memory that their writes need, so deleting keys lets all of them finish", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const log = node.log("t/1/jobs") as JobLog;
  await log.create();
  await burst(100, (n) => node.kv.put(`t/1/old/${n}`, ""));
  await burst(400, () => log.append("job"));
  await limit(cluster, { keys: 100, keyMemory: 20_000 });
  await using _ = log.work("c", () => node.kv.put("t/1/result", ""), { concurrency: 20, onError() {} });
  await cluster.sleep(45_000);
  expect((await node.usage("t/1/")).keyMemory).toBeWithin(19_000, 21_000);
  await node.kv.deleteRange({ prefix: "t/1/old/" });
  await cluster.sleep(45_000);
  expect(await log.consumer("c").info()).toMatchObject({ done: 400, failed: 0 });
});

test("a failure whose dead letter is refused costs no attempt either", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const [log, tries] = [node.log("t/1/jobs") as JobLog, [] as number[]];
  await log.create();
  await log.append("job");
  await burst(8, (n) => node.log(`t/1/${n}`).create());
  await limit(cluster, { logs: 0 });
  await using _ = log.work("c", (job) => (tries.push(job.tries), job.fail("invalid")), { onError() {} });
  await cluster.sleep(11_000);
  await limit(cluster, { logs: 20 });
  await cluster.sleep(11_000);
  expect([tries, (await node.log("t/1/jobs-failed").info()).next]).toEqual([[1, 1, 1], 1]);
});
