/** What reads under a lease see, in whole nodes. */
import { expect, test } from "bun:test";
import { SnapshotRead, SnapshotReadOutput } from "../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../edge/protocols/facades/protobuf.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { packed, sumOf } from "../protocols/facades/deno/kit.ts";
import { fra, sin, start, text } from "./leased.ts";

const movesEnded = (cluster: Cluster): Promise<unknown> =>
  until("the keys and logs have moved", async () => {
    const { moves, logMoves } = await cluster.node(fra).admin.config();
    return !moves?.length && !logMoves?.length;
  }, 30_000);

slow.test("a read at another holder sees each kind of write as soon as that is acknowledged", async () => {
  await using cluster = await start();
  const [writer, reader] = [cluster.node(fra), cluster.node(sin)];
  await writer.kv.put("global/flag", "new");
  expect(await text(cluster, sin, "global/flag")).toBe("new");
  await writer.kv.put("global/flag", "keyed", { idempotencyKey: "once" });
  expect(await text(cluster, sin, "global/flag")).toBe("keyed");
  await writer.kv.add("global/list/", "added");
  expect((await reader.kv.scan({ prefix: "global/list/" })).entries).toHaveLength(1);
  await writer.kv.deleteRange({ prefix: "global/list/" });
  expect((await reader.kv.count({ prefix: "global/list/" })).count).toBe(0);
  await writer.txn().put("global/flag", "both").put("fra/flag", "both").commit();
  expect(await text(cluster, sin, "global/flag")).toBe("both");
  await writer.log("global/audit").create();
  expect((await reader.log("global/audit").read()).records).toHaveLength(0);
  await writer.log("global/audit").append("one");
  expect((await reader.log("global/audit").read()).records).toHaveLength(1);
});

slow.test("a key that has expired at one holder has expired at all, and other keys do not wait for that", async () => {
  await using cluster = await start();
  await cluster.node(fra).kv.put("global/brief", "x", { ttlMs: 1_000 });
  while (await cluster.node(fra).kv.get("global/brief", { consistency: "local" })) await cluster.sleep(1);
  expect(await cluster.time(() => text(cluster, sin, "global/flag"))).toBe(0);
  expect(await text(cluster, sin, "global/brief")).toBeUndefined();
});

slow.test("a read of one of etcd's keys waits for writes to the others, because they share a revision", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(fra);
  await admin.addGlobal("etcd/");
  await movesEnded(cluster);
  await cluster.sleep(2_000);
  const written = await kv.put("etcd/keys/a", "x");
  const { position } = await cluster.node(sin).kv.read("etcd/keys/b");
  expect(written.ok && position >= written.version).toBe(true);
});

slow.test("etcd's ranges and read-only transactions, and Deno KV's strong reads, are current and local", async () => {
  await using cluster = await start({
    options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + ["fra", "iad", "sin"].indexOf(name) } }),
  });
  for (const prefix of ["etcd/", "deno/app/"]) await cluster.node(fra).admin.addGlobal(prefix);
  await movesEnded(cluster);
  await cluster.sleep(2_000);
  const etcd = async (node: number, call: string, request: object): Promise<string> => {
    const body = JSON.stringify(request);
    return await (await fetch(`${cluster.node(node).etcdUrl}/v3/kv/${call}`, { method: "POST", body }))
      .text();
  };
  const deno = async (node: number, call: string, body: Uint8Array): Promise<Uint8Array> => {
    const request = new Request(`http://localhost/v1/deno/app/${call}`, {
      method: "POST",
      body: body as BodyInit,
    });
    return await (await cluster.node(node).fetch(request)).bytes();
  };
  const [key, value] = [btoa("a"), btoa("new")];
  const ranges = ["a", "b"].map((name) => ({ start: packed(name), end: packed(`${name}z`), limit: 9 }));
  const reads = [
    async () => expect(await etcd(sin, "range", { key })).toContain(value),
    async () => expect(await etcd(sin, "range", { key, range_end: btoa("z") })).toContain(value),
    async () => expect(await etcd(sin, "txn", { success: [{ request_range: { key } }] })).toContain(value),
    async () => {
      const read = pb.decode(
        SnapshotReadOutput,
        await deno(sin, "snapshot_read", pb.encode(SnapshotRead, { ranges })),
      );
      expect(read.ranges.map(({ values }) => values.length)).toEqual([1, 0]);
    },
  ];
  await Promise.all([etcd(fra, "put", { key, value }), deno(fra, "atomic_write", sumOf(packed("a"), 1))]);
  // These may wait for the decision of the writes.
  await Promise.all(reads.map((read) => read()));
  // The nearest other region is 158 ms away.
  for (const read of reads) expect(await cluster.time(read)).toBeLessThan(10);
});

slow.test("keys that move to another group and back are never stale at a holder", async () => {
  await using cluster = await start();
  const { admin, kv } = cluster.node(fra);
  let isMoving = true;
  const moved = (async () => {
    for (const group of ["iad", "global"]) {
      await admin.moveKeys(group, { from: "global/f", to: "global/g" });
      await movesEnded(cluster);
    }
  })().finally(() => isMoving = false);
  for (let round = 0; isMoving; round++) {
    await kv.put("global/flag", `${round}`);
    expect(await text(cluster, sin, "global/flag")).toBe(`${round}`);
  }
  await moved;
  await cluster.sleep(1_000);
  expect(await cluster.time(() => text(cluster, sin, "global/flag"))).toBe(0);
});

test("a lease serves any bound and any session, but not a strict read", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(sin);
  expect(await cluster.time(() => kv.get("global/flag", { maxStalenessMs: 1 }))).toBe(0);
  const { position: session } = await cluster.node(fra).kv.delete("fra/key");
  expect(await cluster.time(() => kv.get("global/flag", { session }))).toBe(0);
  expect(await cluster.time(() => kv.get("global/flag", { strict: true }))).toBeGreaterThan(100);
});

slow.test("the position of a strict read follows an acknowledged write to another key", async () => {
  await using cluster = await start();
  const written = await cluster.node(fra).kv.put("global/other", "x");
  const { position } = await cluster.node(sin).kv.read("global/flag", { strict: true });
  expect(written.ok && position >= written.version).toBe(true);
});

slow.test("the status, the events and the metrics show the holders, and a drained node is none", async () => {
  await using cluster = await start();
  const node = cluster.node(fra);
  await node.admin.drainNode("sin");
  await cluster.sleep(2_000);
  expect((await node.status()).groups.at(-1)!.leaseHolders).toEqual(["fra", "iad"]);
  const { events } = await node.admin.events();
  expect(events.findLast(({ kind }) => kind === "lease-holders")).toMatchObject({ holders: ["fra", "iad"] });
  const metrics = await (await node.fetch(new Request("http://localhost/metrics"))).text();
  expect(metrics).toContain('carillon_group_lease_holders{group="global"} 2');
  expect(metrics).toContain('carillon_group_lease_held{group="global"} 1');
});
