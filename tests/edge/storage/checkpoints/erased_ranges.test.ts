/** What an erasure removes and what it leaves, after moves and purges. */
import { expect, spyOn, test } from "bun:test";
import type { Cluster } from "../../../harness/cluster.ts";
import { Changes } from "../../../../services/machines/kv/changes.ts";
import { opClear, opHandOver } from "../../../../services/machines/kv/moves.ts";
import { exhaustiveTest } from "../../../harness/exhaustive.ts";
import { failure } from "../../../harness/failure.ts";
import { reaching } from "../../../harness/marks.ts";
import { type RegionalOptions, startRegional } from "../../../harness/regional_cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { stallMovesAt } from "../../../harness/stalled_moves.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

onVirtualTime();

const secret = "ERASE-ME";
const limitMs = 30_000;

/** The group `eu2` lies in the region eu, and has no keys. Only eu1 has replicas of it and of `eu`. */
function start(regions: Record<string, number>, options: RegionalOptions = {}): Promise<Cluster> {
  return startRegional({
    regions,
    durability: "async",
    segmentBytes: 64 << 10,
    serviceLimits: { dataFileBytes: 2_000 },
    options: hurried(),
    groups: ([eu, ...others]) => {
      const own = { ...eu!, learners: ["eu1"] };
      return [own, ...others, { ...own, name: "eu2", acceptors: ["eu1"], keys: [] }];
    },
    ...options,
  });
}

/** Returns a position at which `other/a` was "old", and `tenant/a` had the secret. */
async function fill(cluster: Cluster): Promise<string> {
  const { kv } = cluster.node("eu1");
  await kv.put("other/a", "old");
  await kv.put("tenant/gone", secret);
  await kv.put("tenant/a", secret);
  const { version } = (await kv.get("tenant/a"))!;
  for (let at = 0; at < 5; at++) await kv.put("other/a", "new".repeat(300));
  await kv.put("tenant/a", secret);
  await kv.delete("tenant/gone");
  await kv.put("tenant/a", "current");
  return version;
}

async function erasedAt(cluster: Cluster, ...nodes: string[]): Promise<void> {
  const left = () => [
    ...kindsWith(cluster, secret, ...nodes),
    ...nodes.flatMap((name) => pendingAt(cluster, name) ?? []),
  ];
  for (let ms = 0; ms < limitMs && left().length > 0; ms += 1_000) await cluster.sleep(1_000);
  expect(left()).toEqual([]);
}

async function reportsAt(cluster: Cluster, name: string): Promise<number> {
  return (await cluster.node(name).admin.events()).events.filter(({ kind }) => kind === "erased").length;
}

slow.test("leaving a region erases at every former owner, and nobody else's history", async () => {
  await using cluster = await start({ eu: 2, us: 1 });
  const at = await fill(cluster);
  await cluster.node("eu1").place("tenant/", "eu2");
  await cluster.node("eu1").place("nobody/", "us");
  await cluster.sleep(8_000);
  expect([pendingAt(cluster, "eu1"), await reportsAt(cluster, "eu1")]).toEqual([null, 0]);
  expect((await cluster.node("eu1").kv.get("tenant/a", { at }))?.text()).toBe(secret);
  expect(kindsWith(cluster, secret, "eu2")).toEqual(["journal"]);

  // The group eu has no part in the next move, and its checkpoint has passed the first.
  await cluster.node("eu1").components.checkpoints.makeAll();
  await cluster.restart(["eu1"]);
  await cluster.ready();
  await cluster.node("eu1").place("tenant/", "us");
  await erasedAt(cluster, "eu1", "eu2");

  await cluster.restart(["eu1"]);
  await cluster.ready();
  const { kv } = cluster.node("eu1");
  expect((await failure(kv.get("tenant/a", { at }))).code).toBe("compacted");
  expect((await kv.revert({ prefix: "other/" }, at)).restored).toBe(1);
  expect([(await kv.get("other/a"))?.text(), (await kv.get("tenant/a"))?.text()]).toEqual(["old", "current"]);
});

slow.test("a purge refuses readers immediately, and erases at former owners, whatever `store.history` says", async () => {
  await using cluster = await start({ eu: 1, us: 1 }, { options: hurried({ store: { history: "1h" } }) });
  const at = await fill(cluster);
  await cluster.node("eu1").place("tenant/", "eu2");
  const { kv, admin } = await cluster.client("us1");
  const watch = cluster.node("eu1").kv.watch({ prefix: "tenant/" })[Symbol.asyncIterator]();
  while ((await watch.next()).value.kind !== "caught-up");

  const { position, groups } = await kv.purge({ prefix: "tenant/" });
  expect(groups).toEqual(["eu", "eu2"]);
  const refused = await Promise.all([
    kv.get("tenant/a", { at }),
    kv.scan({ prefix: "tenant/", at }),
    kv.revert({ prefix: "tenant/" }, at),
    kv.watch({ prefix: "tenant/" }, { after: at })[Symbol.asyncIterator]().next(),
  ].map(async (call) => (await failure(call)).code));
  expect(refused).toEqual(Array(4).fill("compacted"));
  expect((await kv.get("tenant/a", { at: position }))?.text()).toBe("current");
  expect((await kv.get("other/a", { at }))?.text()).toBe("old");
  await kv.put("tenant/b", "later");
  let change = await watch.next();
  while (change.value.kind === "caught-up") change = await watch.next();
  expect(change.value.entry.key).toBe("tenant/b");
  await watch.return!();
  expect((await admin.audit()).records[0])
    .toMatchObject({
      action: "purge",
      details: "start=tenant/ end=tenant0",
      outcome: "applied",
    });
  await erasedAt(cluster, "eu1");
  expect(await reportsAt(cluster, "eu1")).toBe(1);
});

for (const [side, stalled] of [["target", opHandOver], ["source", opClear]] as const) {
  slow.test(`a purge erases the outdated copy at the ${side} of a move that outlasts its erasure`, async () => {
    await using cluster = await start({ eu: 1 });
    const { kv, admin } = cluster.node("eu1");
    await kv.put("tenant/a", secret);
    // These fill the data file, and keep it from being compacted for its waste.
    for (const key of ["b", "c", "d"]) await kv.put(`tenant/${key}`, "live".repeat(200));
    await kv.put("tenant/gone", "NEVER-COPIED");
    await kv.delete("tenant/gone");
    using stall = stallMovesAt(stalled);
    await admin.moveKeys("eu2", { prefix: "tenant/" });
    await stall.reached();
    await kv.put("tenant/a", "current");
    await kv.purge({ prefix: "tenant/" });
    await cluster.sleep(15_000);
    expect(kindsWith(cluster, "NEVER-COPIED", "eu1")).toEqual([]);
    const meanwhile = [pendingAt(cluster, "eu1")?.waitsFor, await reportsAt(cluster, "eu1")];
    stall.end();
    await erasedAt(cluster, "eu1");
    expect(meanwhile).toEqual(["moves", 0]);
    expect([await reportsAt(cluster, "eu1"), (await kv.get("tenant/a"))?.text()]).toEqual([1, "current"]);
  });
}

test("a purge waits for a replica that is slightly behind", async () => {
  await using cluster = await start({ eu: 3 }, { groups: (groups) => groups });
  const at = await fill(cluster);
  const resume = cluster.pause("eu3");
  let isPurged = false;
  const purging = cluster.node("eu1").kv.purge({ prefix: "tenant/" }).then(() => isPurged = true);
  await cluster.sleep(100);
  expect(isPurged).toBe(false);
  resume();
  await purging;
  expect((await failure(cluster.node("eu3").kv.get("tenant/a", { at }))).code).toBe("compacted");
});

exhaustiveTest("a replica that has missed a purge erases after it has installed a checkpoint", async () => {
  await using cluster = await start({ eu: 3 }, { groups: (groups) => groups });
  const at = await fill(cluster);
  await cluster.node("eu3").components.checkpoints.makeAll();
  await cluster.kill("eu3");
  const { code, stderr } = await cluster.carillon("eu1", ["kv", "purge", "--prefix", "tenant/"]);
  expect([code, stderr]).toEqual([0, expect.stringContaining("Backups still have them")]);
  await erasedAt(cluster, "eu1", "eu2");
  expect(kindsWith(cluster, secret, "eu3")).toContain("data");
  await cluster.restart(["eu3"]);
  await cluster.ready();
  const { kv, components } = cluster.node("eu3");
  expect((await kv.get("other/a", { at }))?.text()).toBe("old");
  expect(components.checkpoints.stats().installed).toBeGreaterThan(0);
  expect((await failure(kv.get("tenant/a", { at }))).code).toBe("compacted");
  await erasedAt(cluster, "eu3");
});

exhaustiveTest("a former acceptor without a replica erases its journal", async () => {
  await using cluster = await start({ eu: 2 });
  await fill(cluster);
  expect(kindsWith(cluster, secret, "eu2")).toEqual(["journal"]);
  await cluster.node("eu1").admin.setGroup("eu", { acceptors: ["eu1"] });
  await erasedAt(cluster, "eu2");
});

test(
  "an erasure that finds values in its check begins again, and reports only then",
  reaching(["erasure: its check finds values"], async () => {
    await using cluster = await start({ eu: 1 });
    await fill(cluster);
    using strip = spyOn(Changes.prototype, "strip").mockImplementation(() => {});
    await cluster.node("eu1").kv.purge({ prefix: "tenant/" });
    await cluster.sleep(15_000);
    expect([pendingAt(cluster, "eu1") === null, await reportsAt(cluster, "eu1")]).toEqual([false, 0]);
    strip.mockRestore();
    await erasedAt(cluster, "eu1");
  }),
);
