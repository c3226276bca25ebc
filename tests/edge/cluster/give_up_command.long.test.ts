/** An operator gives up a region with the commands that the program prints. */
import { expect, test } from "bun:test";
import { readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import { carillon, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";
import { again } from "../storage/checkpoints/kit.ts";

const regions = ["fra", "iad", "sin"];

function printed(text: string): string {
  return /^ {2}carillon (.*)$/m.exec(text)![1]!;
}

test("a region is given up, and only its data is restored from a backup", async () => {
  const groups = regions.map((name) => `[regions.${name}]`);
  await using cluster = await RealCluster.start({ regions, groups });
  const [fra, iad, sin] = cluster.nodes as [RealNode, RealNode, RealNode];
  await using client = await open(iad.url);
  for (const name of ["fra/gone", "sin/saved"]) {
    await again(() => client.kv.put(name, "old"));
    await again(() => client.log(name).create());
    await client.log(name).append("old");
  }
  const file = join(cluster.directory, "backup.carillon");
  await succeed(fra, `backup save ${file}`);
  await client.kv.delete("fra/gone");
  await client.log("fra/gone").delete();
  await sin.kill();

  await until(
    "the region is missed",
    async () => (await client.admin.recoveryStatus()).silent.includes("n3"),
  );
  const plan = await carillon(iad, "recover");
  expect([plan.code, plan.stderr]).toEqual([
    4,
    expect.stringContaining('all keys from "sin/" before "sin0"'),
  ]);
  await expect(client.admin.finishRecovery(["n3"])).rejects.toThrow(
    "carillon recover --lose n3 --give-up sin",
  );
  const done = await carillon(iad, printed(plan.stderr));
  expect(done).toMatchObject({ code: 0, stderr: expect.stringContaining("Group sin continues empty on n2") });
  expect([(await client.kv.scan()).entries, await client.logs()]).toEqual([[], []]);
  await put(fra, "sin/new", "new");

  const restore = printed(done.stderr).replace("backup.carillon", file);
  expect((await carillon(fra, restore.replace(" --existing keep", ""))).stderr).toContain(
    "--group sin --existing keep",
  );
  expect(done.stderr).toContain("Add nodes to region sin first, or add --layout keep");
  await succeed(fra, `${restore} --layout keep`);
  expect((await client.kv.scan()).entries.map(({ key }) => key)).toEqual(["sin/new", "sin/saved"]);
  expect(await client.logs()).toMatchObject([{ name: "sin/saved", group: "sin", next: 1 }]);
  expect((await client.admin.audit()).records).toContainEqual(
    expect.objectContaining({ action: "finishRecovery", target: "n3", details: "giveUp=sin" }),
  );

  sin.start();
  expect(await sin.exited()).toBe(8);
}, 180_000);

test("a give-up that waits for the node of another lost region names the command for that one", async () => {
  const five = [...regions, "syd", "gru"];
  const groups = five.map((name) => `[regions.${name}]`);
  await using cluster = await RealCluster.start({ nodes: 5, regions: five, groups });
  const fra = cluster.nodes[0]!;
  await using client = await open(fra.url);
  for (const name of five) await again(() => client.kv.put(`${name}/key`, "old"));
  for (const node of cluster.nodes.slice(3)) {
    await node.kill();
    for (const file of await readdir(node.directory)) {
      if (file !== "node.key") await rm(join(node.directory, file), { recursive: true });
    }
    node.start();
  }
  await until(
    "both losses are reported",
    async () => (await client.admin.recoveryStatus()).emptied?.groups.length === 2,
  );

  const first = await carillon(fra, "recover --lose n4 --give-up syd");
  expect(first.stderr).toContain("group gru is lost too");
  await succeed(fra, /carillon (recover --lose n5 --give-up gru.*)/.exec(first.stderr)![1]!);
  expect((await client.kv.scan()).entries.map(({ key }) => key)).toEqual(["fra/key", "iad/key", "sin/key"]);
}, 180_000);
