/** What a restore does with the jobs of a queue that has changed since the backup. */
import { expect, spyOn } from "bun:test";
import { LogWriter } from "../../edge/backups/restore/write_log.ts";
import { CarillonError } from "../../core/errors.ts";
import type { Queue } from "../../services/api.ts";
import { fra, twoSites } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { drain, fill, jobsOf, queue, restoreWith, saved, yearMs } from "./queues.ts";

onVirtualTime();

async function restore(cluster: Cluster, file: string, existing: string) {
  const ended = await cluster.carillon(fra, ["backup", "restore", file, "--existing", existing, "--json"]);
  expect(ended.code, ended.stderr).toBe(0);
  return { consumers: JSON.parse(ended.stdout).consumers, stderr: ended.stderr };
}

/** Ends every job, appends two, of which it finishes one, and lets retention pass them all. */
async function carryOn(log: Queue): Promise<void> {
  await log.cancel("kept");
  await log.append("replacement", { id: "delayed" });
  await drain(log);
  for (const { key } of (await log.jobs()).jobs) await log.cancelJob(key);
  await log.append("later");
  const { next } = await log.append("later, delayed", { delayMs: yearMs });
  await drain(log);
  await until("retention has passed the jobs", async () => (await log.info()).first === next - 1);
}

slow.test("replace gives each job its state in the backup, and later jobs keep theirs", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log);
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  await carryOn(log);
  const later = await jobsOf(log);
  for (const had of [1, 6]) {
    const { consumers, stderr } = await restore(cluster, file, "replace");
    expect(await jobsOf(log)).toEqual([...before, ...later]);
    expect(consumers).toEqual([{
      log: "jobs",
      consumer: "w",
      action: "replaced",
      before: had,
      saved: 5,
      jobs: 6,
    }]);
    expect(stderr).toContain(
      'consumer "w" of log "jobs" was moved back to the backup: it has 6 unfinished jobs, 1 of them',
    );
  }
  expect(await log.consumers()).toMatchObject([{ name: "w", deadLetters: 1 }]);
  expect(await drain(log)).toEqual(["unreached", "last"]);
});

slow.test("replace undoes cancellations of records that the log still has", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ group: "fra", consumers: ["w"] });
  for (const id of ["a", "b", "c", "d"]) await log.append(id, { id });
  await log.append("hastened", { delayMs: yearMs });
  await log.cancel("b");
  const { jobs } = await log.jobs();
  const keyOf = (text: string): string => jobs.find((job) => job.text() === text)!.key;
  await log.cancelJob(keyOf("c"));
  await log.runJob(keyOf("hastened"));
  const file = await saved(cluster);
  for (const hasLater of [false, true]) {
    await log.cancel("a");
    if (hasLater) await log.append("later");
    await drain(log);
    await restore(cluster, file, "replace");
    expect((await log.jobs({ id: "a" })).jobs).toHaveLength(1);
    expect([...await drain(log), ...await drain(log)]).toEqual(["a", "d", "hastened"]);
    await restore(cluster, file, "replace");
  }
});

slow.test("replace discards the later letters of the backup's jobs, and keeps those of later jobs", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  const failAll = async () => {
    const { jobs } = await log.consumer("w").take({ limit: 10 });
    await log.consumer("w").settle({ fail: jobs.map(({ id }) => id), reason: "no" });
  };
  await log.create({ group: "fra", consumers: ["w"] });
  await log.append("first");
  const early = `${await saved(cluster)}.early`;
  await Bun.write(early, Bun.file(early.slice(0, -6)));
  await failAll();
  await log.append("second");
  const file = await saved(cluster);
  await log.replay("w");
  await log.append("later");
  await failAll();
  const states = async () => (await jobsOf(log)).map(({ text, state }) => `${text} ${state}`);
  for (const _ of [1, 2]) {
    await restore(cluster, file, "replace");
    expect(await states()).toEqual(["first dead", "second waiting", "later dead"]);
    expect(await log.consumer("w").info()).toMatchObject({ deadLetters: 2 });
  }
  await restore(cluster, early, "replace");
  expect(await states()).toEqual(["first waiting", "second waiting", "later dead"]);
  expect(await log.replay("w")).toMatchObject({ count: 1 });
});

slow.test.each([true, false])("a restore can be interrupted at each step (keep: %p)", async (keep) => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log);
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  if (keep) await log.delete({ insist: true }).then(() => log.create(queue));
  else await carryOn(log);
  const later = await jobsOf(log);
  for (let last = 1;; last++) {
    const problems = await restoreWith(cluster, file, keep, (number, page) => {
      if (number === last) throw new CarillonError("cancelled", "Cannot continue");
      return page;
    }).catch(() => null);
    if (problems !== null) break;
    expect(await drain(log)).toEqual([]);
  }
  expect(await jobsOf(log)).toEqual([...before, ...later]);
});

slow.test("a restore fails if a consumer ends up with other jobs than the backup has", async () => {
  await using cluster = await twoSites();
  await fill((await cluster.client(fra)).log("jobs"));
  const file = await saved(cluster);
  const problems = await restoreWith(
    cluster,
    file,
    false,
    (_, page) => page[0] !== 0xff && Buffer.from(page).includes("\x01w\x10") ? new Uint8Array(0) : page,
  );
  expect(problems).toEqual([expect.stringContaining("it has 2 unfinished jobs, and the backup has 5")]);
});

slow.test("keep places a consumer without progress, although its worker runs, and then keeps its progress", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log);
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  await log.delete({ insist: true });
  await log.create(queue);
  const ran: string[] = [];
  const worker = log.work("w", (job) => ran.push(job.text()));
  const { write } = LogWriter.prototype;
  using _ = spyOn(LogWriter.prototype, "write").mockImplementation(async function (this: LogWriter, records) {
    await write.call(this, records);
    await cluster.sleep(1_000);
  });
  expect((await restore(cluster, file, "keep")).consumers).toEqual([
    { log: "jobs", consumer: "w", action: "placed", before: 0, saved: 5, jobs: 5 },
  ]);
  await cluster.sleep(1_000);
  await log.cancel("kept");
  const { consumers, stderr } = await restore(cluster, file, "keep");
  expect(consumers).toMatchObject([{ action: "kept", saved: 5, jobs: 2 }]);
  expect(stderr).toContain(
    'consumer "w" of log "jobs" keeps its progress: it has 2 unfinished jobs, and the backup has 5',
  );
  await worker.stop();
  expect(ran).toEqual(["unreached", "last"]);
  expect(await jobsOf(log)).toEqual(
    before.filter(({ text }) => ["dead", "retried", "delayed"].includes(text)),
  );
});

slow.test("keep leaves a consumer that a seek has moved, and brings a forgotten one back with its trimmed jobs", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ ...queue, consumers: ["sought", "w", "old"] });
  await log.consumer("old").forget({ insist: true });
  await log.appendAll(["a", "b", "c"]);
  const file = await saved(cluster);
  await log.consumer("sought").seek(2);
  await log.consumer("w").forget({ insist: true });
  await until("retention has run", async () => (await log.info()).first === 2);
  await restore(cluster, file, "keep");
  expect([await drain(log, "sought"), await drain(log)]).toEqual([["c"], ["a", "b", "c"]]);
  await log.delete({ insist: true });
  await restore(cluster, file, "keep");
  expect(await log.create({ ...queue, consumers: ["old", "w"] }).catch(String)).toContain("it was forgotten");
});

slow.test("a restore places more jobs than one command does", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create({ group: "fra", consumers: ["w"] });
  for (const delayMs of [yearMs, yearMs, 0, 0]) await log.appendAll(Array(1_000).fill(""), { delayMs });
  const file = await saved(cluster);
  await log.append("later");
  while ((await drain(log)).length > 0);
  await restore(cluster, file, "replace");
  expect(await log.consumer("w").info()).toMatchObject({ waiting: 4_000, delayed: 2_000 });
});

slow.test("an export with --jobs keeps all jobs, and one without fails", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await fill(log);
  const before = (await jobsOf(log)).filter(({ state }) => state !== "dead");
  const read = (...flags: string[]) => cluster.carillon(fra, ["log", "read", "jobs", ...flags]);
  expect((await read("--ndjson")).stderr).toContain("add --jobs");
  expect((await read()).stderr).toBe("");
  const { stdout } = await read("--jobs");
  await Promise.all([
    log.delete({ insist: true }),
    cluster.node(fra).log("jobs-failed").delete({ insist: true }),
  ]);
  const run = (input: string) => cluster.carillon(fra, ["log", "import", "jobs"], { input });
  const lines = stdout.trimEnd().split("\n");
  for (const at of lines.keys()) {
    if (at > 0) expect((await run(lines.toSpliced(at, 1).join("\n"))).code, lines[at]).not.toBe(0);
  }
  expect((await run(stdout.replace('"unfinished":[', '"unfinished":[null,'))).stderr).toContain(
    '"unfinished" is not as',
  );
  expect(await run(`\n${stdout}`)).toMatchObject({ code: 0 });
  expect(await jobsOf(log)).toEqual(before);
  await log.consumer("new").take({ limit: 10 });
  expect((await log.jobs({ consumer: "new" })).jobs.map((job) => job.text())).not.toContain("cancelled");
});

slow.test("keys and schedules survive a restore, also with times in the future", async () => {
  await using cluster = await twoSites();
  const log = (await cluster.client(fra)).log("jobs");
  await log.create(queue);
  // As after the clocks were set back.
  await log.appendAll(["ahead"], { appendedAtMs: [Date.now() + yearMs] });
  await log.delay([{ offset: 0, untilMs: Date.now() + yearMs }]);
  await log.append("now");
  await drain(log);
  await until("retention has passed the job", async () => (await log.info()).first === 1);
  await log.schedule("tick", { everyMs: 1_000 }, "slot");
  await cluster.sleep(3_500);
  await log.unschedule("tick");
  const [before, file] = [await jobsOf(log), await saved(cluster)];
  expect(before.filter(({ schedule }) => schedule === "tick").length).toBeGreaterThan(1);
  await drain(log);
  await until("retention has run", async () => (await log.info()).first > 2);
  await restore(cluster, file, "replace");
  expect(await jobsOf(log)).toEqual(before);
  await log.delete({ insist: true });
  await restore(cluster, file, "keep");
  expect(await jobsOf(log)).toEqual(before);
});

slow.test.each([["backup", "restore", "backup-jobs-older.carillon"], [
  "log",
  "import",
  "export-jobs.ndjson",
]])(
  "%s %s still reads %s",
  async (noun, verb, name) => {
    await using cluster = await twoSites();
    const log = (await cluster.client(fra)).log("jobs");
    const file = Bun.fileURLToPath(new URL(`../data/${name}`, import.meta.url));
    const args = [noun, verb, ...noun === "log" ? ["jobs"] : [], file];
    expect(await cluster.carillon(fra, args)).toMatchObject({ code: 0 });
    expect(await jobsOf(log)).toMatchObject([
      { text: "remind zoë", id: "a", dueAt: Date.UTC(2090, 0) / 1_000 },
      { text: "für ada", state: "waiting" },
    ]);
  },
);
