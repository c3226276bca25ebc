/** A dead letter goes to another group only in one transaction with the end of its job. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Queue } from "../../../services/api.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { atLevel } from "../../harness/held.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const topology = withMeta(parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
  groups: [{ name: "first", keys: [{}] }, { name: "second" }, { name: "a" }, { name: "b" }, {
    name: "ab",
    spans: ["a", "b"],
  }],
}));

/** The log "jobs" has one record, and has moved from the first group to the second. */
async function start(level: number): Promise<Cluster> {
  const cluster = await Cluster.start(topology, { ...atLevel(level), durability: "async" });
  await cluster.settled(level);
  const log = cluster.node(1).log("jobs");
  await log.create({ group: "first" });
  await log.append("job");
  await cluster.node(1).admin.moveLogs("second", { name: "jobs" });
  await until("the log has moved", () => cluster.control(1).config().pending.length === 0);
  return cluster;
}

slow.test("with async, a job whose dead-letter log is in another group waits for the end of an upgrade", async () => {
  await using cluster = await start(baseLevel);
  const node = cluster.node(1);
  await node.log("failed").create({ group: "first" });
  const queue = node.log("jobs").consumer("worker");
  const taking = { failures: "failed", maxTries: 1, leaseMs: 1_000 };
  const { jobs } = await queue.take(taking);
  expect(await failure(queue.settle({ fail: [jobs[0]!.id], failures: "failed" }))).toMatchObject({
    // Workers postpone the job after this code, also those of 0.5.0. After `joining`, they would repeat the call.
    code: "no-quorum",
    outcome: "none",
    message: expect.stringContaining('"carillon upgrade finish". Until then, failed jobs stay in the queue'),
    facts: { failures: "failed" },
  });
  await node.log("jobs").append("next");
  await cluster.sleep(1_500);
  const next = (await queue.take({ ...taking, limit: 2 })).jobs;
  expect(next.map((job) => job.text())).toEqual(["next"]);
  await queue.settle({ done: [next[0]!.id] });
  expect(await node.log("failed").info()).toMatchObject({ next: 0 });
  await node.admin.finishUpgrade();
  await cluster.sleep(10_500);
  expect((await queue.take(taking)).jobs).toEqual([]);
  expect([await node.log("failed").info(), await queue.info()]).toMatchObject([{ next: 1 }, { failed: 1 }]);
});

slow.test("a worker runs other jobs while a dead letter waits for the end of an upgrade", async () => {
  await using cluster = await start(baseLevel);
  const node = cluster.node(1);
  await node.log("failed").create({ group: "first" });
  await node.log("jobs").append("next");
  const ran: string[] = [];
  await using _ = (node.log("jobs") as Queue).work("worker", (job) => {
    if (ran.push(job.text()) === 1) throw new Error("the receiver is down");
  }, { failures: "failed", maxTries: 1, concurrency: 1, onError: () => {} });
  await until("the next job has run", () => ran.includes("next"));
  await node.admin.finishUpgrade();
  await cluster.sleep(10_500);
  await until("the job has failed", async () => (await node.log("failed").info()).next === 1);
  expect(ran).toEqual(["job", "next"]);
});

slow.test("no dead letter enters or leaves a spanned group, even if one of the logs has moved", async () => {
  await using cluster = await start(currentLevel);
  const node = cluster.node(1);
  await node.log("spanned").create({ group: "a" });
  await node.log("spanned").append("job");
  for (const [log, failures, group] of [["jobs", "spanned", "second"], ["spanned", "jobs", "a"]] as const) {
    const queue = node.log(log).consumer("worker");
    const { jobs } = await queue.take();
    expect(await failure(queue.settle({ fail: [jobs[0]!.id], failures }))).toMatchObject({
      code: "exists-differently",
      message: expect.stringContaining(`it is not in group "${group}"; name another one`),
    });
    expect([await node.log(failures).info(), await queue.info()]).toMatchObject([{ next: 1 }, { leased: 1 }]);
  }
});
