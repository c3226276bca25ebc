/** Backups that are taken while the balancer moves keys, and their restores into other numbers of shards. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { ClusterConfig } from "../../edge/admin/api.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { parseCluster, type RegionInput } from "../../edge/cluster/regions/input.ts";
import { nodesIn } from "../edge/cluster/regional.ts";
import { Cluster } from "../harness/cluster.ts";
import { settled } from "../harness/regional_cluster.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const folder = mkdtempSync(join(tmpdir(), "carillon-shards-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

async function start(fra: number, policy: Omit<RegionInput, "name">): Promise<Cluster> {
  const regions = [{ name: "sin" }, { name: "fra", ...policy }];
  const cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn({ sin: 1, fra }), regions })), {
    delayMs: () => 4,
  });
  await Promise.all(cluster.names.map((name) => settled(cluster, name)));
  return cluster;
}

async function must(cluster: Cluster, command: string, node = "fra-1"): Promise<string> {
  const { code, stdout, stderr } = await cluster.carillon(node, command.split(" "));
  expect(code, `${command}: ${stderr}`).toBe(0);
  return stdout + stderr;
}

const tenants = ["a", "b", "c", "d"].map((name) => `fra/t/${name}/`);
const keys = tenants.flatMap((tenant) => Array.from({ length: 100 }, (_, at) => `${tenant}${at}`)).sort();

test("backups from every moment of the balancer's move have all data, and restore into fewer or more shards", async () => {
  const files: string[] = [];
  const after = join(folder, "after");
  let duringCopy = "";
  {
    await using source = await start(6, { shards: "auto", together: ["fra/t/*/"], balance: false });
    const { kv, log } = source.at("fra-1");
    const { admin } = source.node("fra-1");
    await Promise.all(keys.map((key) => kv.put(key, key)));
    for (const tenant of tenants) {
      await log(`${tenant}jobs`).create();
      await log(`${tenant}jobs`).append(tenant);
    }
    await admin.setRegion("fra", { balance: true });
    const isMoving = ({ moves = [], logMoves = [], moveJobs = [] }: ClusterConfig): boolean =>
      moves.length + logMoves.length + moveJobs.length > 0;
    await until("the balancer moves keys", async () => isMoving(await admin.config()), 120_000);
    // A backup takes longer than a step of the move, so they overlap.
    const saving: Promise<string>[] = [];
    for (let config = await admin.config();; config = await admin.config()) {
      const file = join(folder, `at-${files.length}`);
      saving.push(must(source, `backup save ${file}`, source.names[files.length % 7]));
      files.push(file);
      if (config.moves?.some(({ state }) => state === "moving")) duringCopy = file;
      if (!isMoving(config)) break;
      await source.sleep(60);
    }
    await Promise.all(saving);
    await source.sleep(10_000);
    await must(source, `backup save ${after}`);
    expect(duringCopy).not.toBe("");
    for (const file of files) {
      const saved = JSON.parse(await must(source, `backup inspect ${file} --json`));
      saved.logs.sort((a: { name: string }, b: { name: string }) => a.name.localeCompare(b.name));
      expect(saved, file).toMatchObject({
        keys: 400,
        logs: tenants.map((tenant) => ({ name: `${tenant}jobs`, next: 1 })),
      });
    }
    expect(await must(source, "regions ls")).toMatch(
      /^fra\t6\tfra fra\.2\t[^]*^fra has 2 shards and no spare\. Balancer: /m,
    );
  }
  for (
    const [fra, file, used] of [[3, after, 1], [6, duringCopy, 0], [9, after, 2]] as const
  ) {
    // The region gets its shards from the backup.
    await using target = await start(fra, { balance: false });
    await must(target, `backup restore ${file} --layout exact`);
    const { kv, log } = target.at("fra-1");
    expect((await Array.fromAsync(kv.list())).map((entry) => entry.text())).toEqual(keys);
    const region = (await target.node("fra-1").admin.config()).regions!.find(({ name }) => name === "fra")!;
    expect([region.groups.length, region.policy]).toMatchObject([fra / 3, {
      shards: "auto",
      together: ["fra/t/*/"],
    }]);
    const shards = new Set<string>();
    for (const tenant of tenants) {
      const { group, next } = await log(`${tenant}jobs`).info();
      expect([(await target.node("fra-1").locate(tenant)).homes, next]).toEqual([
        [{ region: "fra", group }],
        1,
      ]);
      shards.add(group);
    }
    if (used > 0) expect(shards.size).toBe(used);
  }
});
