/** Whole nodes create, empty and remove shards while a client writes. */
import { expect, test } from "bun:test";
import type { ClusterConfig } from "../../../edge/cluster/document/config_view.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster, type RegionInput } from "../../../edge/cluster/regions/input.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "./regional.ts";

function start(nodes: number, policy: Partial<RegionInput>): Promise<Cluster> {
  const regions = [{ name: "fra", balance: false, ...policy }];
  return Cluster.start(withMeta(parseCluster({ nodes: nodesIn({ fra: nodes }), regions })), {
    simulation: { stepMs: 5 },
  });
}

async function reaches(
  cluster: Cluster,
  shards: number,
  isDone = (config: ClusterConfig) => config.pending.length === 0,
) {
  let config: ClusterConfig;
  return await until(
    () => `${shards} shards: ${JSON.stringify([config.regions, config.pending])}`,
    async () => {
      config = await cluster.node("fra-1").admin.config();
      return config.groups.length === shards && isDone(config) && config;
    },
    90_000,
  );
}

/** Puts a key and a log into each further shard. */
async function fill(cluster: Cluster, shards: number): Promise<void> {
  const node = cluster.node("fra-1");
  for (let shard = 2; shard <= shards; shard++) {
    await node.kv.put(`t${shard}/key`, "first");
    await node.log(`t${shard}/log`).create();
    await node.log(`t${shard}/log`).append("first");
    await node.admin.moveKeys(`fra.${shard}`, { prefix: `t${shard}/` });
  }
  await reaches(cluster, shards);
}

test("a file with shards takes effect without a command, and lowering them loses no write", async () => {
  await using cluster = await start(6, { shards: "auto" });
  const { groups } = await reaches(cluster, 2);
  expect(groups.map(({ learners }) => learners.join(" "))).toEqual([
    "fra-1 fra-2 fra-3",
    "fra-4 fra-5 fra-6",
  ]);
  const { kv, admin } = cluster.node("fra-1");
  await kv.put("t2/old", "before the move");
  const old = (await kv.get("t2/old"))!;
  await kv.put("t2/old", "replaced");
  await fill(cluster, 2);
  expect((await kv.get("t2/old", { at: old.version }))?.text()).toBe("before the move");
  await kv.put("t2/key", "in the shard");
  const inShard = (await kv.get("t2/key"))!;
  await kv.put("t2/key", "replaced");

  await admin.setRegion("fra", { shards: 1 });
  let writes = 0;
  while ((await admin.config()).groups.length > 1) {
    await kv.put(`t2/new/${writes}`, "x");
    await cluster.node("fra-5").log("t2/log").append(`${writes++}`);
    await cluster.sleep(100);
  }
  expect((await reaches(cluster, 1)).regions![0]!.spareNodes).toEqual(["fra-4", "fra-5", "fra-6"]);
  expect(await kv.count({ prefix: "t2/new/" })).toMatchObject({ count: writes });
  expect(await cluster.node("fra-5").log("t2/log").info()).toMatchObject({ group: "fra", next: writes + 1 });
  // The versions that only the shard had are gone with it, and no other is served in their place.
  await expect(kv.get("t2/key", { at: inShard.version })).rejects.toMatchObject({ code: "compacted" });

  await admin.setRegion("fra", { shards: "auto" });
  expect((await reaches(cluster, 2)).groups[1]).toMatchObject({ name: "fra.2", id: 3 });
});

test("nine nodes become three by removals alone, though two of them are dead", async () => {
  await using cluster = await start(9, { shards: "auto", replaceAfter: "5s", balance: true });
  await reaches(cluster, 3);
  await fill(cluster, 3);
  const { kv, admin } = cluster.node("fra-1");
  cluster.kill("fra-6", "fra-9");
  // The third shard is removed although fra-6 cannot acknowledge that.
  await admin.removeNode("fra-9");
  await reaches(cluster, 2, () => true);
  for (const name of ["fra-6", "fra-2", "fra-5", "fra-3", "fra-8"]) {
    await admin.removeNode(name);
    await until(
      `${name} has left`,
      async () => (await admin.config()).nodes.every((node) => node.name !== name),
    );
  }
  const { groups } = await reaches(cluster, 1);
  expect(groups[0]!.acceptors.toSorted()).toEqual(["fra-1", "fra-4", "fra-7"]);
  for (const shard of [2, 3]) {
    expect((await kv.get(`t${shard}/key`))?.text()).toBe("first");
    expect(await cluster.node("fra-7").log(`t${shard}/log`).info()).toMatchObject({ group: "fra", next: 1 });
  }
});

test("every field can be set and unset over HTTP", async () => {
  await using cluster = await start(3, { balance: true });
  await until("the upgrade is known", () => cluster.at("fra-1").commandLevel() >= 4);
  const { admin } = await cluster.client("fra-1");
  const set = async (update: object) => (await admin.setRegion("fra", update)).regions![0]!.policy;
  const plain = await set({});
  expect(await set({ shards: 2, together: ["12", "t/*/"], replaceAfter: "1h", balance: false }))
    .toEqual({ ...plain!, shards: 2, together: ["12", "t/*/"], replaceAfterMs: 3_600_000, balance: false });
  expect(await set({ shards: "auto", spares: 2, together: ["12"], replaceAfter: "never" }))
    .toEqual({
      ...plain!,
      shards: "auto",
      spares: 2,
      together: ["12"],
      replaceAfterMs: "never",
      balance: false,
    });
  expect(await set({ spares: 0 })).not.toHaveProperty("spares");
  expect(await set({ shards: "off", together: [], replaceAfter: "default", balance: true })).toEqual(plain);
  const response = await fetch(`${cluster.url("fra-1")}/v1/regions/fra?shards=0`, { method: "PUT" });
  expect([response.status, await response.text()]).toEqual([
    400,
    expect.stringContaining("a whole number from 1 to 256"),
  ]);
});

test("a further shard is recovered from one survivor, or given up", async () => {
  await using cluster = await start(9, { shards: 3, replaceAfter: "never" });
  await reaches(cluster, 3);
  await fill(cluster, 3);
  const recover = async (lost: string[], shards: number, ...flags: string[]) => {
    cluster.kill(...lost);
    await cluster.sleep(3_000);
    const { code, stderr } = await cluster.carillon("fra-1", ["recover", "--lose", lost.join(), ...flags]);
    expect(code, stderr).toBe(0);
    return await reaches(cluster, shards);
  };
  const { kv } = cluster.node("fra-1");
  const { groups } = await recover(["fra-7", "fra-8", "fra-9"], 3, "--give-up", "fra.3");
  expect(groups[2]).toMatchObject({ name: "fra.3", id: 4, keys: [{ from: "t3/", to: "t30" }] });
  expect([await kv.get("t3/key"), (await kv.put("t3/key", "again")).ok]).toEqual([null, true]);

  await cluster.node("fra-1").admin.finishRestore();
  await cluster.node("fra-1").admin.setRegion("fra", { shards: 2 });
  await reaches(cluster, 2);
  expect((await recover(["fra-5", "fra-6"], 2)).regions![0]!.survives).toMatchObject({ nodes: 1 });
  expect([(await kv.get("t2/key"))?.text(), (await kv.get("t3/key"))?.text()]).toEqual(["first", "again"]);
});

test("the shards of a region that survives its loss vote in the same regions", async () => {
  const regions = [{ name: "fra", shards: "auto", survive: "region" } as const];
  const topology = withMeta(parseCluster({ nodes: nodesIn({ fra: 6, iad: 2, sin: 1, syd: 1 }), regions }));
  await using cluster = await Cluster.start(topology, { simulation: { stepMs: 5 } });
  const [fra] = (await reaches(cluster, 2)).regions!;
  expect([fra!.survives, fra!.storedIn.length]).toEqual([{ nodes: 2, region: true }, 3]);
});
