/** A revert reads history that has been through checkpoints, restarts, lost disks and moves. */
import { expect, test } from "bun:test";
import { wipe } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { fill, now, started, state } from "./kit.ts";

onVirtualTime();

test("a mistaken deletion of 9 000 keys is reverted after a crash of all nodes, at one that has lost its disk", async () => {
  await using cluster = await started(3, {
    durability: "sync",
    limits: { retainBytes: 10_000, suffixBytes: 10_000 },
    options: () => ({ checkpoints: { restMs: 0, everyBytes: 1 << 20 } }),
  });
  const first = cluster.node("n1");
  await fill(first, "tenant/42/", 9_000, (index) => `${index} `.repeat(200));
  await first.kv.put("tenant/43/plan", "pro");
  const before = await state(first.kv);
  await cluster.sleep(1_000);
  const to = new Date(Date.now()).toISOString();
  await cluster.sleep(1_000);
  await first.kv.deleteRange({ prefix: "tenant/42/" });
  for (const plan of ["trial", "free"]) {
    await first.kv.put("tenant/43/plan", plan);
    await Promise.all(cluster.ids.map((node) => cluster.node(node).components.checkpoints.makeAll()));
  }
  await cluster.sleep(2_000);
  await cluster.restart(["n1", "n2", "n3"]);
  await cluster.ready();
  await cluster.restart(["n3"], wipe);
  await cluster.ready();
  expect(cluster.node("n3").components.checkpoints.stats().installed).toBeGreaterThan(0);
  cluster.kill("n1");

  const { code, stderr } = await cluster.carillon("n3", [
    "kv",
    "revert",
    "--prefix",
    "tenant/42/",
    "--to",
    to,
  ]);
  expect([code, stderr]).toEqual([0, expect.stringContaining("recreated 9000 keys")]);
  expect(await state(cluster.node("n2").kv)).toEqual({ ...before, "tenant/43/plan": "free" });
});

test("it reaches back across a move of its keys, until their history is erased", async () => {
  await using cluster = await started(1, {}, { groups: [{ name: "eu", keys: [{}] }, { name: "us" }] });
  const { kv, admin } = await cluster.client("n1");
  await kv.put("t/a", "first");
  const early = await now(kv);
  await kv.put("t/a", "second");
  await admin.moveKeys("us", { prefix: "t/" });
  await until("the move is complete", async () => (await admin.config()).moves!.length === 0);
  await kv.deleteRange({ prefix: "t/" });
  await kv.revert({ prefix: "t/" }, early);
  expect(await state(kv)).toEqual({ "t/a": "first" });
  await kv.put("t/a", "second");
  await kv.purge({ prefix: "t/" });
  await kv.deleteRange({ prefix: "t/" });
  const { code, facts } = await failure(kv.revert({ prefix: "t/" }, early));
  expect([code, await state(kv)]).toEqual(["compacted", {}]);
  await kv.revert({ prefix: "t/" }, facts!["oldest"] as string);
  expect(await state(kv)).toEqual({ "t/a": "second" });
});
