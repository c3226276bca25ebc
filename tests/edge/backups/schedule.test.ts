/** Whole nodes that make backups on a schedule, on virtual time. */
import { afterAll, expect, spyOn, test } from "bun:test";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Ledger } from "../../../edge/backups/schedule/ledger.ts";
import { identitiesIn, newIdentityFile, recipientsOf } from "../../../edge/backups/stored/encryption.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { NodeEvent } from "../../../edge/health/event.ts";
import type { NodeOptions } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { type Ended, runProgram } from "../../harness/program.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { silence } from "../../harness/server.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { awsVariables, credentials, s3Error, startBucket } from "./bucket.ts";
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
const root = mkdtempSync(join(tmpdir(), "carillon-scheduled-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));

slow.test("the wait for the time of a backup is not reported as a stall", async () => {
  await using cluster = await start({ to: join(root, "idle") }, { eu: 1, us: 1 });
  await nextBackup(cluster, "eu1");
  await nextBackup(cluster, "eu1");
  expect(cluster.events.filter(({ kind }) => kind === "stalled")).toEqual([]);
});

slow.test("each region stores only its own data in its own directory, and the parts restore as one snapshot", async () => {
  const to = join(root, "regions", "at-{region}");
  {
    await using cluster = await start({ to }, { eu: 1, us: 1 });
    const node = cluster.node("eu1");
    await node.kv.put("eu/secret", "stays in Europe");
    await node.kv.put("us/secret", "stays in America");
    let isWriting = true;
    const writer = (async () => {
      for (let count = 0; isWriting; count++) {
        await node.txn().put("eu/count", String(count)).put("us/count", String(count)).commit();
        await cluster.sleep(20);
      }
    })();
    await nextBackup(cluster, "eu1");
    isWriting = false;
    await writer;
    expect(await doctor(cluster, "eu1")).toEqual([
      expect.stringMatching(/^fine: the last complete backup is /),
    ]);
  }
  const stored = (region: string): string =>
    readdirSync(to.replace("{region}", region), { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile()).map((entry) =>
        readFileSync(join(entry.parentPath, entry.name), "latin1")
      ).join();
  expect(stored("eu").match(/stays in (Europe|America)/g)).toEqual(["stays in Europe"]);
  expect(stored("us").match(/stays in (Europe|America)/g)).toEqual(["stays in America"]);

  await using target = await startRegional({ regions: { eu: 1, us: 1 } });
  const at = to.replace("{region}", "eu");
  for (const name of readdirSync(at).filter((name) => !name.startsWith("."))) {
    writeFileSync(join(at, name, ".DS_Store"), "");
  }
  const half = await target.carillon("eu1", ["backup", "restore", to.replace("{region}", "eu")]);
  expect(half.stderr).toContain("lacks us; name the locations of all regions");
  expect(await target.carillon("eu1", ["backup", "restore", to])).toMatchObject({ code: 0 });
  const keys = await keysOf(target);
  expect(Number(keys["eu/count"])).toBeGreaterThan(0);
  expect(keys).toEqual({
    "eu/count": keys["eu/count"]!,
    "us/count": keys["eu/count"]!,
    "eu/secret": "stays in Europe",
    "us/secret": "stays in America",
  });
});

slow.test("one node of a region stores its part, and another takes over the same backup if that one dies", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 3, us: 1 });
  const data = (): string[] => [...bucket.objects.keys()].filter((key) => /\/eu\/.*\.carillon$/.test(key));
  await cluster.node("eu2").kv.put("eu/a", "before");
  await nextBackup(cluster, "eu2");
  await cluster.sleep(1_500);
  expect(new Set(data().map((key) => key.split("/").at(-1)))).toEqual(new Set(["eu1.carillon"]));

  // A slow writer is not replaced while it shows progress.
  const stalled = Promise.withResolvers<string>();
  bucket.intercept = (_, key) =>
    key.endsWith("/eu1.carillon") ? (stalled.resolve(key), silence()) : undefined;
  const backup = (await stalled.promise).split("/")[1]!;
  await cluster.node("eu2").kv.put("eu/a", "after");
  await cluster.sleep(2_500);
  expect(data().filter((key) => key.includes(backup))).toEqual([]);

  cluster.kill("eu1");
  await until("the part is stored", () => namesIn(bucket, "eu").includes(backup));
  await nextBackup(cluster, "eu2");
  expect(data().filter((key) => key.includes(backup))).toEqual([`orders/${backup}/eu/eu2.carillon`]);
  await using target = await startRegional({ regions: { eu: 1, us: 1 } });
  expect(await command(target, bucket, "restore", `s3://b/orders/${backup}`)).toMatchObject({ code: 0 });
  expect(await keysOf(target)).toEqual({ "eu/a": "before" });
});

slow.test("while a region is down, the others store their parts, and no complete backup expires", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(
    { ...inBucket(bucket, "s3://b/{region}"), keep: 2 },
    { ap: 1, eu: 1, us: 1 },
    { durability: "sync" },
  );
  await cluster.node("eu1").kv.put("us/a", "1");
  for (let count = 0; count < 3; count++) await nextBackup(cluster, "eu1");
  await until(
    "old backups have expired",
    () => ["eu", "us"].every((part) => namesIn(bucket, part).length === 2),
  );
  const complete = namesIn(bucket, "us");
  const lastAt = await metric(cluster, "eu1", "last_success_timestamp_seconds");
  cluster.kill("us1");
  await cluster.sleep(3.5 * everyMs);
  expect(namesIn(bucket, "eu").slice(0, 2)).toEqual(complete);
  expect(namesIn(bucket, "eu").length).toBeGreaterThanOrEqual(5);
  expect(await metric(cluster, "eu1", "last_success_timestamp_seconds")).toBe(lastAt);
  expect(await doctor(cluster, "eu1")).toEqual([
    expect.stringMatching(/^wrong: the last complete backup is /),
  ]);
  expect((await cluster.carillon("eu1", ["doctor"])).stdout).toContain("destination\twas not tried from us1");
  const listed = await command(cluster, bucket, "ls", "s3://b/{region}");
  expect(listed.stdout.match(/complete|lacks \w+/g)!.slice(0, 4)).toEqual([
    "complete",
    "complete",
    "lacks us",
    "lacks us",
  ]);
  expect((await command(cluster, bucket, "inspect", "s3://b/{region}")).stderr).toStartWith(
    `backup ${complete[1]}; skipped `,
  );

  await cluster.open("us1");
  await cluster.ready();
  for (let count = 0; count < 2; count++) await nextBackup(cluster, "eu1");
  await until("retention has resumed", () => bucket.objects.size === 2 * 3 * 2);
  expect([...bucket.objects.keys()].filter((key) => key.includes(complete[1]!))).toEqual([]);
});

slow.test("a cluster that is started after a disaster neither expires nor hides the backups of the lost one", async () => {
  await using bucket = await startBucket();
  const settings = { ...inBucket(bucket), keep: 1 };
  {
    await using lost = await start(settings, { eu: 1 });
    await lost.node("eu1").kv.put("a", "precious");
    await nextBackup(lost, "eu1");
  }
  const good = namesIn(bucket, "eu").at(-1)!;
  bucket.objects.set("orders/notes.txt", new Uint8Array(1));
  await using cluster = await start(settings, { eu: 1 });
  for (let count = 0; count < 3; count++) await nextBackup(cluster, "eu1");
  const own = (): string[] => namesIn(bucket, "eu").filter((name) => !name.endsWith(good.slice(-8)));
  await until("its own backups have expired", () => own().length === 1);
  expect(bucket.objects.has("orders/notes.txt")).toBe(true);
  const restored = await command(cluster, bucket, "restore", "s3://b/orders");
  expect(restored).toMatchObject({ code: 0, stderr: expect.stringContaining(`backup ${good}; skipped `) });
  expect(await keysOf(cluster)).toEqual({ a: "precious" });

  // Now its backups could as well hold half of a restore.
  await nextBackup(cluster, "eu1");
  const again = ["restore", "s3://b/orders", "--existing", "keep"];
  expect((await command(cluster, bucket, ...again)).stderr).toContain(
    `Their latest are ${good} (keys: 1) and `,
  );
  expect((await command(cluster, bucket, ...again, "--backup", good.slice(0, -1))).stderr).toContain(good);
  expect(await command(cluster, bucket, ...again, "--backup", good)).toMatchObject({ code: 0 });
});

slow.test.each([
  ["full", () => s3Error(507, "XMinioStorageFull"), "the destination is full"],
  [
    "refusing",
    () => s3Error(403, "SignatureDoesNotMatch"),
    "check the access key ID and the secret access key",
  ],
  ["failing", () => s3Error(503, "SlowDown"), "SlowDown: as tested"],
  ["silent", silence, "cannot be reached (no response within 20 s)"],
])("a %s destination is reported, costs no earlier backup, and is used again", async (_, respond, reason) => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 1 });
  await nextBackup(cluster, "eu1");
  await cluster.sleep(everyMs / 2);
  const before = [...bucket.objects.keys()];
  bucket.intercept = (method) => method === "PUT" ? respond() : undefined;
  const isReported = (event: NodeEvent): boolean =>
    event.kind === "backup-failed" && event.reason.includes(reason);
  for (let waited = 0; !cluster.events.some(isReported); waited++) {
    expect(waited).toBeLessThan(40);
    await cluster.sleep(everyMs);
  }
  expect([...bucket.objects.keys()]).toEqual(before);
  expect(await metric(cluster, "eu1", "failing")).toBe(1);
  expect(await doctor(cluster, "eu1")).toContain("warning: the latest attempt has failed at eu1");
  expect(JSON.stringify(cluster.events)).not.toContain(credentials.secretAccessKey);
  bucket.intercept = () => undefined;
  await cluster.sleep(21_000);
  await nextBackup(cluster, "eu1");
  await until("it has recovered", async () => await metric(cluster, "eu1", "failing") === 0);
});

slow.test("an encrypted backup needs its key, and a damaged one is refused before anything is written", async () => {
  await using bucket = await startBucket();
  const [key, other] = [join(root, "backup.key"), join(root, "other.key")];
  for (const path of [key, other]) writeFileSync(path, await newIdentityFile());
  const recipients = await recipientsOf(identitiesIn(readFileSync(key, "utf8"), key));
  {
    await using cluster = await start({ ...inBucket(bucket), recipients }, { eu: 1 });
    await cluster.node("eu1").kv.put("a", "confidential".repeat(20_000));
    for (let count = 0; count < 2; count++) await nextBackup(cluster, "eu1");
  }
  for (const bytes of bucket.objects.values()) {
    expect(Buffer.from(bytes).includes("confidential")).toBe(false);
  }
  await using target = await startRegional({ regions: { eu: 1 } });
  const restore = (...args: string[]): Promise<Ended> =>
    command(target, bucket, "restore", "s3://b/orders", ...args);
  expect((await restore()).stderr).toContain("it is encrypted; pass the file of its key as --identity");
  expect((await restore("--identity", other)).stderr).toContain("it was encrypted to another key than age1");
  expect((await restore("--identity", import.meta.path)).stderr).toContain(
    "it must have lines of AGE-SECRET-KEY-1",
  );

  const [earlier, latest] = namesIn(bucket, "eu").slice(-2);
  const path = `orders/${latest}/eu/eu1.carillon.age`;
  const intact = bucket.objects.get(path)!;
  for (
    const damaged of [intact.with(150_000, intact[150_000]! ^ 1), intact.slice(0, -16), intact.slice(0, 60)]
  ) {
    bucket.objects.set(path, damaged);
    expect((await restore("--identity", key)).stderr).toContain("it is damaged or incomplete");
  }
  bucket.objects.delete(path);
  expect((await restore("--identity", key)).stderr).toContain("there is no such object");
  bucket.objects.set(`orders/${latest}/eu/part.json`, new Uint8Array(9));
  expect((await restore("--backup", latest!)).stderr).toContain("its manifest is damaged");
  expect((await restore()).stderr).toStartWith(
    `backup ${earlier}; skipped 1 newer backup, incomplete or empty\n`,
  );
  expect(await keysOf(target)).toEqual({});
  expect(await restore("--identity", other, "--identity", key, "--backup", earlier!)).toMatchObject({
    code: 0,
  });
  expect(Object.keys(await keysOf(target))).toEqual(["a"]);
});

slow.test("a group in several regions is a part of its own, which outlasts the loss of any one region", async () => {
  await using bucket = await startBucket();
  const all = ["ap1", "eu1", "us1"];
  await using cluster = await start(inBucket(bucket), { ap: 1, eu: 1, us: 1 }, {
    // More parts than a node sends to clients at a time.
    groups: () =>
      ["main", "b", "c", "d", "e"].map((name, at) => ({
        name,
        acceptors: all,
        keys: at === 0 ? [{ from: "" }] : [],
      })),
  });
  await cluster.node("eu1").kv.put("a", "1");
  cluster.kill("ap1");
  await nextBackup(cluster, "eu1");
  expect([...bucket.objects.keys()].join()).toContain("/group.main/eu1.carillon");
  expect((await command(cluster, bucket, "inspect", "s3://b/orders", "--json")).stdout).toMatch(
    /"keys": ?1,/,
  );
});

slow.test("with the merge rr, one node stores the whole cluster", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 1, us: 1 }, { topology: { merge: "rr" } });
  await cluster.node("eu1").kv.put("us/a", "1");
  await nextBackup(cluster, "eu1");
  const { backups } = JSON.parse((await command(cluster, bucket, "ls", "s3://b/orders", "--json")).stdout);
  expect(backups.at(-1)).toMatchObject({ complete: true, parts: ["all"], keys: 1 });
});

test("a node stops promptly in the middle of an upload, and leaves no backup", async () => {
  await using bucket = await startBucket();
  const stalled = Promise.withResolvers<void>();
  bucket.intercept = () => (stalled.resolve(), silence());
  await using cluster = await start(inBucket(bucket), { eu: 1 });
  await stalled.promise;
  expect(await cluster.time(() => cluster.stop("eu1"))).toBeLessThan(1_000);
  expect(bucket.objects.size).toBe(0);
  expect(cluster.events.filter(({ kind }) => kind.startsWith("backup"))).toEqual([]);
});

slow.test("save stores a backup beside the scheduled ones, which retention leaves alone", async () => {
  await using bucket = await startBucket();
  await using cluster = await start({ ...inBucket(bucket), keep: 1 }, { eu: 1 });
  await cluster.node("eu1").kv.put("a", "1");
  const { name } = JSON.parse(
    (await command(cluster, bucket, "save", "s3://b/orders", "--unencrypted", "--json")).stdout,
  );
  for (let count = 0; count < 3; count++) await nextBackup(cluster, "eu1");
  await until("old backups have expired", () => namesIn(bucket, "eu").length === 1);
  expect(namesIn(bucket, "all")).toEqual([name]);
  expect(await command(cluster, bucket, "inspect", `s3://b/orders/${name}`)).toMatchObject({ code: 0 });
});

test("commands use no endpoint and no credentials but those that they are given", async () => {
  await using bucket = await startBucket();
  let requests = 0;
  bucket.intercept = () => void requests++;
  const none = {
    AWS_ENDPOINT_URL: "",
    AWS_ENDPOINT_URL_S3: "",
    AWS_ACCESS_KEY_ID: "",
    AWS_SECRET_ACCESS_KEY: "",
  };
  const ls = (env: object, ...args: string[]): Promise<Ended> =>
    runProgram(["backup", "ls", "s3://b/orders", ...args], { env: { ...none, ...env } });
  expect((await ls(awsVariables)).stderr).toContain("it needs --endpoint");
  expect((await ls({}, "--endpoint", bucket.url)).stderr).toContain(
    "needs the variables AWS_ACCESS_KEY_ID and",
  );
  expect(requests).toBe(0);
  expect(await ls({ ...awsVariables, AWS_ENDPOINT_URL: bucket.url }))
    .toMatchObject({
      code: 0,
      stderr:
        "there are no backups in s3://b/orders; name the location that backup.to has, including any {region}\n",
    });
  const fromWindows = Object.entries({ ...awsVariables, AWS_ENDPOINT_URL: bucket.url })
    .map(([name, value]) => [name, `${value}\r`]);
  expect(await ls(Object.fromEntries(fromWindows))).toMatchObject({ code: 0 });
});

test("a suggested command names the same backup, and a failure points to the destination", async () => {
  await using bucket = await startBucket();
  await using cluster = await start(inBucket(bucket), { eu: 1 });
  await cluster.node("eu1").kv.put("a", "1");
  await nextBackup(cluster, "eu1");
  const name = namesIn(bucket, "eu").at(-1)!;
  const next = async (...args: string[]): Promise<string | undefined> =>
    /try: (.*)/.exec((await command(cluster, bucket, "restore", "s3://b/orders", ...args)).stderr)?.[1];
  expect(await next()).toStartWith(
    `carillon backup restore s3://b/orders --endpoint ${bucket.url} --backup ${name} --existing keep`,
  );
  const ls = `carillon backup ls s3://b/orders --endpoint ${bucket.url}`;
  expect(await next("--backup", "absent")).toStartWith(ls);
  bucket.objects.set(`orders/${name}/eu/eu1.carillon`, new Uint8Array(9));
  expect(await next("--backup", name)).toStartWith(ls);
  bucket.intercept = () => s3Error(503, "SlowDown");
  expect(await next()).toStartWith(ls);
});

slow.test("a backup of regions with policies restores their placement and the global data", async () => {
  await using bucket = await startBucket();
  const names = ["fra", "iad", "sin"];
  const nodes = names.map((region) => ({ name: region, region }));
  const regions = names.map((name) => ({ name }));
  {
    const failures: string[] = [];
    const options = (): NodeOptions => ({
      backup: { ...inBucket(bucket, "s3://b/{region}"), every: "4s" },
      onEvent: (event) => event.kind === "backup-failed" && failures.push(event.reason),
    });
    const surviving = [{ name: "fra", survive: "region" } as const, ...regions.slice(1)];
    const topology = withMeta(parseCluster({ nodes, regions: surviving, global: {} }));
    await using cluster = await Cluster.start(topology, { options });
    await cluster.settled();
    for (const key of ["fra/a", "global/a", "sin/a"]) await cluster.node("fra").kv.put(key, "1");
    await nextBackup(cluster, "fra");
    // The last writer of the global part sees no other at its destination, and must finish before the next backup.
    await cluster.sleep(everyMs / 2);
    expect(failures).toEqual([]);
  }
  const { backups } = JSON.parse(
    (await runProgram(["backup", "ls", "s3://b/{region}", "--endpoint", bucket.url, "--json"], {
      env: awsVariables,
    })).stdout,
  );
  expect(backups.at(-1)).toMatchObject({
    complete: true,
    parts: ["fra", "group.global", "iad", "sin"],
    keys: 3,
  });
  await using target = await Cluster.start(withMeta(parseCluster({ nodes, regions })));
  await target.settled();
  expect(await command(target, bucket, "restore", "s3://b/{region}")).toMatchObject({ code: 0 });
  expect(Object.keys(await keysOf(target))).toEqual(["fra/a", "global/a", "sin/a"]);
  const config = await target.node("fra").admin.config();
  expect(config.global?.group).toBe("global");
  expect(config.regions?.[0]?.policy?.survive).toBe("region");
});

slow.test.each([[{ eu: 1 }], [{ eu: 1, us: 1 }]])(
  "after all clocks of %j were ahead, new backups are made, kept and restored",
  async (regions) => {
    await using bucket = await startBucket();
    await using cluster = await start({ ...inBucket(bucket), every: "20s", keep: 1 }, regions);
    for (const stepMs of [3_600_000, -3_600_000]) {
      for (const name of cluster.names) cluster.machine(name).clock.step(stepMs);
      await cluster.sleep(stepMs > 0 ? 55_000 : 35_000);
    }
    await cluster.node("eu1").kv.put("a", "new");
    await cluster.sleep(22_000);
    const ageMs = Date.now() - await metric(cluster, "eu1", "last_success_timestamp_seconds") * 1_000;
    expect(await metric(cluster, "eu1", "failing")).toBe(0);
    expect(ageMs).toBeWithin(-1_000, 25_000);
    await until("old backups have expired", () => namesIn(bucket, "eu").length === 1);
    await using target = await startRegional({ regions });
    expect(await command(target, bucket, "restore", "s3://b/orders")).toMatchObject({ code: 0 });
    expect(await keysOf(target)).toEqual({ a: "new" });
  },
);

test("retention that cannot read the ledger is reported until it can", async () => {
  await using cluster = await start({ to: join(root, "ledger"), keep: 1 }, { eu: 1 });
  {
    using _ = spyOn(Ledger.prototype, "hold").mockImplementation(() =>
      Promise.reject(new Error("unreadable"))
    );
    await cluster.sleep(3 * everyMs);
    expect(cluster.events.filter(({ kind }) => kind === "backup-failed"))
      .toMatchObject([{ reason: expect.stringContaining("unreadable") }]);
    expect(await metric(cluster, "eu1", "failing")).toBe(1);
  }
  await cluster.sleep(everyMs);
  expect(await metric(cluster, "eu1", "failing")).toBe(0);
});

test("the first backup of the day outlasts keep, also a restart", async () => {
  const to = join(root, "daily");
  await using cluster = await start({ to, keep: 1, keepDays: 7 }, { eu: 1 }, { durability: "sync" });
  const names = (): string[] => readdirSync(to).filter((name) => !name.startsWith(".")).sort();
  await nextBackup(cluster, "eu1");
  const [first] = names();
  await cluster.sleep(3 * everyMs);
  await cluster.restart(["eu1"]);
  await cluster.sleep(3 * everyMs);
  await until("the others expire", () => names().length === 2 && names()[0] === first);
});

test("a directory that has lost the earlier backups gets no more, until the advice is followed", async () => {
  const to = join(root, "mount");
  await using cluster = await start({ to }, { eu: 1 }, { durability: "sync" });
  await nextBackup(cluster, "eu1");
  renameSync(to, `${to}-away`);
  await cluster.restart(["eu1"]);
  await cluster.sleep(2 * everyMs);
  expect([existsSync(to), await metric(cluster, "eu1", "failing")]).toEqual([false, 1]);
  mkdirSync(to);
  const { error } = await cluster.node("eu1").admin.checkBackups();
  expect(readdirSync(to)).toEqual([]);
  writeFileSync(/touch (\S+)$/.exec(error!)![1]!, "");
  await nextBackup(cluster, "eu1");
});
