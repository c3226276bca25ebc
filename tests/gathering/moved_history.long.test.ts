/** Ranges keep their history when they move. Each node has one group, so former owners are at other nodes. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { Kv, ScanOptions } from "../../services/api.ts";
import { Prng } from "../sim/prng.ts";
import { Cluster, type ClusterOptions } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { settled } from "../harness/regional_cluster.ts";
import { testSeed } from "../harness/seed.ts";
import { until } from "../harness/until.ts";
import { state } from "../services/revert/kit.ts";

/** Groups a and b are in one region, and c is in `third`. */
async function started(third = "fra", options: ClusterOptions = {}): Promise<Cluster> {
  const names = ["a", "b", "c"];
  const cluster = await Cluster.start(
    withMeta(parseTopology({
      nodes: names.map((name) => ({ name, region: name === "c" ? third : "fra" })),
      groups: names.map((name) => ({
        name,
        acceptors: [name],
        learners: [name],
        keys: name === "a" ? [{}] : [],
      })),
    })),
    options,
  );
  await Promise.all(names.map((name) => settled(cluster, name)));
  return cluster;
}

async function move(cluster: Cluster, group: string, from: string, to: string): Promise<void> {
  const { admin } = cluster.node("a");
  await admin.moveKeys(group, { from, to });
  await until("the keys have moved", async () => (await admin.config()).pending.length === 0);
}

async function listed(kv: Kv, options: ScanOptions): Promise<string[]> {
  return await Array.fromAsync(kv.list(options), (entry) => `${entry.key}=${entry.text()}`);
}

test("scans, counts, range checks and reverts trace former owners, over several moves and back", async () => {
  await using cluster = await started();
  const prng = new Prng(testSeed);
  const { kv } = cluster.node("c");
  const keys = [..."12345"].flatMap((tenant) => [..."xyz"].map((name) => `t/${tenant}/${name}`));
  const model = new Map<string, string>();
  const moments: { at: string; entries: string[] }[] = [];
  const moves = [["b", 2, 4], ["c", 3, 4], ["a", 2, 3], ["b", 5, 6], ["b", 2, 3], ["a", 3, 4], [
    "c",
    2,
    3,
  ]] as const;
  for (const [round, next] of [...moves, null].entries()) {
    const txn = cluster.node("b").txn().put("first", "");
    for (const key of prng.sample(keys, 7)) {
      if (prng.chance(0.3)) txn.delete(key), model.delete(key);
      else txn.put(key, `${round}`), model.set(key, `${round}`);
    }
    const entries = keys.filter((key) => model.has(key)).map((key) => `${key}=${model.get(key)}`);
    moments.push({ at: (await txn.commit()).position, entries });
    if (next !== null) await move(cluster, next[0], `t/${next[1]}/`, `t/${next[2]}/`);
  }
  for (const { at, entries: all } of moments) {
    for (const prefix of ["t/", "t/2/", "t/3/"]) {
      const entries = all.filter((entry) => entry.startsWith(prefix));
      expect(await listed(kv, { prefix, at, limit: 2 })).toEqual(entries);
      expect(await listed(kv, { prefix, at, limit: 5, reverse: true })).toEqual(entries.toReversed());
      expect((await kv.count({ prefix, at })).count).toBe(entries.length);
    }
  }
  for (const { at, entries } of [moments[3]!, moments[0]!]) {
    await kv.revert({ prefix: "t/" }, at);
    expect(await listed(kv, { prefix: "t/" })).toEqual(entries);
  }
});

test("a range check passes across a move, unless a former owner has changed the range", async () => {
  await using cluster = await started();
  const node = cluster.node("c");
  const { position } = await node.txn().put("t/1/x", "").put("t/2/x", "").put("t/2/y", "").commit();
  await node.kv.delete("t/2/y");
  await move(cluster, "b", "t/", "u");
  const passes = async (prefix: string) => (await node.txn().checkRange({ prefix }, position).commit()).ok;
  expect([await passes("t/1/"), await passes("t/2/")]).toEqual([true, false]);
});

test("a revert across a move keeps the renewed TTL, and refuses a time before the first write", async () => {
  await using cluster = await started();
  const { kv } = cluster.node("c");
  const empty = (await kv.delete("t/x")).position;
  const { version } = await kv.put("t/x", "good", { ttlMs: 60_000 }) as { version: string };
  const { expiresAtMs } = await kv.renew("t/x", version, 600_000) as { expiresAtMs: number };
  await kv.put("t/x", "bad");
  await move(cluster, "b", "t/", "u");
  expect(await failure(kv.revert({ prefix: "t/" }, empty))).toMatchObject({ code: "compacted" });
  expect(await kv.revert({ prefix: "t/" }, version)).toMatchObject({ restored: 1 });
  const entry = (await kv.get("t/x"))!;
  expect([entry.text(), Math.abs(entry.expiresAtMs! - expiresAtMs) < 1_000]).toEqual(["good", true]);
});

test("the target needs no history from before the arrival", async () => {
  await using cluster = await started("fra", { serviceLimits: { historyBytes: 64 << 10 } });
  const { kv } = cluster.node("b");
  await move(cluster, "b", "busy", "busz");
  const { version: at } = await kv.put("t/x", "1") as { version: string };
  await kv.put("t/x", "2");
  for (let count = 0; count < 30; count++) await kv.put("busy", "x".repeat(8 << 10));
  await move(cluster, "b", "t/", "u");
  expect(await failure(kv.get("busy", { at }))).toMatchObject({ code: "compacted" });
  expect(await listed(kv, { prefix: "t/", at })).toEqual(["t/x=1"]);
});

test("only the tenant that has left the region loses its history, and the error says why", async () => {
  await using cluster = await started("sin", {
    durability: "sync",
    options: () => ({ checkpoints: { eraseAfterMs: 3_000 } }),
  });
  const node = cluster.node("b");
  const { kv } = node;
  const write = async (value: string): Promise<string> =>
    (await [..."123"].reduce((txn, name) => txn.put(`t/${name}/`, value), node.txn()).commit()).position;
  const at = await write("old");
  await write("new");
  await move(cluster, "c", "t/2/", "t/3/");
  await move(cluster, "b", "t/3/", "t/4/");
  await cluster.sleep(10_000);
  for (const prefix of ["t/2/", "t/"]) {
    for (
      const read of [
        () => kv.scan({ prefix, at }),
        () => kv.count({ prefix, at }),
        () => kv.revert({ prefix }, at),
      ]
    ) {
      expect(await failure(read())).toMatchObject({
        code: "compacted",
        message: expect.stringContaining("erased after a move"),
      });
    }
  }
  for (const prefix of ["t/1/", "t/3/"]) await kv.revert({ prefix }, at);
  expect(await state(kv, "t/")).toEqual({ "t/1/": "old", "t/2/": "new", "t/3/": "old" });
});
