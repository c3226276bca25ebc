/** A move takes along the idempotency records of its own data, and nothing of other tenants. */
import { expect, spyOn, test } from "bun:test";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { fra, iad, move, twoSites } from "./two_sites.ts";

/** All that a group has in its idempotency records. */
async function recordsOf(cluster: Cluster, group: number): Promise<string> {
  const { machine, replica } = cluster.at(group).movingMachines.kvs.get(group)!;
  const sources = [machine.adopted.all(), replica.idempotency.from({ major: 0, group: 0, minor: 0 })];
  return JSON.stringify(await Promise.all(sources.map((batches) => Array.fromAsync(batches))));
}

/** One write of each kind. Returns their results. */
async function write(cluster: Cluster, tenant: string, amount: number): Promise<object[]> {
  const { kv, txn, log } = cluster.node(fra);
  const once = (name: string) => ({ idempotencyKey: `${tenant}-${name}` });
  await log(`${tenant}/log`).create();
  return [
    await kv.put(`${tenant}/key`, "", once("put")),
    await kv.add(`${tenant}/list/`, "", once("add")),
    await kv.delete(`${tenant}/key`, once("delete")),
    await kv.increment(`${tenant}/${"é".repeat(200)}`, amount, { ...once("long"), ttlMs: 600_000 }),
    await txn().sum(`${tenant}/sum`, amount).commit(once("sum")),
    await txn().add(`${tenant}/list/`, "").commit(once("txn-add")),
    await txn().append(`${tenant}/log`, "").commit(once("txn-append")),
    await txn().sum(`${tenant}/far`, amount).put("z", "").commit({ idempotencyKey: `far-${tenant[0]}` }),
    await log(`${tenant}/log`).append("", once("append")),
    await log(`${tenant}/log`).append("", { ...once("delay"), delayMs: 60_000 }),
  ];
}

const replays = (results: readonly object[]): object[] =>
  results.map((result) => ({ ...result, replayed: true }));

slow.test("only the moving tenant's records leave, and they follow it back and forth", async () => {
  await using cluster = await twoSites({ durability: "sync" });
  const writeAll = async (): Promise<object[]> => [
    ...await write(cluster, "stays", 7391846205),
    ...await write(cluster, "leaves", 5028461937),
    await cluster.node(fra).txn().sum("stays/both", 7391846205).sum("leaves/both").commit({
      idempotencyKey: "both",
    }),
  ];
  const first = replays(await writeAll());
  await cluster.node(fra).multicast(["fra"], "", { idempotencyKey: "stays-message" });
  await cluster.node(fra).components.checkpoints.makeAll();
  await cluster.restart([fra]);
  await cluster.settled();
  for (const group of ["iad", "fra", "iad"]) {
    expect(await move(cluster, group, "leaves/")).toMatchObject({ code: 0 });
    expect(await recordsOf(cluster, iad)).not.toMatch(/stays|7391846205/);
    if (group === "fra") expect(await recordsOf(cluster, iad)).not.toMatch(/leaves|5028461937/);
    expect(await writeAll()).toEqual(first);
  }
});

test("records from the checkpoint of an earlier release name no data, and go with every move", async () => {
  await using cluster = await twoSites();
  const { idempotency } = cluster.at(fra).movingMachines.kvs.get(fra)!.replica;
  using _ = spyOn(idempotency, "scopeOf").mockReturnValue(undefined);
  const first = replays(await write(cluster, "leaves", 1));
  expect((await move(cluster, "iad", "leaves/")).code).toBe(0);
  expect(await write(cluster, "leaves", 1)).toEqual(first);
});

test("the record of a transaction with many checks is small, and follows only the checked tenants", async () => {
  await using cluster = await twoSites();
  const commit = () => {
    const txn = cluster.node(fra).txn();
    for (let n = 0; n < 100; n++) txn.check(`${n % 2 === 0 ? "b" : "d"}/${n}-${"x".repeat(36)}`, null);
    return txn.commit({ idempotencyKey: "checked" });
  };
  const first = await commit();
  expect((await recordsOf(cluster, fra)).length).toBeLessThan(2_000);
  expect((await move(cluster, "iad", "c/")).code).toBe(0);
  expect(await recordsOf(cluster, iad)).not.toContain("checked");
  for (const prefix of ["b/", "d/"]) expect((await move(cluster, "iad", prefix)).code).toBe(0);
  expect(await commit()).toEqual({ ...first, replayed: true });
});
