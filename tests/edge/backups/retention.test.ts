/** Retention never deletes the last backup from before a loss. */
import { runtime } from "#runtime";
import { expect, test } from "bun:test";
import { metaId } from "../../../core/topology.ts";
import { openDestination } from "../../../edge/backups/destinations/open.ts";
import { Ledger } from "../../../edge/backups/schedule/ledger.ts";
import { expire, firstOfDays } from "../../../edge/backups/schedule/retention.ts";
import { formatName, type Manifest, parseName } from "../../../edge/backups/stored/layout.ts";
import type { DataLoss } from "../../../services/api.ts";
import { reaching } from "../../harness/marks.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { credentials, s3Error, startBucket } from "./bucket.ts";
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

test("daily backups are the first of the last days that have any", () => {
  const hours = (...all: number[]): number[] => all.map((hour) => hour * 3_600_000);
  const complete = hours(2_401, 2_400, 49, 48, 47, 25, 3);
  expect([firstOfDays(complete, 3), firstOfDays(complete, 0)]).toEqual([hours(25, 48, 2_400), []]);
});

slow.test(
  "a given-up region's last backups outlast retention, and doctor fails until its data is back",
  reaching(["backup: retention spares one from before a loss"], async () => {
    await using bucket = await startBucket();
    await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { ap: 1, eu: 1, us: 1 });
    await nextBackup(cluster, "eu1");
    const complete = namesIn(bucket, "us").at(-1)!;
    await cluster.node("eu1").kv.put("us/a", "only in an incomplete backup");
    bucket.intercept = (_, key) => key.endsWith("ap1.carillon") ? s3Error(403, "AccessDenied") : undefined;
    await until("us has stored a newer part", () => namesIn(bucket, "us").at(-1) !== complete);
    const newer = namesIn(bucket, "us").at(-1)!;
    cluster.kill("us1");
    await cluster.sleep(everyMs);
    bucket.intercept = () => undefined;
    expect(await cluster.carillon("eu1", ["recover", "--lose", "us1", "--give-up", "us"])).toMatchObject({
      code: 0,
    });
    for (let count = 0; count < 2; count++) await nextBackup(cluster, "eu1");
    await until("the others have expired", () => namesIn(bucket, "eu").length <= 3);
    expect(namesIn(bucket, "us")).toEqual([complete, newer]);
    expect(bucket.objects.has(`orders/${complete}/kept.json`)).toBe(true);
    expect((await doctor(cluster, "eu1")).join()).toContain(
      "wrong: group us was given up, and its data is only in",
    );

    const flags = ["--group", "us", "--existing", "keep", "--layout", "keep"];
    expect(await command(cluster, bucket, "restore", "s3://b/orders", ...flags))
      .toMatchObject({ code: 0 });
    expect(await keysOf(cluster)).toEqual({ "us/a": "only in an incomplete backup" });
    expect((await doctor(cluster, "eu1")).slice(1)).toEqual([
      `fine: ${complete} never expires: it is from before group us was given up`,
    ]);
  }),
);

slow.test(
  "the old machines of a rebuilt region leave their successors' parts alone",
  reaching(["backup: a successor stores this part"], async () => {
    await using bucket = await startBucket();
    await using cluster = await start(inBucket(bucket), { ap: 1, eu: 1, us: 1 });
    await nextBackup(cluster, "eu1");
    cluster.cut(["us1"], ["ap1", "eu1"]);
    await cluster.sleep(2 * everyMs);
    const last = namesIn(bucket, "us").at(-1)!;
    const old: Manifest = JSON.parse(
      new TextDecoder().decode(bucket.objects.get(`orders/${last}/us/part.json`)),
    );
    const successor = Buffer.from(
      JSON.stringify({
        ...old,
        groups: [{ name: "us", id: 9 }],
        losses: [{ ...givenUp, id: old.groups![0]!.id }],
      }),
    );
    const next = formatName({ ...parseName(last)!, atMs: parseName(last)!.atMs + 2 * everyMs });
    bucket.objects.set(`orders/${next}/us/part.json`, successor);
    await cluster.sleep(6 * everyMs);
    expect(bucket.objects.get(`orders/${next}/us/part.json`)).toBe(successor);
    expect(namesIn(bucket, "us").sort().at(-1)).toBe(next);
  }),
);

slow.test("a region that was given up while it was only cut off does not spoil the later backups", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { ap: 1, eu: 1, us: 1 });
  await nextBackup(cluster, "eu1");
  cluster.cut(["us1"], ["ap1", "eu1"]);
  await cluster.sleep(everyMs);
  await cluster.node("eu1").admin.finishRecovery(["us1"], { giveUp: ["us"] });
  await nextBackup(cluster, "eu1");
  const name = namesIn(bucket, "eu").at(-1)!;
  await until("the old node has stored its part too", () => namesIn(bucket, "us").includes(name));
  const { code, stderr } = await command(cluster, bucket, "inspect", `s3://b/orders/${name}`);
  expect(code, stderr).toBe(0);
});

slow.test("the backup from before a recovery stays, even while that is unfinished", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 3 });
  await nextBackup(cluster, "eu1");
  const last = namesIn(bucket, "eu").at(-1)!;
  cluster.kill("eu2", "eu3");
  const { admin } = cluster.node("eu1");
  await until("the quorum is lost", async () => (await admin.recoveryStatus()).losses.length === 2);
  for (const step of [admin.forceRecovery, admin.finishRecovery]) {
    await step(["eu2", "eu3"]);
    for (let count = 0; count < 2; count++) await nextBackup(cluster, "eu1");
    await until("the others have expired", () => namesIn(bucket, "eu").length <= 2);
    expect(namesIn(bucket, "eu")[0]).toBe(last);
  }
  expect((await cluster.node("eu1").status()).backup!.kept!.map(({ backup }) => backup)).toEqual([
    last,
    last,
  ]);
});

slow.test("no backup is complete while a group is closed, but the other groups are saved", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 1, us: 1 });
  await nextBackup(cluster, "eu1");
  const last = namesIn(bucket, "us").at(-1)!;
  expect(await cluster.carillon("eu1", ["backup", "close", last, "--group", "us"])).toMatchObject({
    code: 0,
  });
  await cluster.sleep(2.5 * everyMs);
  expect(namesIn(bucket, "us")).toEqual([last]);
  expect((await command(cluster, bucket, "ls", "s3://b/orders")).stdout).toContain("lacks group.us");
  expect(await metric(cluster, "us1", "failing")).toBe(0);
  await cluster.node("eu1").admin.finishRestore();
  await nextBackup(cluster, "eu1");
});

slow.test("a backup is not complete without a group that was added after its parts were planned", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 1, us: 1 });
  await nextBackup(cluster, "eu1");
  const last = namesIn(bucket, "eu").at(-1)!;
  await cluster.sleep(parseName(last)!.atMs + 0.75 * everyMs - Date.now());
  await cluster.node("eu1").admin.addGroup("late", { acceptors: ["us1"] });
  await cluster.sleep(0.75 * everyMs);
  expect((await command(cluster, bucket, "ls", "s3://b/orders")).stdout).toContain("lacks group.late");
  expect((await command(cluster, bucket, "inspect", "s3://b/orders")).stderr).toContain(last);
  await nextBackup(cluster, "eu1");
});

test("an old backup that cannot be deleted is reported, and the others expire", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 1 });
  await nextBackup(cluster, "eu1");
  const locked = namesIn(bucket, "eu").at(-1)!;
  bucket.intercept = (method, key) =>
    method === "DELETE" && key.includes(locked) ? s3Error(403, "AccessDenied") : undefined;
  for (let count = 0; count < 3; count++) await nextBackup(cluster, "eu1");
  await until("the others have expired", () => namesIn(bucket, "eu").length === 2);
  expect(await metric(cluster, "eu1", "failing")).toBe(1);
});

test("a series that the configuration group has lost is put back", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 1 });
  await nextBackup(cluster, "eu1");
  const kv = cluster.at("eu1").cluster!;
  await kv.delete("backup/series");
  await nextBackup(cluster, "eu1");
  expect((await kv.get("backup/series"))?.text()).toBe(namesIn(bucket, "eu")[0]!.slice(-8));
});

const givenUp: DataLoss = { cause: "give-up", group: "us", id: 1 };
const recovery = (id: number, epoch: number): DataLoss => ({ cause: "recovery", group: "us", id, epoch });
/** One backup each second: the losses before it, or what else distinguishes it. */
type History = readonly (readonly DataLoss[] | "0.2.0" | "unrecorded")[];

test.each<[string, History, number[]]>([
  ["a give-up that only the ledger shows", [[], [], [givenUp], [givenUp]], [2, 4]],
  ["two recoveries", [[], [], [recovery(1, 1)], [recovery(1, 1)], [recovery(1, 3)], [recovery(1, 3)]], [
    2,
    4,
    6,
  ]],
  ["a give-up by 0.2.0", ["0.2.0", "0.2.0", [givenUp], [givenUp]], [1, 2, 4]],
  ["a give-up just after an upgrade", ["0.2.0", "0.2.0", [{ ...givenUp, atMs: 2_500 }]], [2, 3]],
  ["the loss of the ledger's end", [[], [], "unrecorded", "unrecorded", [recovery(metaId, 1)], [
    recovery(metaId, 1),
  ]], [2, 3, 4, 6]],
  ["the loss of the whole ledger", ["unrecorded", "unrecorded", [recovery(metaId, 1)]], [1, 2, 3]],
])("the right backups remain after %s", async (_, history, remaining) => {
  await using bucket = await startBucket();
  await using cluster = await startRegional({ regions: { us: 1 } });
  const ledger = new Ledger(cluster.at("us1").cluster!, runtime, new AbortController().signal);
  const series = await ledger.series(null);
  for (const [at, entry] of history.entries()) {
    const name = { atMs: (at + 1) * 1_000, series };
    const manifest: Manifest = {
      ...{ format: 1, cluster: "c", part: "us", parts: ["us"], file: "us1.carillon" },
      ...{ bytes: 1, keys: 1, logs: 0, encrypted: false, partial: false },
      ...entry !== "0.2.0" &&
        { groups: [{ name: "us", id: 1 }], losses: entry === "unrecorded" ? [] : entry },
    };
    bucket.objects.set(`${formatName(name)}/us/part.json`, Buffer.from(JSON.stringify(manifest)));
    if (entry !== "unrecorded") await ledger.record(name, "0", manifest);
  }
  const location = { kind: "s3", bucket: "b", path: "", endpoint: bucket.url } as const;
  const destination = openDestination(location, { runtime, credentials: () => credentials });
  const oldestMs = history.length * 1_000;
  // The second round is that of a node which comes after the ledger was trimmed.
  for (let round = 0; round < 2; round++) {
    const holds = await ledger.hold(() => oldestMs);
    await expire(destination, { series, oldestMs, daily: [], holds, own: ["us"], deleted: new Set() });
    await ledger.forgetBefore(oldestMs, []);
    expect(namesIn(bucket, "us").map((name) => parseName(name)!.atMs / 1_000)).toEqual(remaining);
  }
});
