/** Restores of queues whose jobs have been through several features. */
import { expect } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import { readBackup } from "../../edge/backups/file/content.ts";
import type { Queue } from "../../services/api.ts";
import { offsetOf } from "../../services/machines/queue/tables.ts";
import { fra, iad, twoSites } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { drain, fill, jobsOf, queue, restoreWith, saved, yearMs } from "./queues.ts";

onVirtualTime();

async function restore(cluster: Cluster, file: string, existing: string): Promise<string> {
  const { code, stderr } = await cluster.carillon(fra, ["backup", "restore", file, "--existing", existing]);
  expect(code, stderr).toBe(0);
  return stderr;
}

async function taken(log: Queue, name = "w"): Promise<string[]> {
  return (await log.consumer(name).take()).jobs.map(({ id }) => id);
}

/** The offsets of the rows whose due times a leap of the clock leaves as they are. */
function fixedIn(cluster: Cluster): number[] {
  return [...cluster.at(fra).context.replicas.queues.values()].flatMap(({ machine: { rows } }) =>
    [...rows.logs()].flatMap((name) => [...rows.tables(name)])
      .filter(({ kind }) => kind === "delays" || kind === "waiting")
      .flatMap((table) => [...rows.entries(table)].filter(({ numbers }) => numbers[1] === 0))
      .map(({ key }) => offsetOf(key))
  );
}

slow.test("a consumer gets back its jobs whose records are cancelled for the others", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ consumers: ["w", "slow"] });
  await log.append("replayed", { id: "replayed" });
  await log.consumer("w").settle({ fail: await taken(log), reason: "no" });
  await log.append("running", { id: "running" });
  await taken(log);
  for (const id of ["replayed", "running"]) await log.cancel(id);
  await log.replay("w");
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  expect(before.map(({ state }) => state)).toEqual(["waiting", "running"]);
  for (const existing of ["replace", "keep"]) {
    if (existing === "keep") await log.delete({ insist: true });
    await restore(cluster, file, existing);
    expect(await jobsOf(log)).toEqual(before.map((job) => ({ ...job, state: "waiting" })));
    expect([await drain(log), await drain(log, "slow")]).toEqual([["replayed", "running"], []]);
  }
  await log.consumer("w").forget({ insist: true });
  await restore(cluster, file, "keep");
  expect(await drain(log)).toEqual(["replayed", "running"]);
});

slow.test("a consumer that is kept does not run the finished jobs that its log lacked", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ consumers: ["w"] });
  await log.appendAll(["tick", "finished"]);
  await drain(log);
  await log.append("delayed", { delayMs: yearMs });
  await log.appendAll(["cancelled", "waiting"]);
  await log.cancelJob((await log.jobs({ state: "waiting" })).jobs[0]!.key);
  const file = await saved(cluster);
  await log.delete({ insist: true });
  // As a schedule does: the same bytes at the same offset.
  await log.create({ consumers: ["w"] });
  await log.append("tick");
  await drain(log);
  expect(await restore(cluster, file, "keep")).toContain("it has 2 unfinished jobs, and the backup has 2");
  expect(await drain(log)).toEqual(["waiting"]);
});

slow.test.each([false, true])(
  "a restore keeps what kind of due time a job has (trimmed: %p)",
  async (trims) => {
    await using cluster = await twoSites();
    const log = (await cluster.client(fra)).log("jobs");
    const passAll = async () => {
      await log.retain(queue.retention);
      await until("retention has passed the jobs", async () => (await log.info()).first === 3);
    };
    await log.create({ group: "fra", consumers: ["w"] });
    await log.append("retried");
    await log.consumer("w").settle({ retry: await taken(log), afterMs: yearMs });
    await log.append("fixed", { dueAt: Date.now() + yearMs });
    await log.append("delayed", { delayMs: yearMs });
    await log.append("finished");
    await drain(log);
    if (trims) await passAll();
    const file = await saved(cluster);
    await log.delete({ insist: true });
    await restore(cluster, file, "keep");
    expect(fixedIn(cluster)).toEqual(trims ? [1] : [1, 1]);
    await passAll();
    await drain(log, "new");
    const { jobs } = await log.jobs({ consumer: "new" });
    expect(jobs.map((job) => job.text()).sort()).toEqual(["delayed", "fixed"]);
  },
);

slow.test("doctor names a queue that an interrupted restore has paused", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log, false);
  const file = await saved(cluster);
  await restoreWith(cluster, file, false, (number, page) => {
    if (number === 1) throw new CarillonError("cancelled", "Cannot continue");
    return page;
  }).catch(() => {});
  expect(await drain(log)).toEqual([]);
  for (const ms of [0, 310_000]) {
    await cluster.sleep(ms);
    const { stdout } = await cluster.carillon(fra, ["doctor"]);
    expect(stdout.match(/^.*carillon-restore.*$/gm)).toEqual([
      expect.stringMatching(
        /^!.*restore or import of log jobs .*repeat it.*\tcarillon queue forget jobs carillon-restore$/,
      ),
    ]);
  }
  expect(await cluster.carillon(fra, ["queue", "forget", "jobs", "carillon-restore"])).toMatchObject({
    code: 0,
  });
  expect(await drain(log)).toEqual(["unreached", "last"]);
});

slow.test.each([fra, iad])(
  "a tenant exports and imports its queue at node %d, and sees nothing else",
  async (node) => {
    const root = "root-token-of-this-test-0123456789";
    await using cluster = await twoSites({ options: () => ({ token: root }) });
    const { admin, kv } = cluster.node(fra);
    const tokenFor = async (name: string, rights: ("read" | "append" | "consume" | "manage")[]) =>
      (await admin.createToken(name, { grants: [{ kind: "logs", prefix: "jobs", rights }] })).token!;
    const tenant = await tokenFor("tenant", ["append", "consume", "manage"]);
    const reader = await tokenFor("reader", ["read"]);
    const run = (token: string, args: string[], input = "") =>
      cluster.carillon(node, ["log", ...args], { env: { CARILLON_TOKEN: token }, input });
    await kv.put("secret", "secret");
    for (const name of ["a-secret", "k-secret"]) {
      await cluster.node(fra).log(name).create({ group: "fra" });
      await cluster.node(fra).log(name).append("secret");
    }
    const client = await cluster.client(fra, tenant);
    const log = client.log("jobs");
    await log.create({ ...queue, group: "fra" });
    await fill(log, false);
    const before = await jobsOf(log);
    const sections = await Array.fromAsync(readBackup(client.admin.backup({ log: "jobs" }), "it"));
    expect(JSON.stringify(sections)).not.toMatch(/secret|reader|layout|"kind":"keys"/);
    await expect(Array.fromAsync(client.admin.backup({ log: "a-secret" }))).rejects.toMatchObject({
      code: "forbidden",
    });
    expect((await run(reader, ["read", "jobs", "--jobs"])).stderr).toContain("manage");
    const { stdout, stderr } = await run(tenant, ["read", "jobs", "--jobs"]);
    expect(stderr).toBe("");
    await log.delete({ insist: true });
    expect(await run(tenant, ["import", "jobs"], stdout)).toMatchObject({ code: 0 });
    expect(await jobsOf(log)).toEqual(before);
  },
);

slow.test("a queue that was created again, and has trimmed its records, loses no job silently", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log, false);
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  await log.delete({ insist: true });
  await log.create({ consumers: ["w"], retention: { ageMs: 1_000 } });
  await log.append("new", { id: "new", delayMs: yearMs });
  await until("retention has passed the job", async () => (await log.info()).first === 1);
  expect(await cluster.carillon(fra, ["backup", "restore", file, "--existing", "keep"])).toMatchObject({
    code: 4,
    stderr: expect.stringContaining("it has other jobs, such as record 0"),
  });
  await log.runJob((await jobsOf(log))[0]!.key);
  expect(await drain(log)).toEqual(["new"]);
  expect(await restore(cluster, file, "keep")).toContain(
    '! Log "jobs" has used and trimmed the offsets of 1 job',
  );
  await restore(cluster, file, "replace");
  expect(await jobsOf(log)).toEqual(before);
});

slow.test("log import still reads the traits of due times", async () => {
  await using cluster = await twoSites();
  const file = Bun.fileURLToPath(new URL("../data/export-traits.ndjson", import.meta.url));
  expect(await cluster.carillon(fra, ["log", "import", "jobs", file, "--group", "fra"])).toMatchObject({
    code: 0,
  });
  expect(fixedIn(cluster)).toEqual([1, 1]);
});
