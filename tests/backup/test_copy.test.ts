/** A restore into a test cluster is not taken for one after a loss. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { dataGrants } from "../../edge/security/credentials/record.ts";
import { root } from "../edge/security/credentials/callers.ts";
import { Cluster } from "../harness/cluster.ts";
import type { Ended } from "../harness/program.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

async function start(name: string, node: string): Promise<Cluster> {
  const topology = withMeta(parseTopology({ cluster: name, nodes: [{ name: node }] }));
  const cluster = await Cluster.start(topology, { options: () => ({ token: root }) });
  await cluster.settled();
  return cluster;
}

async function backupOf(name: string, keys: readonly string[]): Promise<Uint8Array> {
  await using cluster = await start(name, "n1");
  const { kv, admin } = cluster.node(1);
  for (const key of keys) await kv.put(key, "saved");
  await admin.createToken("shop", { grants: dataGrants });
  return Buffer.concat(await Array.fromAsync(admin.backup()));
}

function restore(cluster: Cluster, input: Uint8Array, ...flags: string[]): Promise<Ended> {
  return cluster.carillon(1, ["backup", "restore", "-", ...flags], { env: { CARILLON_TOKEN: root }, input });
}

test.each([
  ["production", "test", "n1", false],
  ["carillon", "carillon", "n1", false],
  ["production", "production", "laptop", false],
  ["production", "production", "n1", true],
])("a backup of %s, in cluster %s of node %s with newer data", async (source, name, node, isLost) => {
  const backup = await backupOf(source, ["a"]);
  await using target = await start(name, node);
  const { kv, admin } = target.node(1);
  await target.sleep(2_000);
  await kv.put("own", "1");
  expect(/try: .*--credentials add/.test((await restore(target, backup)).stderr)).toBe(isLost);
  if (source !== name) {
    for (const flags of [["replace"], ["keep", "--dry-run"]]) {
      expect(await restore(target, backup, "--existing", ...flags))
        .toMatchObject({ code: 4, stderr: expect.stringContaining("add --insist") });
    }
    expect(await kv.get("a")).toBeNull();
  }
  expect(await restore(target, backup, "--existing", "replace", ...source === name ? [] : ["--insist"]))
    .toMatchObject({ code: isLost ? 4 : 0, stderr: expect.stringContaining("shop") });
  expect([await kv.get("a") === null, (await admin.credentials()).credentials]).toEqual([isLost, []]);
});

test("a dry run fails as the restore does, for a log with other records or a damaged pipe", async () => {
  await using cluster = await start("test", "n1");
  const { log, admin } = cluster.node(1);
  const fill = async (text: string): Promise<void> => {
    await log("a").create();
    await log("a").append(text);
  };
  await fill("saved");
  const backup = Buffer.concat(await Array.fromAsync(admin.backup()));
  const codes = async (input: Uint8Array): Promise<unknown[]> => [
    (await restore(cluster, input, "--existing", "keep", "--dry-run")).code,
    (await restore(cluster, input, "--existing", "keep")).code,
  ];
  expect(await codes(backup)).toEqual([0, 0]);
  const [dry, real] = await codes(backup.subarray(0, -3));
  expect([dry, real === 0]).toEqual([real, false]);
  await log("a").delete();
  await fill("other");
  expect(await codes(backup)).toEqual([4, 4]);
});

test("an empty backup of another cluster gives a warning", async () => {
  const backup = await backupOf("production", []);
  await using target = await start("test", "n1");
  expect(await restore(target, backup)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("no key or log"),
  });
});
