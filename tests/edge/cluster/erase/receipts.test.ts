/** An erasure that has been complete stays so, unless the values return. */
import { expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Receipts } from "../../../../edge/cluster/erase/receipts.ts";
import { open } from "../../../../mod.ts";
import type { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { filesAt, hurried, kindsWith } from "../../storage/checkpoints/erasure_kit.ts";
import { fill, prefix, start } from "./kit.ts";

onVirtualTime();

const secret = "ERASE-ME";
const options = { durability: "sync", options: hurried() } as const;

async function erased(cluster: Cluster): Promise<string> {
  const id = (await cluster.node(1).erase(prefix)).erasure!;
  expect((await cluster.node(1).erasure(id, { waitMs: 120_000 })).remaining).toEqual([]);
  return id;
}

slow.test("it stays complete at every node while nodes stop, lose their disks, or lack a quorum", async () => {
  await using cluster = await start({ fra: 3 }, options);
  await fill(cluster.node(1), prefix, 3, secret);
  const id = await erased(cluster);
  const check = async (...nodes: number[]): Promise<void> => {
    for (let round = 0; round < 8; round++, await cluster.sleep(1_000)) {
      for (const node of nodes) expect((await cluster.node(node).erasure(id)).remaining).toEqual([]);
    }
  };
  cluster.kill(1);
  await check(2, 3);
  await cluster.open(1);
  await check(1, 2, 3);
  await cluster.restart([3], (directory) => rmSync(directory, { recursive: true }));
  await check(1, 2);
  await cluster.restart([3]);
  await check(1, 2, 3);
  cluster.kill(1, 3);
  await check(2);
});

slow.test("a disk that returns with the values makes it incomplete, until they are erased again", async () => {
  await using cluster = await start({ fra: 3 }, options);
  await fill(cluster.node(1), prefix, 3, secret);
  await cluster.sleep(1_000);
  const snapshot = new Map(filesAt(cluster, "fra-3"));
  const id = await erased(cluster);
  // In place, as the snapshot of a volume is restored.
  await cluster.restart([3], (directory) => {
    for (const [name] of filesAt(cluster, "fra-3")) if (!snapshot.has(name)) rmSync(join(directory, name));
    for (const [name, bytes] of snapshot) writeFileSync(join(directory, name), bytes);
  });
  await cluster.sleep(1_000);
  expect(kindsWith(cluster, secret, "fra-3")).not.toEqual([]);
  expect((await cluster.node(1).erasure(id)).remaining).toMatchObject([{ node: "fra-3" }]);
  cluster.kill(3);
  expect((await cluster.node(2).erasure(id)).remaining).toMatchObject([{
    kind: "unreachable",
    node: "fra-3",
  }]);
  await cluster.open(3);
  expect((await cluster.node(1).erasure(id, { waitMs: 120_000 })).complete).toBe(true);
  expect(kindsWith(cluster, secret, "fra-3")).toEqual([]);
});

slow.test("the erasure of a move stays complete while a former owner is down", async () => {
  await using cluster = await start({ fra: 3, sin: 1 }, options);
  const db = cluster.node("sin-1");
  await fill(db, prefix, 3, secret);
  const id = (await db.place(prefix, "sin")).erasure!;
  expect((await db.erasure(id, { waitMs: 120_000 })).complete).toBe(true);
  cluster.kill("fra-3");
  await cluster.sleep(2_000);
  expect((await db.erasure(id)).remaining).toEqual([]);
});

test("beyond their limit, the oldest receipts are dropped", async () => {
  await using db = await open();
  const receipts = new Receipts(db.kv, 3);
  const names = ["a", "b", "c", "d"];
  for (const name of names) await receipts.add(name, {});
  expect(await Promise.all(names.map((name) => receipts.has(name, {})))).toEqual([false, true, true, true]);
});
