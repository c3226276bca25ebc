/** Tenants share a history: the one that fills it loses its old values first, and `doctor` names it. */
import { expect, test } from "bun:test";
import type { Carillon } from "../../../mod.ts";
import type { Cluster, ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { start } from "../cluster/erase/kit.ts";

onVirtualTime();

const historyBytes = 400_000;
const value = new Uint8Array(20_000);

async function withTenants(options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await start({ fra: 1 }, { serviceLimits: { historyBytes }, ...options });
  await cluster.node(1).admin.setQuota("tenant/*/", { keys: 1_000 });
  await cluster.sleep(2_000);
  return cluster;
}

/** Returns the versions. */
async function overwrite({ kv }: Carillon, count: number, bytes: Uint8Array = value): Promise<string[]> {
  const versions: string[] = [];
  while (versions.length < count) {
    versions.push((await kv.put(`tenant/busy/${versions.length % 3}`, bytes) as { version: string }).version);
  }
  return versions;
}

async function mistake({ kv }: Carillon): Promise<string> {
  const { version } = await kv.put("tenant/quiet/price", "1".repeat(1_000)) as { version: string };
  await kv.put("tenant/quiet/price", "0");
  return version;
}

slow.test("a tenant that overwrites large values evicts only its own, also across a restart", async () => {
  await using cluster = await withTenants({ durability: "async" });
  const good = await mistake(cluster.node(1));
  const [first] = await overwrite(cluster.node(1), 100);
  await cluster.node(1).components.checkpoints.makeAll();
  await overwrite(cluster.node(1), 30);
  await cluster.restart([1]);
  const db = cluster.node(1);
  const versions = await overwrite(db, 100);
  for (const at of [first!, versions[0]!]) {
    expect((await failure(db.kv.get("tenant/busy/0", { at }))).message).toContain(
      "this node retains history from",
    );
  }
  const wide = db.kv.watch({ prefix: "tenant/" }, { after: good })[Symbol.asyncIterator]();
  expect((await failure(wide.next())).code).toBe("compacted");
  // It has at least what the bound alone would give it.
  expect((await db.kv.get("tenant/busy/0", { at: versions[81]! }))?.version).toBe(versions[81]!);
  const [history] = (await db.status()).history!;
  expect([history!.bytes <= 1.25 * historyBytes, history!.oldest > versions[0]!]).toEqual([true, true]);
  await db.kv.revert({ prefix: "tenant/quiet/" }, good);
  expect((await db.kv.get("tenant/quiet/price"))?.text()).toHaveLength(1_000);
});

slow.test("when memory is short, the largest holder loses its values first, although all are within store.history", async () => {
  await using cluster = await withTenants({ options: () => ({ memoryMb: 128, store: { history: "1h" } }) });
  const db = cluster.node(1);
  const good = await mistake(db);
  for (let round = 0; round < 8; round++, await cluster.sleep(600)) {
    await overwrite(db, 20, new Uint8Array(200_000));
  }
  expect((await db.kv.get("tenant/quiet/price", { at: good }))?.version).toBe(good);
  expect((await cluster.carillon(1, ["doctor"])).stdout).toMatch(
    /instead of 60m: .*; "tenant\/busy\/" takes (99|100) % of it/,
  );
});

test("without quotas, status names the prefix that fills the history, to those who may read it", async () => {
  await using cluster = await start({ fra: 1 }, {
    serviceLimits: { historyBytes },
    options: () => ({ token: "root" }),
  });
  const db = cluster.node(1);
  await overwrite(db, 30);
  const seenWith = async (prefix: string) => {
    const grants = [{ kind: "cluster", rights: ["observe"] }, {
      kind: "keys",
      prefix,
      rights: ["read"],
    }] as const;
    const { token } = await db.admin.createToken(prefix.split("/")[1]!, { grants });
    return (await (await cluster.client(1, token!)).status()).history![0]!.largest;
  };
  expect([await seenWith("tenant/busy/"), await seenWith("tenant/quiet/")])
    .toEqual([{ prefix: "tenant/busy/", percent: 100 }, undefined]);
});
