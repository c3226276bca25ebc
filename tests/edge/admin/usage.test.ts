/** Size and load by key range and prefix: the sample, each node's report, and their sum in the CLI. */
import { expect, test } from "bun:test";
import { KeySamples } from "../../../edge/access/key_samples.ts";
import { hottestPrefixes, prefixText } from "../../../edge/admin/cluster_usage.ts";
import { byPrefix, usageOf } from "../../../edge/admin/usage.ts";
import { writeEntries } from "../../../edge/backups/restore/write_entries.ts";
import { ownedText } from "../../../edge/cluster/regions/text.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";

const done = Promise.resolve({ ok: true });
const everything = [{ from: "", to: null, group: "main", size: null }];

test("the sample is bounded, keeps proportions, and forgets", async () => {
  let now = 0;
  const samples = new KeySamples(() => now);
  const keys = ["a/", "a/", "a/", `b/${"x".repeat(500)}`];
  for (let index = 0; index < 200_000; index++, now += 2) {
    samples.note(kvOperations.put, [keys[index % 4]], done);
  }
  await done;
  expect(samples.recent().length).toBeLessThanOrEqual(7 * 256);
  expect(Math.max(...samples.recent().map(({ key }) => key.length))).toBe(128);
  const [a, b] = byPrefix(samples.recent(), () => "main");
  expect(a!.writes / 150_000).toBeCloseTo(1, 0.5);
  expect(b!.writes / 50_000).toBeCloseTo(1, 0.5);
  expect(a!.writes + b!.writes).toBeCloseTo(200_000, -1);
  now += 10 * 60_000 + 1;
  expect(samples.recent()).toEqual([]);
});

test("a flood of reads hides no write, and a quiet minute after it is counted exactly", async () => {
  let now = 0;
  const samples = new KeySamples(() => now);
  for (let index = 0; index < 100_000; index++) samples.note(kvOperations.get, [`flood/${index}`], done);
  samples.note(kvOperations.delete, ["rare"], done);
  now = 60_000;
  for (let index = 0; index < 3; index++) samples.note(kvOperations.get, ["later"], done);
  await done;
  const { ranges, prefixes } = usageOf(samples.recent(), everything);
  expect(ranges).toMatchObject([{ reads: 100_003, writes: 1 }]);
  expect(prefixes.length).toBe(100);
  expect(samples.recent().filter(({ key }) => key === "later").map(({ count }) => count)).toEqual([1, 1, 1]);
  expect(byPrefix(samples.recent(), () => "main")).toEqual([]);
});

test("the hottest prefixes are the deepest that explain the load, and keys with conflicts", () => {
  const reads = (count: number, key: (index: number) => string) =>
    Array.from({ length: count }, (_, index) => ({ kind: "read", key: key(index), count: 1 } as const));
  const report = usageOf([
    ...reads(500, (index) => `tenant/7/orders/${index}/total`),
    ...reads(200, () => "tenant/8/counter"),
    ...reads(300, (index) => `session:${index}`),
    ...reads(50, () => "raw/\xff\xfe"),
    { kind: "conflict", key: "locks/a", count: 2 },
  ], everything);
  const hottest = hottestPrefixes([{ node: "n1", ...report }]);
  expect(hottest.map((one) => `${prefixText(one)} ${one.reads} ${one.conflicts}`)).toEqual([
    "tenant/* 700 0",
    "tenant/7/orders/* 500 0",
    "session:* 300 0",
    "tenant/8/counter 200 0",
    "raw/* 50 0",
    "locks/a 0 2",
  ]);
});

test("an import is not sampled, so doctor does not advise moving restored keys to where it entered", async () => {
  await using cluster = await startRegional({ regions: { eu: 1, us: 1 } });
  const client = await cluster.client("eu1");
  const entries = Array.from({ length: 100 }, (_, index) => ({
    key: new TextEncoder().encode(`us/restored/${index}`),
    type: "",
    bytes: new Uint8Array(1),
  }));
  expect(await writeEntries(client, entries, { keep: false })).toMatchObject({ written: 100 });
  await client.kv.put("us/live/1", "1");
  expect((await client.admin.writes()).prefixes).toMatchObject([{ prefix: "us/live/", writes: 1 }]);
});

test("the CLI adds up the clients of all nodes, and names a node that it cannot ask", async () => {
  await using cluster = await startRegional({
    regions: { eu: 3, us: 1 },
    options: () => ({ token: "root-token-0123456789" }),
  });
  const token = "root-token-0123456789";
  const [eu, us] = await Promise.all([cluster.client("eu2", token), cluster.client("us1", token)]);
  const run = (...args: string[]) => cluster.carillon("eu1", args, { env: { CARILLON_TOKEN: token } });
  const { version } = await eu.kv.put("eu/stock", new Uint8Array(1_000)) as { version: string };
  await us.kv.put("eu/stock", new Uint8Array(1_000));
  expect((await eu.kv.put("eu/stock", "late", { ifVersion: version })).ok).toBe(false);
  await Promise.all([1, 2, 3].map((user) => us.kv.put(`us/user/${user}`, new Uint8Array(100))));
  await Promise.all([eu.kv.get("us/user/1"), us.kv.get("us/user/2"), us.kv.scan({ prefix: "us/user/" })]);
  // The conflict belongs to the key whose check has failed.
  const refused = await eu.txn().check("eu/free", null).check("us/user/3", null).put("eu/free", "x").commit();
  expect(refused.ok).toBe(false);
  await eu.kv.delete("eu/old");
  const created = await eu.admin.createToken("guest", { grants: [{ kind: "cluster", rights: ["observe"] }] });
  const guest = await cluster.client("eu2", created.token!);
  await expect(guest.kv.get("eu/forbidden")).rejects.toMatchObject({ code: "forbidden" });
  await expect(guest.admin.usage()).rejects.toMatchObject({ code: "forbidden" });

  const stats = JSON.parse((await run("keys", "stats", "--json")).stdout);
  expect(stats).toMatchObject([
    { from: "", to: "us/", group: "eu", keys: 1, reads: 1, writes: 5, conflicts: 1 },
    { from: "us/", to: null, group: "us", keys: 3, reads: 4, writes: 3, conflicts: 1 },
  ]);
  expect(stats.map(({ bytes }: { bytes: number }) => Math.floor(bytes / 200))).toEqual([5, 1]);
  expect((await run("keys", "top", "--by", "conflicts")).stdout.trim().split("\n")).toEqual([
    "us/user/*\tus\t4\t3\t1",
    "eu/*\teu\t1\t5\t1",
    "eu/stock\teu\t0\t3\t1",
    "us/user/3\tus\t1\t1\t1",
  ]);
  expect((await run("keys", "top", "--by", "size")).stderr).toContain(
    "--by must be reads or writes or conflicts",
  );

  cluster.kill("us1");
  const partial = await run("keys", "stats");
  expect([partial.code, partial.stdout.split("\n")[1]]).toEqual([0, "us/\t\tus\t\t\t2\t0\t1"]);
  expect(partial.stderr).toContain("The clients of node us1 are not counted: Cannot");
});

slow.test("a wait for a transaction of several groups counts as a conflict", async () => {
  await using cluster = await startRegional({ delayMs: () => 50 });
  const client = await cluster.client("eu1");
  const commit = () => cluster.at("eu1").txn().put("eu/a", "1").put("us/a", "1").commit();
  await commit();
  await client.kv.get("eu/b");
  await cluster.sleep(1_000);
  const holder = commit();
  await cluster.sleep(80);
  await Promise.all([holder, client.kv.get("eu/a")]);
  const { prefixes } = await client.admin.usage();
  expect(prefixes.filter(({ conflicts }) => conflicts > 0).map(({ prefix }) => prefix)).toEqual([
    "eu/",
    "eu/a",
  ]);
});

slow.test("large ranges of one group are estimated, and add up to its size", async () => {
  const keys = [{ to: "az" }, { from: "b", to: "bz" }, { from: "c" }];
  await using cluster = await startRegional({ regions: { eu: 1 }, groups: ([eu]) => [{ ...eu!, keys }] });
  const { kv, admin } = cluster.node("eu1");
  const put = (prefix: string, count: number, bytes: (index: number) => number) =>
    Promise.all(
      Array.from({ length: count }, (_, at) => kv.put(prefix + (1e5 + at), new Uint8Array(bytes(at)))),
    );
  for (const [prefix, count, bytes] of [["a", 10_500, 200], ["b", 10, 50], ["c", 10_500, 10]] as const) {
    await put(prefix, count, (index) => index < 10_000 ? bytes : 2 * bytes);
  }
  const [a, b, c] = (await admin.usage()).ranges.map(({ keys, bytes }) => ({ keys: keys!, bytes: bytes! }));
  const overhead = b!.bytes / 10 - 50;
  expect([a!.keys, b!.keys, c!.keys]).toEqual([10_500, 10, 10_500]);
  expect(a!.bytes / (11_000 * 200 + 10_500 * overhead)).toBeCloseTo(1, 1);
  expect(a!.bytes + c!.bytes).toBeCloseTo(11_000 * 210 + 21_000 * overhead, -1);
});

test("the first region is said to own its prefix and everything else", () => {
  const fra = [{ from: "", to: "iad/" }, { from: "iad0", to: "sin/" }, { from: "sin0", to: null }];
  const [iad, sin] = [[{ from: "iad/", to: "iad0" }], [{ from: "sin/", to: "sin0" }]];
  const config = { groups: [fra, iad, sin].map((keys) => ({ keys })) };
  expect([
    ownedText(config, { keys: fra }, "fra"),
    ownedText(config, { keys: fra }),
    ownedText(config, { keys: iad }, "iad"),
  ])
    .toEqual(["fra/* and everything else", "everything else", "iad/*"]);
  expect(ownedText(config, { keys: fra }, "sin")).toBe("everything else");
  // Some keys have no owner.
  expect(ownedText({ groups: config.groups.slice(0, 2) }, { keys: fra }, "fra")).toBe("3 key ranges");
});
