/** Jobs show their schedule, whose name may have `:` and `/`. All schedules can be listed. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { JobLog, Log } from "../../../services/api.ts";
import { countMarks } from "../../../services/machines/queue/schedule_marks.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const [second, yearly, name] = [{ everyMs: 1_000 }, { everyMs: 366 * 86_400_000 }, "t/7:digest"];

async function start(
  acceptors: string[] = ["n1"],
  options: ClusterOptions = { durability: "sync" },
): Promise<Cluster> {
  const groups = [{ name: "g1", acceptors, keys: [{}] }, { name: "g2", acceptors }];
  const nodes = acceptors.map((name) => ({ name }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), options);
  await cluster.settled();
  await logAt(cluster).create({ group: "g1", consumers: ["c"] });
  return cluster;
}

const logAt = (cluster: Cluster): JobLog => cluster.at(1).log("jobs");

function marksIn(cluster: Cluster): number {
  const { rows } = cluster.at(1).context.replicas.queue(cluster.topology.groups[0]!.id).machine;
  return [...rows.logs()].reduce((sum, log) => sum + countMarks(rows, log), 0);
}

async function shown(log: Log): Promise<(string | undefined)[]> {
  const { jobs } = await log.consumer("c").take({ limit: 100 });
  await log.consumer("c").settle({ retry: jobs.map(({ id }) => id) });
  return jobs.map(({ schedule }) => schedule);
}

slow.test("jobs show their schedule after retention, a move, a restart and a restore, until they are finished", async () => {
  await using cluster = await start();
  const client = (await cluster.client(1)).log("jobs");
  await client.schedule(name, second, "job");
  await until("three slots have passed", async () => (await client.info()).next === 3);
  await client.schedule(name, yearly, "job");
  await client.append("other");
  const expected = [name, name, name, undefined];
  expect(await shown(client)).toEqual(expected);
  const { jobs } = await client.consumer("c").take({ limit: 4 });
  await client.consumer("c").settle({ retry: jobs.map(({ id }) => id), afterMs: 3_600_000 });
  await client.retain({ records: 1 });
  await cluster.sleep(60_000);
  expect((await client.info()).first).toBe(3);
  await cluster.control(1).moveLogs({ name: "jobs" }, undefined, "g2", false);
  await until("the log has moved", async () => (await client.info()).group === "g2");
  await cluster.stop(1);
  await cluster.sleep(3_600_000);
  await cluster.open(1);
  await cluster.ready();
  await cluster.sleep(5_000);
  expect(await shown(logAt(cluster))).toEqual(expected);
  const file = join(cluster.directory(1), "../backup");
  expect(await cluster.carillon(1, ["backup", "save", file])).toMatchObject({ code: 0 });
  await logAt(cluster).delete({ insist: true });
  expect(await cluster.carillon(1, ["backup", "restore", file])).toMatchObject({ code: 0 });
  expect((await shown(logAt(cluster))).sort()).toEqual(expected);
  expect(await client.schedules()).toMatchObject([{ name }]);
  expect((await cluster.carillon(1, ["queue", "unschedule", "jobs", name])).stdout).toStartWith("deleted");
  await client.work("c", () => {}, { limit: 4 }).stopped;
  const queues = [...cluster.at(1).context.replicas.queues.values()];
  expect(queues.flatMap(({ machine: { rows } }) => [...rows.logs()].filter((log) => countMarks(rows, log))))
    .toEqual([]);
});

slow.test("the slot that a cluster has missed shows its schedule too", async () => {
  await using cluster = await start(["n1", "n2", "n3"]);
  await logAt(cluster).schedule("s", { everyMs: 3_600_000 }, "job");
  await cluster.stop(...cluster.ids);
  await cluster.sleep(3_600_000);
  await cluster.open(...cluster.ids);
  await cluster.sleep(10_000);
  expect(await shown(logAt(cluster))).toEqual(["s"]);
});

slow.test("a log without consumers names the schedules of at most 1 000 records", async () => {
  await using cluster = await start();
  const log = logAt(cluster);
  await log.consumer("c").forget({ insist: true });
  await Promise.all(Array.from({ length: 300 }, (_, n) => log.schedule(`s${n}`, second, "job")));
  await cluster.sleep(5_500);
  expect([(await log.info()).next >= 1_500, marksIn(cluster)]).toEqual([true, 1_000]);
});

slow.test("a quota bounds the names of jobs that no worker takes, and their schedule continues", async () => {
  await using cluster = await start();
  const [log, client] = [cluster.at(1).log("t/a/jobs"), await cluster.client(1)];
  await log.create({ group: "g1", consumers: ["c"] });
  await log.schedule("s", second, "job");
  const { keyMemory } = await client.usage("t/a/");
  await client.admin.setQuota("t/*/", { keyMemory: keyMemory + 1_000 });
  await cluster.sleep(40_000);
  expect((await log.info()).next).toBeGreaterThanOrEqual(39);
  const used = (await client.usage("t/a/")).keyMemory - keyMemory;
  expect([used > 500, used <= 1_000]).toEqual([true, true]);
  const schedules = await shown(log);
  expect([schedules[0], schedules.at(-1)]).toEqual([undefined, "s"]);
});

test("a name has no part that a proxy could take for another path", async () => {
  await using cluster = await start();
  for (const log of [logAt(cluster), (await cluster.client(1)).log("jobs")]) {
    for (
      const bad of [
        "",
        "..",
        "../a",
        "a/..",
        "a/./b",
        "/a",
        "a/",
        "a//b",
        "a b",
        "a?b",
        "a%2Fb",
        ":".repeat(129),
      ]
    ) {
      expect(await failure(log.schedule(bad, yearly, "job"))).toMatchObject({ code: "bad-request" });
    }
    for (const good of [":", ".a/..b", "a/consumers/b"]) {
      expect(await log.schedule(good, yearly, "job")).toMatchObject({ name: good });
      expect(await log.unschedule(good)).toMatchObject({ existed: true });
    }
  }
});

test("the schedules of all logs are listed in pages, under the caller's rights", async () => {
  await using cluster = await start(["n1"], { options: () => ({ token: "root" }) });
  const [node, client] = [cluster.at(1), await cluster.client(1, "root")];
  await node.log("t/plain").create({ group: "g2" });
  for (const [log, one] of [["t/plain", "x"], ["jobs", name], ["jobs", "a"]] as const) {
    await node.log(log).schedule(one, yearly, "job");
  }
  const first = await client.queues({ schedules: true, limit: 1 });
  const rest = await client.queues({ schedules: true, cursor: first.cursor! });
  expect([first.schedules, rest.schedules, rest.cursor]).toMatchObject([
    [{ log: "jobs", name: "a", ...yearly }, { log: "jobs", name }],
    [{ log: "t/plain", name: "x" }],
    null,
  ]);
  const { token } = await client.admin.createToken("tenant", {
    grants: [{ kind: "logs", prefix: "t/", rights: ["consume"] }],
  });
  const listed = async (CARILLON_TOKEN: string): Promise<string[]> =>
    (await cluster.carillon(1, ["queue", "schedules"], { env: { CARILLON_TOKEN } })).stdout.trim().split("\n")
      .map((line) => line.split("\t", 2).join(" "));
  expect([await listed("root"), await listed(token!)]).toEqual([["jobs a", `jobs ${name}`, "t/plain x"], [
    "t/plain x",
  ]]);
  // The right is that of the log, whatever the schedule's name is.
  const foreign = (await cluster.client(1, token!)).log("jobs");
  expect(await failure(foreign.unschedule(name))).toMatchObject({ code: "forbidden" });
});
