/** An erasure that has been complete stays so, unless the values return. */
import { expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { metaId } from "../../../../core/topology.ts";
import { Receipts } from "../../../../edge/cluster/erase/receipts.ts";
import { open } from "../../../../mod.ts";
import { type Cluster, wipe } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { filesAt, hurried, kindsWith, pendingAt } from "../../storage/checkpoints/erasure_kit.ts";
import { fill, prefix, start } from "./kit.ts";

onVirtualTime();

const secret = "ERASE-ME";
const options = { durability: "sync", options: hurried() } as const;

async function erased(cluster: Cluster): Promise<string> {
  const id = (await cluster.node(1).erase(prefix)).erasure!;
  expect((await cluster.node(1).erasure(id, { waitMs: 120_000 })).remaining).toEqual([]);
  return id;
}

/** In place, as the snapshot of a volume is restored. */
function restore(cluster: Cluster, snapshot: ReadonlyMap<string, Buffer>): Promise<void> {
  return cluster.restart([3], (directory) => {
    for (const [name] of filesAt(cluster, "fra-3")) if (!snapshot.has(name)) rmSync(join(directory, name));
    for (const [name, bytes] of snapshot) writeFileSync(join(directory, name), bytes);
  });
}

/** Gives fra-3 a peer's checkpoint, after which it erases all purged ranges again. */
async function replaceDisk(cluster: Cluster): Promise<void> {
  await cluster.restart([3], wipe);
  await until("fra-3 is erasing", () => pendingAt(cluster, "fra-3") !== null);
  await cluster.sleep(1_500);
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
  await restore(cluster, snapshot);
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

slow.test.each([
  ["has got a peer's checkpoint", replaceDisk],
  ["erases a later purge of the prefix", (cluster: Cluster) => cluster.node(3).kv.purge({ prefix })],
])("it stays complete across the restarts of a node that %s", async (_, begin) => {
  await using cluster = await start({ fra: 3 }, options);
  await fill(cluster.node(1), prefix, 3, secret);
  const id = await erased(cluster);
  await begin(cluster);
  for (let restarts = 0; restarts < 3; restarts++) {
    await cluster.sleep(1_000);
    await cluster.restart([3]);
    expect(pendingAt(cluster, "fra-3")).not.toBeNull();
    expect((await cluster.node(1).erasure(id)).remaining).toEqual([]);
  }
});

slow.test("a node that restarts during one erasure still stores the receipt of another", async () => {
  const checkpoints = { ...hurried()().checkpoints, eraseAfterMs: 30_000 };
  await using cluster = await start({ fra: 3 }, { ...options, options: hurried({ checkpoints }) });
  const db = cluster.node(1);
  await fill(db, prefix, 3, secret);
  const id = (await db.erase(prefix)).erasure!;
  await cluster.sleep(90_000);
  await db.kv.purge({ prefix: "tenant/5/" });
  await cluster.sleep(1_000);
  await cluster.restart([3]);
  expect((await db.erasure(id, { waitMs: 10_000 })).complete).toBe(true);
  await db.kv.purge({ prefix });
  await cluster.sleep(3_000);
  await cluster.restart([3]);
  expect(pendingAt(cluster, "fra-3")).not.toBeNull();
  expect((await db.erasure(id)).remaining).toEqual([]);
});

const hasNotedPurge = (cluster: Cluster) =>
  Boolean(new Map(filesAt(cluster, "fra-3")).get("erasure")?.includes(prefix));

/** Gives fra-3 the checkpoints of its peers, but not that of the configuration group until the returned function is called. */
async function replaceDiskWithoutReceipts(cluster: Cluster): Promise<() => void> {
  await cluster.stop(3);
  wipe(cluster.directory(3));
  let isWithheld = true;
  for (const peer of [1, 2]) {
    const link = cluster.running(peer).link!;
    const send = link.send.bind(link);
    link.send = (envelope) => {
      const { message } = envelope;
      const isConfiguration = message.kind === "offer"
        ? message.replica.startsWith("+cluster")
        : "group" in message && message.group === metaId;
      send({ message, to: envelope.to.filter((node) => node !== 3 || !isWithheld || !isConfiguration) });
    };
  }
  await cluster.open(3);
  await until("fra-3 has noted the purge", () => hasNotedPurge(cluster));
  return () => isWithheld = false;
}

slow.test("it stays complete across the restart of a node that has got the receipt after a checkpoint", async () => {
  // With this limit, the erasure does not rewrite the node's record for 10 s.
  const checkpoints = { ...hurried()().checkpoints, eraseAfterMs: 30_000 };
  await using cluster = await start({ fra: 3 }, { ...options, options: hurried({ checkpoints }) });
  await fill(cluster.node(1), prefix, 3, secret);
  const id = await erased(cluster);
  const release = await replaceDiskWithoutReceipts(cluster);
  release();
  await cluster.sleep(3_000);
  await cluster.restart([3]);
  await cluster.sleep(1_000);
  expect(hasNotedPurge(cluster)).toBe(true);
  expect((await cluster.node(1).erasure(id)).remaining).toEqual([]);
});

slow.test("a new disk that restarts before it has the receipt counts until it has erased the range", async () => {
  await using cluster = await start({ fra: 3 }, options);
  await fill(cluster.node(1), prefix, 3, secret);
  const id = await erased(cluster);
  const release = await replaceDiskWithoutReceipts(cluster);
  // Its files now look like those of the disk "with a peer's values" below.
  await cluster.restart([3]);
  release();
  await cluster.sleep(2_000);
  expect((await cluster.node(1).erasure(id)).remaining).toMatchObject([{ node: "fra-3" }]);
  expect((await cluster.node(1).erasure(id, { waitMs: 120_000 })).complete).toBe(true);
});

slow.test.each(["before the purge", "during its erasure", "with a peer's values"])(
  "a disk from %s still counts after it has learned of the completion, and restarted",
  async (when) => {
    await using cluster = await start({ fra: 3 }, options);
    await fill(cluster.node(1), prefix, 3, secret);
    await cluster.sleep(1_000);
    let snapshot = new Map(filesAt(cluster, "fra-3"));
    const id = (await cluster.node(1).erase(prefix)).erasure!;
    await (when === "with a peer's values" ? replaceDisk(cluster) : cluster.sleep(1_000));
    if (when !== "before the purge") snapshot = new Map(filesAt(cluster, "fra-3"));
    expect((await cluster.node(1).erasure(id, { waitMs: 120_000 })).complete).toBe(true);
    await restore(cluster, snapshot);
    for (let restarts = 0; restarts < 2; restarts++) {
      await cluster.sleep(3_000);
      await cluster.restart([3]);
    }
    expect(kindsWith(cluster, secret, "fra-3")).not.toEqual([]);
    expect((await cluster.node(1).erasure(id)).remaining).toMatchObject([{ node: "fra-3" }]);
  },
);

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
  const versions = await Promise.all(names.map((name) => receipts.versionOf(name, {})));
  expect(versions.map(Boolean)).toEqual([false, true, true, true]);
});
