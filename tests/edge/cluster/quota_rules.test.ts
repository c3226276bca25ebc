/** Storing, auditing and restoring quota rules, and the limit on placed ranges. */
import { expect, test } from "bun:test";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "./regional.ts";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseTopology } from "../../../core/topology.ts";
import { quotaRulesMax } from "../../../edge/security/quota_store.ts";
import { SavedQuotas } from "../../../edge/security/saved_quotas.ts";
import { fake } from "../../harness/fakes.ts";
import { runtime } from "#runtime";

const regions = [{ name: "fra" }, { name: "iad" }, { name: "sin" }];

async function start(options?: ClusterOptions): Promise<Cluster> {
  const cluster = await Cluster.start(
    withMeta(parseCluster({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }), regions })),
    options,
  );
  await cluster.settled();
  return cluster;
}

async function standalone(): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  return cluster;
}

slow.test("rules reach every node, and one that restarts alone still has them", async () => {
  await using cluster = await start({ durability: "sync" });
  const { admin } = await cluster.client(2);
  const quotas = [{ pattern: "t/*/", keys: 0, localLogs: true }, {
    pattern: "t/é/",
    bytes: 2 ** 40,
    localLogs: false,
  }];
  await Promise.all([
    cluster.node(1).admin.setQuota("gone/", { logs: 1 }),
    ...quotas.map(({ pattern, ...quota }) => admin.setQuota(pattern, quota)),
    admin.setQuota("dry/", { keys: 1 }, { dryRun: true }),
  ]);
  expect([await admin.deleteQuota("gone/"), await admin.deleteQuota("gone/")]).toEqual([{ existed: true }, {
    existed: false,
  }]);
  expect(await admin.quotas()).toEqual({ quotas });
  expect((await admin.audit()).records).toContainEqual(
    expect.objectContaining({ action: "setQuota", target: "t/*/", details: "keys=0 localLogs=true" }),
  );
  expect((await admin.config()).version).toBe(1);
  await cluster.sleep(1_000);
  for (const id of cluster.ids) expect(cluster.at(id).quotas.rules.all).toEqual(quotas);

  cluster.kill(1, 2, 3);
  await cluster.open(3);
  await until("it accepts writes", () => cluster.node(3).kv.put("sin/a", "1").then(() => true, () => false));
  expect(cluster.at(3).quotas.rules.all).toEqual(quotas);
  expect(await cluster.node(3).admin.quotas({ local: true })).toEqual({ quotas });
});

test("a rule that would limit nothing is refused", async () => {
  await using cluster = await standalone();
  for (const { admin } of [cluster.node(1), await cluster.client(1)]) {
    for (
      const [pattern, quota] of [["t/*", { keys: 1 }], ["t/", {}], ["t/", { key: 1 }], ["t/", {
        keys: -1,
      }]] as const
    ) {
      expect(await failure(admin.setQuota(pattern, quota as object))).toMatchObject({
        code: "bad-request",
        outcome: "none",
      });
    }
  }
});

test("format 1 is read, and a full list can still be edited", async () => {
  await using cluster = await standalone();
  const { admin } = cluster.node(1);
  const rules = Array.from({ length: quotaRulesMax }, (_, at) => `{"pattern":"t/${at}/","keys":1}`);
  await cluster.at(1).cluster!.put("quotas", `{"format":1,"rules":[${rules}]}`);
  expect((await failure(admin.setQuota("u/", { keys: 1 }))).code).toBe("too-large");
  await admin.setQuota("t/1/", { logs: 2 }, { replace: true });
  await cluster.at(1).cluster!.put("quotas", '{"format":2}');
  expect((await failure(admin.deleteQuota("t/1/"))).code).toBe("config");
  expect(cluster.at(1).quotas.rules.of("t/1/")?.limits).toEqual({ logs: 2 });
});

test("a restore brings the rules back, but not into a cluster that is in use", async () => {
  const cwd = mkdtempSync(join(tmpdir(), "carillon-quotas-"));
  using _folder = { [Symbol.dispose]: () => rmSync(cwd, { recursive: true }) };
  const run = async (cluster: Cluster, line: string): Promise<string> => {
    const { code, stdout, stderr } = await cluster.carillon(1, line.split(" "), { cwd });
    expect([code, stderr]).toEqual([0, stderr]);
    return stdout + stderr;
  };
  {
    await using source = await standalone();
    for (const key of "abc") await source.node(1).kv.put(`t/1/${key}`, "1");
    await run(source, "quota set t/*/ --keys 1 --bytes 1.5KiB --key-memory 2MB --local-logs");
    await run(source, "backup save saved");
  }
  await using target = await standalone();
  expect(await run(target, "backup restore saved")).toContain("restored 1 quota");
  expect(await run(target, "quota ls")).toContain("t/*/\t1\t1536\t2000000");
  await run(target, "quota rm t/*/");
  expect(await run(target, "backup restore saved --existing keep"))
    .toContain("carillon quota set --replace --keys 1 --bytes 1536 --key-memory 2000000 --local-logs 't/*/'");
  await run(target, "quota set t/*/ --keys 2 --logs 1");
  for (const [mode, keys] of [["add", 2], ["replace", 1]]) {
    await run(target, `backup restore saved --existing keep --credentials ${mode}`);
    expect((await target.node(1).admin.quotas()).quotas).toMatchObject([{ keys }]);
  }
});

slow.test("concurrent placements through all nodes stop at the quota, also behind a move of the whole tenant", async () => {
  await using cluster = await start();
  const node = cluster.node(1);
  await node.admin.setQuota("t/*/", { ranges: 2 });
  await cluster.sleep(200);
  const scatter = async (region: string) => {
    const calls = [..."abcdef"].map((name, at) => cluster.node(1 + at % 3).place(`t/é/${name}/`, region));
    return (await Promise.allSettled(calls)).flatMap((one) => one.status === "rejected" ? one.reason : []);
  };
  const refused = Array(4).fill({
    code: "too-large",
    facts: { prefix: "t/é/", quota: "ranges", limit: 2, usage: 2 },
  });
  expect(await scatter("sin")).toMatchObject(refused);
  await node.place("t/2/a/", "sin");
  await node.place("t/é/", "fra");
  await node.admin.moveKeys("iad", { from: "t/é/", to: "t/é0" });
  expect(await scatter("fra")).toMatchObject(refused);
  await node.admin.setQuota("t/*/", { ranges: 0 });
  expect((await node.place("t/é/", "sin")).region).toBe("sin");
});

test("a saved file of format 1 is read, and one that is cut off anywhere is reported and ignored", async () => {
  const whole = readFileSync("tests/data/quotas_1");
  let reports = 0;
  const load = (bytes: Uint8Array) =>
    new SavedQuotas(
      fake({ list: () => ["quotas"], size: () => bytes.length, read: () => bytes }),
      runtime.crc32,
      () => reports++,
    ).load();
  expect((await load(whole))?.rules).toEqual([{ pattern: "t/*/", keys: 1 }]);
  for (let length = 0; length < whole.length; length++) {
    expect(await load(whole.subarray(0, length))).toBeUndefined();
  }
  expect(reports).toBe(whole.length);
});
