/** A restore that reports success has restored everything, whatever retention does meanwhile. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { BlockWriter, readBlocks } from "../../edge/backups/file/blocks.ts";
import { joined } from "../../edge/util/text.ts";
import type { Services } from "../../services/services.ts";
import { serve, type Served } from "./served.ts";

const jobs = 2_500;
const restore = ["backup", "restore", "-"];
const keep = [...restore, "--existing", "keep"];
const replace = [...restore, "--existing", "replace"];

async function backupOf(fill: (services: Services) => Promise<unknown>): Promise<Uint8Array> {
  await using source = await serve();
  await fill(source.services);
  return await (await fetch(`${source.url}/v1/backup`)).bytes();
}

function queueBackup(retention: object = { records: 1 }): Promise<Uint8Array> {
  return backupOf(async ({ log }) => {
    await log("jobs").create({ retention });
    for (let n = 0; n < jobs; n += 500) await log("jobs").appendAll(Array(500).fill("job"));
    await log("jobs").consumer("fast").seek("tail-0");
    await log("jobs").consumer("slow").seek(10, { unfinished: [3] });
  });
}

function retain({ services }: Served): Promise<void> {
  return services.applyRetention(runtime.clock.now().wall + 60e6, () => 1);
}

/** Retention runs after every request. `refuses`: the requests at which the restore is cut off. */
async function eager(refuses: (request: Request) => boolean = () => false): Promise<Served> {
  const target = await serve();
  target.intercept = async (request, pass) => {
    if (refuses(request)) return new Response(null, { status: 403 });
    const response = await pass();
    await retain(target);
    return response;
  };
  return target;
}

async function expectQueue({ services }: Served, retention: object = { records: 1 }): Promise<void> {
  const log = services.log("jobs");
  expect(await log.consumers()).toMatchObject([
    { name: "fast", waiting: 0 },
    { name: "slow", waiting: jobs - 9, needed: 3 },
  ]);
  expect(await log.info()).toMatchObject({ first: 3, next: jobs, retention });
}

test.each([{ records: 1 }, { bytes: 1 }, { ageMs: 1 }])(
  "no job is lost to the retention %j",
  async (retention) => {
    await using target = await eager();
    expect(await target.carillon(restore, await queueBackup(retention))).toMatchObject({ code: 0 });
    await expectQueue(target, retention);
  },
);

test("nor if the restore is cut off at any write and run again", async () => {
  const backup = await queueBackup();
  for (let cut = 1;; cut++) {
    let writes = 0;
    await using target = await eager(({ method }) => method !== "GET" && ++writes === cut);
    const { code } = await target.carillon(restore, backup);
    if (writes < cut) break;
    expect(code).not.toBe(0);
    await retain(target);
    expect(await target.carillon(cut % 2 === 0 ? keep : replace, backup)).toMatchObject({ code: 0 });
    await expectQueue(target);
  }
}, 60_000);

test("nor if the queue was created beforehand, and a second restore changes nothing", async () => {
  const backup = await queueBackup();
  await using target = await eager();
  await target.services.log("jobs").create({ retention: { records: 2 } });
  expect(await target.carillon(keep, backup)).toMatchObject({ code: 0 });
  await expectQueue(target, { records: 2 });
  expect(await target.carillon(replace, backup)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("3 records that retention has deleted"),
  });
  await expectQueue(target);
});

test("records that are missing at the end are an error", async () => {
  const backup = await queueBackup();
  await using target = await serve();
  target.intercept = async (request, pass) => {
    const step = request.url.endsWith("/jobs/restore") ? await request.clone().text() : "";
    if (step.includes('"consumer":"fast"')) await target.services.log("jobs").trim(100, { insist: true });
    return await pass();
  };
  const { code, stderr } = await target.carillon(restore, backup);
  expect([code, stderr]).toEqual([4, expect.stringContaining('100 of the 2500 records of log "jobs"')]);
  // They cannot be written again, but their jobs are kept aside.
  target.intercept = (_, pass) => pass();
  expect(await target.carillon(replace, backup)).toMatchObject({ code: 0 });
  expect(await target.services.log("jobs").consumer("slow").info()).toMatchObject({
    waiting: jobs - 9,
    needed: 3,
  });
});

test("so are keys that the cluster has not confirmed", async () => {
  await using target = await serve();
  target.intercept = (request, pass) =>
    request.method === "POST" && !request.url.includes("/v1/restores")
      ? Promise.resolve(Response.json({ written: 0, existing: 0 }))
      : pass();
  const { code, stderr } = await target.carillon(restore, await backupOf(({ kv }) => kv.put("a", "1")));
  expect([code, stderr]).toEqual([6, expect.stringContaining("confirmed 0 of 1 keys")]);
});

test("a restore does not continue in a log that was deleted and created again", async () => {
  const backup = await queueBackup();
  await using target = await serve();
  const log = target.services.log("jobs");
  target.intercept = async (request, pass) => {
    if (request.headers.get("carillon-expect-offset") === "1000") {
      await log.delete({ insist: true });
      await log.create();
      await log.appendAll(Array(1_000).fill("other"));
    }
    return await pass();
  };
  const { code, stderr } = await target.carillon(restore, backup);
  expect([code === 0, stderr]).toEqual([false, expect.stringContaining("it has been deleted")]);
  expect((await log.info()).next).toBe(1_000);
});

test("a log with other records keeps them, and its retention", async () => {
  await using target = await eager();
  const log = target.services.log("jobs");
  await log.create();
  await log.appendAll(["mine", "too"]);
  expect(await target.carillon(replace, await queueBackup())).toMatchObject({ code: 4 });
  const { first, next, retention } = await log.info();
  expect([first, next, retention, await log.consumers()]).toEqual([0, 2, undefined, []]);
});

test("the largest records are restored, whatever their bytes", async () => {
  const values = [0, 0x22].map((byte) => ({ type: "a/b", bytes: new Uint8Array(1 << 20).fill(byte) }));
  const backup = await backupOf(async ({ log }) => {
    await log("l").create();
    for (const value of values) await log("l").append(value);
  });
  await using target = await serve();
  expect(await target.carillon(restore, backup)).toMatchObject({ code: 0 });
  expect((await target.services.log("l").info()).bytes).toBe(2 << 20);
});

test(
  "a cluster with the merge rr gets all records of a log with a max-age, and reports what was not restored",
  async () => {
    await using target = await serve({ nodes: [{ name: "n1" }], merge: "rr" });
    const { code, stderr } = await target.carillon(restore, await queueBackup({ ageMs: 1_000, records: 5 }));
    expect([code, stderr]).toEqual([4, expect.stringContaining('max-age of log "jobs"')]);
    const { next, retention } = await target.services.log("jobs").info();
    expect([next, retention]).toEqual([jobs, { records: 5 }]);
  },
);

test("a queue and its dead-letter log stay in one group", async () => {
  const backup = await backupOf(async ({ log }) => {
    for (const name of ["jobs", "jobs-failed"]) await log(name).create();
  });
  await using target = await serve({
    nodes: [{ name: "n1" }],
    groups: [{ name: "a", keys: [{}] }, { name: "b" }],
  });
  // As if the first log had been created at a node that prefers the other group.
  await target.services.log("jobs").create({ group: "b" });
  expect(await target.carillon(keep, backup)).toMatchObject({ code: 0 });
  expect((await target.services.log("jobs-failed").info()).group).toBe("b");
});

/** The same backup as earlier versions wrote it. */
async function withoutTimes(backup: Uint8Array): Promise<Uint8Array> {
  const writer = new BlockWriter();
  const blocks = await Array.fromAsync(readBlocks(new Blob([backup.slice()]).stream(), "backup"));
  return joined(blocks.map(({ kind, items }) =>
    writer.block(
      kind,
      items.map((item) =>
        Object.fromEntries(Object.entries(item!).filter(([name]) => name !== "appendedAtMs"))
      ),
    )
  ));
}

test("records keep their time through two restores, an older backup and an import", async () => {
  await using source = await serve();
  await source.services.log("l").create();
  await source.services.log("l").append("x");
  const timeIn = async ({ services }: Served) => (await services.log("l").read()).records[0]!.appendedAtMs;
  const backupFrom = async ({ url }: Served) => await (await fetch(`${url}/v1/backup`)).bytes();
  const time = await timeIn(source);
  expect(time).toBeNumber();
  await using second = await serve({ nodes: [{ name: "n1" }], merge: "rr" });
  await second.carillon(restore, await withoutTimes(await backupFrom(source)));
  await using third = await serve();
  await third.carillon(restore, await backupFrom(second));
  await using fourth = await serve();
  await fourth.carillon(
    ["log", "import", "l"],
    (await third.carillon(["log", "read", "l", "--ndjson"])).stdout,
  );
  expect(await Promise.all([second, third, fourth].map(timeIn))).toEqual([time, time, time]);
  // Positions of the merge rr are no times.
  await using fifth = await serve();
  await fifth.carillon(restore, await withoutTimes(await backupFrom(second)));
  expect(await timeIn(fifth)).toBeGreaterThan(time!);
});

test("the merge rr gets the records and consumers of a queue, and reports that it lacks the delays", async () => {
  const backup = await backupOf(async ({ log }) => {
    await log("jobs").create({ consumers: ["w"], retention: { records: 1 } });
    await log("jobs").append("now");
    await log("jobs").append("later", { delayMs: 3_600_000 });
  });
  await using target = await serve({ nodes: [{ name: "n1" }], merge: "rr" });
  const { code, stderr } = await target.carillon(restore, backup);
  expect([code > 0, stderr]).toEqual([true, expect.stringContaining("this cluster has the merge rr")]);
  const log = target.services.log("jobs");
  expect((await log.read()).records.map((record) => record.text())).toEqual(["now", "later"]);
  expect(await log.consumers()).toMatchObject([{ name: "w" }]);
});
