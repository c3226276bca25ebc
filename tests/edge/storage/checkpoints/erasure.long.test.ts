/** Values that have moved away leave every file of the old region within 30 minutes, with the default limits. */
import { expect, setDefaultTimeout, test } from "bun:test";
import type { Cluster } from "../../../harness/cluster.ts";
import { type RegionalOptions, startRegional } from "../../../harness/regional_cluster.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

onVirtualTime();
// Half an hour of four nodes takes about 35 s of CPU time, and other files share the cores.
setDefaultTimeout(240_000);

const secret = "ONLY-IN-THE-US";
const minutes = (count: number): number => count * 60_000;

function start(options: RegionalOptions = {}): Promise<Cluster> {
  return startRegional({
    regions: { eu: 3, us: 1 },
    durability: "async",
    segmentBytes: 64 << 10,
    serviceLimits: { dataFileBytes: 32 << 10 },
    ...options,
  });
}

const leftAt = (cluster: Cluster, ...nodes: string[]): string[] => kindsWith(cluster, secret, ...nodes);

/** Mixes the tenant's values and records with others, in full files and in the active one. */
async function fill(cluster: Cluster): Promise<void> {
  const node = cluster.node("eu1");
  await node.log("tenant/orders").create({ group: "eu" });
  for (let at = 0; at < 130; at++) {
    await Promise.all([
      node.kv.put(`other/${at}`, "stays".repeat(200)),
      at % 10 === 9 && node.kv.put(`tenant/${at % 40}`, `${secret} ${at}`),
      at % 50 === 20 && node.log("tenant/orders").append(secret),
    ]);
  }
  await node.kv.delete("tenant/9");
  for (const name of ["eu1", "eu2", "eu3"]) await cluster.node(name).components.checkpoints.makeAll();
}

async function run(cluster: Cluster, ...args: string[]): Promise<string> {
  const { code, stderr } = await cluster.carillon("eu1", args);
  expect(code, stderr).toBe(0);
  return stderr;
}

const move = (cluster: Cluster): Promise<string> => run(cluster, "keys", "move", "us", "--prefix", "tenant/");

async function expectWhole(cluster: Cluster, name: string): Promise<void> {
  const node = cluster.node(name);
  expect((await node.kv.count({ prefix: "other/" })).count).toBeGreaterThanOrEqual(130);
  expect((await node.kv.get("other/0"))?.text()).toBe("stays".repeat(200));
  expect((await node.kv.get("tenant/39"))?.text()).toBe(`${secret} 119`);
}

/** Idle virtual time is not free, so this does not wait for the whole limit. */
async function expectErased(
  cluster: Cluster,
  nodes: readonly string[],
  withinMinutes: number,
): Promise<void> {
  const left = (): unknown[] => [
    ...leftAt(cluster, ...nodes),
    ...nodes.flatMap((name) => pendingAt(cluster, name) ?? []),
  ];
  for (let minute = 0; minute < withinMinutes && left().length > 0; minute++) await cluster.sleep(minutes(1));
  expect(left()).toEqual([]);
}

test("an idle region erases moved keys and logs, also at a node that restarts meanwhile", async () => {
  await using cluster = await start();
  await fill(cluster);
  await cluster.node("eu1").kv.put("other/first", "1");
  const before = (await cluster.node("eu1").kv.get("other/first"))!;
  expect(await move(cluster)).toContain("within 30 minutes");
  await cluster.node("eu1").kv.put("other/first", "2");

  // Until then, a watch can still resume from before the move.
  await cluster.sleep(minutes(4));
  expect(leftAt(cluster, "eu1")).toEqual(["checkpoint", "data", "journal"]);
  const metrics = await (await cluster.client("eu1")).admin.metrics();
  expect(metrics).toMatch(/^carillon_erasure_pending_seconds{waits_for="watches"} 2\d\d/m);
  for (let twice = 0; twice < 2; twice++) {
    await cluster.node("eu2").kv.put("other/first", "3");
    await cluster.node("eu2").components.checkpoints.makeAll();
  }
  await cluster.restart(["eu2"]);

  await cluster.sleep(minutes(26));
  expect(leftAt(cluster, "eu1", "eu2", "eu3")).toEqual([]);
  expect(["eu1", "eu2", "eu3"].map((name) => pendingAt(cluster, name))).toEqual([null, null, null]);
  const { events } = await (await cluster.client("eu3")).admin.events();
  expect(events.filter(({ kind }) => kind === "erased")).toHaveLength(1);
  // Changes after the tenant's last one are still history.
  expect((await cluster.node("eu1").kv.get("other/first", { at: before.version }))?.text()).toBe("1");

  await cluster.restart(["eu1", "eu2", "eu3"]);
  await cluster.ready();
  await expectWhole(cluster, "eu3");
  expect(pendingAt(cluster, "eu3")).toBeNull();
});

test("a region that keeps writing erases them too", async () => {
  await using cluster = await start();
  await fill(cluster);
  await move(cluster);
  for (let at = 0; pendingAt(cluster, "eu1") !== null || at < 5; at++) {
    expect(at).toBeLessThan(30 * 30);
    await cluster.node("eu1").kv.put("other/busy", "x".repeat(2_000));
    await cluster.sleep(2_000);
  }
  expect(leftAt(cluster, "eu1")).toEqual([]);
  await expectWhole(cluster, "eu1");
});

test("they stay for as long as `store.history` asks", async () => {
  await using cluster = await start({ options: () => ({ store: { history: "12m" } }) });
  await fill(cluster);
  await move(cluster);
  await cluster.sleep(minutes(10));
  expect(pendingAt(cluster, "eu1")?.waitsFor).toBe("retention");
  await expectErased(cluster, ["eu1", "eu2", "eu3"], 25);
});

test("a node that no longer has a group's replica erases its values", async () => {
  await using cluster = await start({ hasWitness: true });
  await cluster.node("us1").kv.put("us/name", secret);
  await until("the witness has the value", () => leftAt(cluster, "all").length > 0);
  await run(cluster, "groups", "set", "us", "--learners", "us1");
  await expectErased(cluster, ["all"], 30);
});

test("a group that is removed while `store.history` keeps its values is erased too", async () => {
  const options = hurried({ store: { history: "1h" } });
  await using cluster = await start({ regions: { eu: 1, us: 1 }, options });
  await cluster.node("us1").kv.put("us/name", secret);
  await run(cluster, "keys", "move", "eu", "--from", "us/");
  await cluster.sleep(3_000);
  await run(cluster, "groups", "remove", "us");
  await cluster.sleep(30_000);
  expect([leftAt(cluster, "us1"), pendingAt(cluster, "us1")]).toEqual([[], null]);
});

test("a backup delays the report, also if its files were compacted before the erasure", async () => {
  const options = hurried({ store: { historyMb: 1 } });
  await using cluster = await start({ regions: { eu: 1, us: 1 }, options });
  const node = cluster.node("eu1");
  for (let at = 0; at < 4; at++) await node.kv.put(`tenant/${at}`, secret.repeat(3_000));
  // The history then no longer retains the values, so their files are dead after the move.
  for (let at = 0; at < 10; at++) await node.kv.put("other/busy", "x".repeat(200_000));
  const backup = await node.components.services.backup({ groups: ["eu"] });
  await move(cluster);
  await cluster.sleep(30_000);
  expect([leftAt(cluster, "eu1"), pendingAt(cluster, "eu1")?.waitsFor])
    .toEqual([["data"], "backups or transfers"]);
  backup.close();
  await cluster.sleep(3_000);
  expect([leftAt(cluster, "eu1"), pendingAt(cluster, "eu1")]).toEqual([[], null]);
});

test("delayed records and failed conditions leave nothing, also after a move there and back", async () => {
  await using cluster = await start({ regions: { eu: 1, us: 1 }, options: hurried() });
  const node = cluster.node("eu1");
  const jobs = node.log("tenant/jobs");
  await jobs.create({ group: "eu" });
  await node.kv.put("tenant/a", secret, { idempotencyKey: "put", ttlMs: minutes(600) });
  await node.kv.insert("tenant/a", "x", { idempotencyKey: "insert" });
  await jobs.append(secret, { delayMs: minutes(600) });
  for (let at = 0; at < 5; at++) await jobs.append(secret.repeat(1_000), { idempotencyKey: `append ${at}` });
  await move(cluster);
  await run(cluster, "keys", "move", "eu", "--prefix", "tenant/");
  await cluster.sleep(2_000);
  await move(cluster);
  await cluster.sleep(30_000);
  expect([leftAt(cluster, "eu1"), pendingAt(cluster, "eu1")]).toEqual([[], null]);
});
