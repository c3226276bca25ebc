/** A node that leaves a group after an erasure has nothing left of its values. */
import { expect } from "bun:test";
import type { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { hurried, kindsWith, pendingAt } from "../../storage/checkpoints/erasure_kit.ts";
import { fill, start } from "./kit.ts";

onVirtualTime();

const prefix = "fra/tenant/4/";
const secret = "ERASE-ME";

async function replicatedEverywhere(): Promise<Cluster> {
  const cluster = await start({ fra: 1, sin: 2 }, { durability: "sync", options: hurried() });
  await cluster.node("fra-1").admin.setRegion("fra", { replicas: "all" });
  await cluster.settled();
  await fill(cluster.node("fra-1"), prefix, 3, secret);
  return cluster;
}

async function erased(cluster: Cluster): Promise<string> {
  const db = cluster.node("fra-1");
  const id = (await db.erase(prefix, { severalTenants: true })).erasure!;
  expect((await db.erasure(id, { waitMs: 120_000 })).complete).toBe(true);
  return id;
}

slow.test("an erasure stays complete if a node restarts after it has left the group", async () => {
  await using cluster = await replicatedEverywhere();
  const db = cluster.node("fra-1");
  const id = await erased(cluster);
  // Without a coordinator, a former replica keeps the entries of its log.
  await db.kv.put("fra/other", "value");
  await db.admin.setRegion("fra", { replicas: "home" });
  await cluster.sleep(1_000);
  cluster.kill("fra-1");
  await until("sin-1 erases what it had of the group", () => pendingAt(cluster, "sin-1") !== null);
  for (let restarts = 0; restarts < 2; restarts++) {
    await cluster.sleep(2_000);
    expect((await cluster.node("sin-2").erasure(id)).complete).toBe(true);
    await cluster.restart(["sin-1"]);
    expect(kindsWith(cluster, secret, "sin-1")).toEqual([]);
    expect((await cluster.node("sin-2").erasure(id)).remaining).toEqual([]);
  }
});

slow.test("a node that had a group at its start, and has left it, does not count for its later purges", async () => {
  await using cluster = await replicatedEverywhere();
  const db = cluster.node("fra-1");
  await cluster.restart(["sin-1"]);
  await db.admin.setRegion("fra", { replicas: "home" });
  await until("sin-1 erases what it had of the group", () => pendingAt(cluster, "sin-1") !== null);
  const id = await erased(cluster);
  await cluster.sleep(30_000);
  expect(pendingAt(cluster, "sin-1")).toBeNull();
  await db.admin.setRegion("fra", { replicas: "all" });
  await until("sin-1 erases the range as a precaution", () => pendingAt(cluster, "sin-1") !== null);
  expect((await db.erasure(id)).remaining).toEqual([]);
});
