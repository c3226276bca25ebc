/** Rollouts and restores of a region with two shards, against real nodes on virtual time. */
import { expect, test } from "bun:test";
import type { ClusterConfig } from "../../../../edge/cluster/document/config_view.ts";
import { exhaustiveTest } from "../../../harness/exhaustive.ts";
import { until } from "../../../harness/until.ts";
import { Site } from "./site.ts";

const tenants = ["sin/t/a/", "sin/t/b/"];

test("a shard, its region and the cluster come back from scheduled backups", async () => {
  await using site = new Site();
  await site.start(
    { fra: 1, sin: 6 },
    '[regions.fra]\n[regions.sin]\nshards = "auto"\ntogether = ["sin/t/*/"]\nbalance = false',
  );
  const config = async (): Promise<ClusterConfig> => JSON.parse(await site.at("fra-1", "nodes ls --json"));
  await until("there are two shards", async () => (await config()).groups.length === 3, 60_000);
  for (const tenant of tenants) {
    await site.at("fra-1", `kv put ${tenant}k ${tenant}`);
    await site.at("fra-1", `log create ${tenant}jobs`);
    await site.at("fra-1", `log append ${tenant}jobs ${tenant}`);
  }
  await site.backedUp();
  const expectAll = async (): Promise<void> => {
    for (const [index, tenant] of tenants.entries()) {
      expect(await site.at("fra-1", `kv get ${tenant}k`)).toBe(tenant);
      expect(await site.at("fra-1", `log read ${tenant}jobs`)).toContain(tenant);
      const group = ["sin", "sin.2"][index]!;
      expect(JSON.parse(await site.at("fra-1", `log info ${tenant}jobs --json`))).toMatchObject({ group });
      expect(JSON.parse(await site.at("fra-1", `locate ${tenant} --json`)).homes).toEqual([{
        region: "sin",
        group,
      }]);
    }
  };
  await site.at("fra-1", "keys move sin.2 --prefix sin/t/b/");
  await site.at("fra-1", "kv put sin/t/a/later 1");
  await site.backedUp();

  await site.lose(...(await config()).groups.find(({ name }) => name === "sin.2")!.acceptors);
  expect(await site.refused("up")).toContain("rollout restore --region sin");
  await site.at("fra-1", "kv del sin/t/a/later");
  const plan = await site.must("restore --region sin --yes");
  expect(plan.match(/LOSE the writes to group \S+/g)).toEqual(["LOSE the writes to group sin.2"]);
  await expectAll();
  expect(await site.statusOf("fra-1", "sin/t/a/later")).toBe(404);

  await site.backedUp();
  await site.lose("sin");
  await site.must("restore --region sin --yes");
  await expectAll();

  await site.backedUp();
  await site.lose("fra", "sin");
  await site.must("restore --yes");
  await expectAll();
}, 600_000);

exhaustiveTest("both shards of a region whose nodes have started empty are restored", async () => {
  await using site = new Site();
  await site.start({ fra: 1, sin: 6 }, '[regions.fra]\n[regions.sin]\nshards = "auto"\nbalance = false');
  const config = async (): Promise<ClusterConfig> => JSON.parse(await site.at("fra-1", "nodes ls --json"));
  await until("there are two shards", async () => (await config()).groups.length === 3, 60_000);
  await site.at("fra-1", "keys move sin.2 --prefix sin/t/b/");
  for (const tenant of tenants) await site.at("fra-1", `kv put ${tenant}k ${tenant}`);
  await site.backedUp();
  await site.lose("sin");
  for (let node = 1; node <= 6; node++) site.bootEmpty(`sin-${node}`);
  await site.noticed();
  const plan = await site.must("restore --region sin --yes");
  expect(plan.match(/(?<=LOSE the writes to group )\S+/g)).toEqual(["sin", "sin.2"]);
  for (const tenant of tenants) expect(await site.at("fra-1", `kv get ${tenant}k`)).toBe(tenant);
}, 600_000);
