/** The list of queues, and the consumers that need attention. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { QueueWatch } from "../../../edge/node/goals/queue_watch.ts";
import type { Log, QueuePage } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

const one = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
const namesOf = ({ consumers }: QueuePage): string[] =>
  consumers.map(({ log, name, group }) => `${log} ${name} ${group}`);

async function failJobs(log: Log, limit: number): Promise<void> {
  await log.create();
  await log.appendAll(Array(limit).fill("job"));
  const { jobs } = await log.consumer("mailer").take({ limit });
  await log.consumer("mailer").settle({ fail: jobs.map(({ id }) => id), reason: "no" });
}

slow.test("queues are listed in pages, under the caller's rights, and without a group that is down", async () => {
  const groups = [{ name: "near", keys: [{}], acceptors: ["n1"], learners: ["n1"] }, {
    name: "far",
    acceptors: ["n2"],
    learners: ["n2"],
  }];
  await using cluster = await Cluster.start(
    withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups })),
    { options: () => ({ token: "root" }) },
  );
  await cluster.settled();
  const [node, client] = [cluster.node(1), await cluster.client(1, "root")];
  await node.log("a").create({ group: "far", consumers: ["old"] });
  await node.log("a").delete({ insist: true });
  await node.log("a").create({ group: "far", consumers: ["y", "x"] });
  await node.log("a/plain").create();
  for (const name of ["a/1", "b"]) await node.log(name).create({ consumers: ["x"] });
  await node.admin.moveLogs("far", { name: "b" });
  for (let isMoved = false; !isMoved; await cluster.sleep(5)) {
    const { consumers } = await node.queues({ prefix: "b" });
    expect(consumers).toHaveLength(1);
    isMoved = consumers[0]!.group === "far";
  }
  const first = await client.queues({ limit: 1 });
  const rest = await client.queues({ cursor: first.cursor! });
  expect([namesOf(first), namesOf(rest), rest.cursor]).toEqual([["a x far", "a y far"], [
    "a/1 x near",
    "b x far",
  ], null]);
  const { token } = await node.admin.createToken("tenant", {
    grants: [{ kind: "logs", prefix: "a/", rights: ["consume"] }],
  });

  cluster.kill(2);
  const [all, own] = [await client.queues(), await (await cluster.client(1, token!)).queues()];
  expect([namesOf(all), all.unavailable, namesOf(own), own.unavailable]).toEqual([["a/1 x near"], ["far"], [
    "a/1 x near",
  ], []]);
  expect(await cluster.carillon(1, ["queue", "ls"], { env: { CARILLON_TOKEN: token! } })).toMatchObject({
    code: 0,
    stdout: "a/1\tx\t0\t0\t0\t0\t0\t0\t0\t\t0\n",
  });
});

slow.test("a list of queues says so if its node may not know of the newest logs", async () => {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  const client = await cluster.client(3);
  expect(await client.queues()).toEqual({ consumers: [], cursor: null, unavailable: [] });
  cluster.partition([3]);
  await cluster.node(1).log("jobs").create({ consumers: ["x"] });
  expect(await client.queues()).toEqual({ consumers: [], cursor: null, unavailable: [], unconfirmed: true });
  expect(await cluster.carillon(3, ["queue", "ls"])).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("no quorum has confirmed this node's list of logs"),
  });
});

slow.test("overdue jobs and dead letters reach doctor and the metrics, until they are dealt with", async () => {
  await using cluster = await Cluster.start(one, { options: () => ({ token: "root" }) });
  await cluster.settled();
  const node = cluster.node(1);
  const run = (...words: string[]) => cluster.carillon(1, words, { env: { CARILLON_TOKEN: "root" } });
  await failJobs(node.log("invoices"), 2);
  for (const name of ["stuck", "later"]) await node.log(name).create({ consumers: ["mailer"] });
  await node.log("stuck").append("job");
  await node.log("later").append("job", { delayMs: 290_000 });
  await cluster.sleep(310_000);
  const metrics = await node.admin.metrics();
  expect(metrics.match(/^carillon_unmet_goals.*/gm)).toEqual([
    'carillon_unmet_goals{kind="jobs-overdue"} 1',
    'carillon_unmet_goals{kind="dead-letters"} 1',
  ]);
  const { stdout } = await run("doctor");
  expect(stdout).toMatch(
    /^!\tqueues\tconsumer mailer of queue stuck has 1 due job, and the oldest has waited 5 min/m,
  );
  expect(stdout).toMatch(/^✓\tqueues\tconsumer mailer of queue later .* has been due for 2\d/m);
  const { token } = await node.admin.createToken("observer", {
    grants: [{ kind: "cluster", rights: ["observe"] }],
  });
  const { unmet } = await (await cluster.client(1, token!)).admin.unmet();
  expect([unmet.length, /invoices|stuck|mailer/.test(JSON.stringify(unmet))]).toEqual([2, false]);

  const command = /invoices has 2 dead letters.*\tcarillon (.*)/.exec(stdout)![1]!;
  expect((await run(...command.split(" "))).code).toBe(0);
  await node.log("stuck").consumer("mailer").take();
  expect((await node.admin.unmet()).unmet).toEqual([]);
});

slow.test("doctor names a job that has run for five minutes, not counting the time before its start", async () => {
  await using cluster = await Cluster.start(one);
  await cluster.settled();
  const log = (await cluster.client(1)).log("hooks");
  const consumer = log.consumer("w");
  await log.create();
  await log.appendAll(["unstarted", "late"]);
  const take = async (leaseMs: number): Promise<string[]> => {
    await cluster.sleep(10);
    return (await consumer.take({ limit: 9, leaseMs, countCrashes: true })).jobs.map(({ id }) => id);
  };
  await take(1);
  await take(1);
  await log.append("hangs");
  const [, late, hangs] = await take(900_000);
  await cluster.sleep(200_000);
  await consumer.settle({ start: [late!], extend: [hangs!], leaseMs: 900_000 });
  await cluster.sleep(110_000);
  const { code, stdout } = await cluster.carillon(1, ["doctor"]);
  expect([code, stdout.match(/^.*queue hooks.*$/gm)]).toEqual([0, [expect.stringMatching(
    /^!.*consumer w of queue hooks .* record 2 for 5 min.*timeLimitMs.*\tcarillon queue jobs hooks w --state running$/,
  )]]);
  expect(await cluster.node(1).admin.metrics()).toContain('carillon_unmet_goals{kind="job-stuck"} 1');
  await consumer.settle({ done: [hangs!] });
  expect((await cluster.node(1).admin.unmet()).unmet).toEqual([]);
  const { offset, ms } = (await consumer.info()).longestRunning!;
  expect([offset, Math.floor(ms / 10_000)]).toEqual([1, 11]);
});

test("a pass examines a bounded number of consumers, and keeps the worst", async () => {
  await using cluster = await Cluster.start(one);
  await cluster.settled();
  for (const [name, failed] of Object.entries({ a: 1, b: 4, c: 2, d: 1, e: 3 })) {
    await failJobs(cluster.node(1).log(name), failed);
  }
  const watch = new QueueWatch(cluster.at(1).context, { consumersPerPass: 2, goalsMax: 2 });
  const pass = (): string => watch.pass(cluster.running(1).view()).map(({ subject }) => subject).join("");
  expect([pass(), pass(), pass()]).toEqual(["ba", "bc", "be"]);
  await cluster.node(1).log("e").delete({ insist: true });
  expect(pass()).toBe("ba");
});
