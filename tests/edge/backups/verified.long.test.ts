/** A part counts only if a restore could read it, and one that fails is tried again. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { Directory } from "../../../edge/backups/destinations/directory.ts";
import { readManifest } from "../../../edge/backups/stored/layout.ts";
import { verifyFile } from "../../../edge/backups/stored/verify.ts";
import { tryBackups } from "../../../edge/cli/rollout/backup_check.ts";
import type { Rollout } from "../../../edge/cli/rollout/rollout.ts";
import { reaching } from "../../harness/marks.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { silence } from "../../harness/server.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { type FakeBucket, s3Error, startBucket } from "./bucket.ts";
import {
  command,
  doctor,
  everyMs,
  inBucket,
  keysOf,
  metric,
  namesIn,
  nextBackup,
  start,
} from "./scheduled.ts";

onVirtualTime();

type Scheduled = Awaited<ReturnType<typeof start>>;
const denied = (): Response => s3Error(403, "AccessDenied");
const failuresOf = ({ events }: Scheduled): string[] =>
  events.flatMap((event) => event.kind === "backup-failed" ? event.reason : []);
const lastAtMs = async (cluster: Scheduled, node: string): Promise<number> =>
  await metric(cluster, node, "last_success_timestamp_seconds") * 1_000;

/** Resolves `beforeMs` before a backup is due, with its time. */
async function approach(cluster: Scheduled, intervalMs: number, beforeMs: number): Promise<number> {
  const atMs = Math.ceil((Date.now() + Math.max(3_000, beforeMs)) / intervalMs) * intervalMs;
  await cluster.sleep(atMs - beforeMs - Date.now());
  return atMs;
}

const faults: [string, string, FakeBucket["intercept"]][] = [
  [
    "changes a bit",
    "its checksum differs",
    (_, key, { body }) => void (key.endsWith(".carillon") && (body[9]! ^= 1)),
  ],
  [
    "drops the data",
    "does not exist",
    (method, key) => method === "PUT" && key.endsWith(".carillon") ? new Response("") : undefined,
  ],
  ["changes the manifest", "not what was written", (_, key, { body }) => {
    if (key.endsWith("part.json")) body[Buffer.from(body).indexOf('"sha256"') + 12] = 0x7a;
    return undefined;
  }],
  [
    "lists nothing",
    "a restore would not find it",
    (_, key) => key === "" ? new Response("<ListBucketResult></ListBucketResult>") : undefined,
  ],
  [
    "refuses reads",
    "AccessDenied",
    (method, key) => method === "GET" && key.endsWith(".carillon") ? denied() : undefined,
  ],
];

test("save fails if what it has stored is damaged or not listed, and warns if it cannot read that", async () => {
  await using bucket = await startBucket();
  await using cluster = await startRegional({ regions: { eu: 1 } });
  const save = () => command(cluster, bucket, "save", "s3://b/orders", "--unencrypted");
  for (const [fault, reason, intercept] of faults.filter(([fault]) => fault !== "changes the manifest")) {
    bucket.objects.clear();
    bucket.intercept = intercept;
    const { code, stderr } = await save();
    const isDamaged = ["changes a bit", "drops the data"].includes(fault);
    expect(stderr, fault).toContain(reason);
    expect([code === 0, namesIn(bucket, "all").length], fault).toEqual(
      isDamaged ? [false, 0] : [fault !== "lists nothing", 1],
    );
  }
  bucket.intercept = () => undefined;
  expect(await save()).toMatchObject({ code: 0, stderr: "" });
});

test("no writer or standby counts a part that a restore could not read", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 2 });
  await nextBackup(cluster, "eu2");
  const [good, atMs] = [namesIn(bucket, "eu").at(-1)!, await lastAtMs(cluster, "eu2")];
  for (const [fault, reason, intercept] of faults) {
    // Not earlier, or the previous part would be retried successfully.
    await cluster.sleep(everyMs - (Date.now() + 500) % everyMs);
    bucket.intercept = intercept;
    cluster.events.length = 0;
    await cluster.sleep(everyMs - 500);
    expect([fault, failuresOf(cluster).join(), await lastAtMs(cluster, "eu2")])
      .toEqual([fault, expect.stringContaining(reason), atMs]);
  }
  expect(namesIn(bucket, "eu")).toContain(good);
});

test("a part is read back once, and standbys read only its manifest", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 3 });
  await approach(cluster, everyMs, 500);
  const requests: Record<string, number> = {};
  bucket.intercept = (method, key) => {
    const kind = key === "" ? "LIST" : `${method} ${key.split(".").at(-1)}`;
    return void (requests[kind] = (requests[kind] ?? 0) + 1);
  };
  await cluster.sleep(everyMs / 2);
  expect(requests).toEqual({ "PUT carillon": 1, "GET carillon": 1, "PUT json": 1, "GET json": 3, LIST: 9 });
});

test(
  "an upload that fails halfway is repeated from the same snapshot",
  reaching(["backup: a part is tried again from its snapshot"], async () => {
    await using bucket = await startBucket();
    await using cluster = await start({ ...inBucket(bucket), every: "20s" }, { eu: 1 });
    const node = cluster.node("eu1");
    for (let at = 0; at < 24; at++) await node.kv.put(`k${at}`, "x".repeat(500_000));
    await node.log("jobs").create();
    await node.log("jobs").append("job");
    const before = await keysOf(cluster);
    const atMs = await approach(cluster, 20_000, 500);
    bucket.intercept = (method) => method === "PUT" ? denied() : undefined;
    await until("it has failed", () => failuresOf(cluster).length > 0);
    await node.kv.put("k0", "later");
    bucket.intercept = () => undefined;
    await until("it is complete", async () => await lastAtMs(cluster, "eu1") === atMs);
    expect(await metric(cluster, "eu1", "failing")).toBe(0);
    expect(failuresOf(cluster)).toHaveLength(1);
    await using target = await startRegional({ regions: { eu: 1 } });
    expect(await command(target, bucket, "restore", "s3://b/orders")).toMatchObject({ code: 0 });
    expect(await keysOf(target)).toEqual(before);
    expect(await target.node("eu1").logs()).toHaveLength(1);
  }),
);

test("a group that has no quorum when its part is due delays it, but keeps its time", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), every: "16s" }, { eu: 3, us: 1 });
  const atMs = await approach(cluster, 16_000, 5_000);
  const heal = cluster.isolate(["eu2", "eu3"]);
  await cluster.sleep(12_000);
  expect(failuresOf(cluster).join()).toContain("no quorum");
  heal();
  await until("it is complete", async () => await lastAtMs(cluster, "eu1") === atMs);
});

test("an election does not fail a backup that waits for its time", async () => {
  await using cluster = await startRegional({ regions: { eu: 3 }, delayMs: () => 100 });
  const coordinator = (await cluster.node("eu1").status()).groups[0]!.coordinator!;
  const at = Math.round(Date.now()) + 6_000;
  const taking = Promise.all(
    cluster.names.filter((name) => name !== coordinator).flatMap((name) =>
      [undefined, { graceMs: 1_500 }].map((scheduled) => cluster.at(name).backup({ at, scheduled }))
    ),
  );
  await cluster.sleep(2_000);
  cluster.kill(coordinator);
  for (const backup of await taking) backup.close();
});

test("a cluster in one region makes up for a snapshot that an outage has prevented", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), every: "20s" }, { eu: 3 });
  const atMs = await approach(cluster, 20_000, 3_000);
  const heal = cluster.isolate(["eu2", "eu3"]);
  await cluster.sleep(7_000);
  heal();
  await cluster.sleep(13_000);
  expect(await lastAtMs(cluster, "eu1")).toBeWithin(atMs + 1, atMs + 20_000);
});

test("a part is recorded once the configuration group can be reached again", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), every: "20s" }, { eu: 1, us: 1 });
  const atMs = await approach(cluster, 20_000, 3_000);
  const heal = cluster.partition(["us1"]);
  await cluster.sleep(14_000);
  expect(failuresOf(cluster).join()).toContain("could not record");
  heal();
  await until("it is complete", async () => await lastAtMs(cluster, "eu1") === atMs);
});

test("a backup without the credentials warns", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 1 });
  cluster.node("eu1").components.access().credentials!.list = () => Promise.reject(new Error("unreadable"));
  await nextBackup(cluster, "eu1");
  expect(cluster.events.map(({ kind }) => kind)).toContain("backup-warning");
  expect((await doctor(cluster, "eu1")).join()).toMatch(/warning: eu1: part eu of \S+ lacks the tokens/);
});

test("check, doctor and a rollout try each region's destination before a backup is due", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket, "s3://b/{region}"), every: "7d" }, {
    eu: 1,
    us: 1,
  });
  const check = () => cluster.carillon("eu1", ["backup", "check"]);
  expect(await check()).toMatchObject({ code: 0, stdout: "eu1\ts3://b/eu\tok\nus1\ts3://b/us\tok\n" });
  expect(bucket.objects.size).toBe(0);

  bucket.intercept = (_, __, { query }) => query.get("prefix") === "us/" ? denied() : undefined;
  expect(await check()).toMatchObject({ code: 1, stdout: expect.stringMatching(/\tok\nus1.*Cannot list/) });
  expect((await doctor(cluster, "eu1")).join()).toContain("wrong: us1 cannot store backups: Cannot list");
  const said: string[] = [];
  const seen = new Map([["eu1", { kind: "responds", status: await cluster.node("eu1").status() }]]);
  await tryBackups({
    look: () => ({ responding: [{ name: "eu1" }], seen }),
    driver: { exec: (_: unknown, script: string) => cluster.carillon("eu1", script.split(" ").slice(1)) },
    say: (line: string) => said.push(line),
  } as unknown as Rollout);
  expect(said).toEqual([expect.stringContaining("warning: us1 cannot store backups")]);

  bucket.intercept = (method) => method === "DELETE" ? denied() : undefined;
  expect(await check()).toMatchObject({ code: 0, stderr: expect.stringContaining("may never be deleted") });
  bucket.intercept = silence;
  expect((await check()).stdout.match(/silent or failing for 8 s/g)).toHaveLength(2);
});

test.each(["scheduled-backup", "scheduled-backup-verified"])(
  "the stored %s can be verified",
  async (name) => {
    const directory = new Directory(join(import.meta.dir, "../../data", name));
    const [backup] = (await directory.list("")).sort();
    const manifest = (await readManifest(directory, backup!, "local"))!;
    await verifyFile(directory, `${backup}/local/${manifest.file}`, manifest);
  },
);
