/** Idempotency records in the data files. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { start } from "../../../../core/position.ts";
import { compact } from "../../../../edge/storage/data/compactor.ts";
import { DataStore } from "../../../../edge/storage/data/store.ts";
import { StateHasher } from "../../../../services/integrity/state_hash.ts";
import { keyedBit, kvService, withKey } from "../../../../services/machines/command.ts";
import { encodePut } from "../../../../services/machines/kv/command.ts";
import { slow } from "../../../harness/slow.ts";
import { fra, iad, move, twoSites } from "../../cluster/two_sites.ts";
import { checkpointOf, install, olderCheckpointOf, pause, storeOn, Written } from "./kit.ts";

function replicaOn(store: DataStore): Written {
  return new Written(store, 20_000, 1, undefined, 1_000);
}

function write(node: Written, count: number): void {
  for (let n = node.major, end = n + count; n < end; n++) {
    const put = encodePut(`${"k".repeat(200)}${n % 7}`, "", new Uint8Array(10), "always");
    node.apply(kvService + keyedBit, withKey(put, kvService, `request ${n}`));
  }
}

async function recordsOf({ replica }: Written): Promise<object[]> {
  return (await Array.fromAsync(replica.idempotency.from(start))).flat();
}

slow.test("a checkpoint only names the records, which survive a compaction and a restore", async () => {
  const store = storeOn();
  const [node, other] = [replicaOn(store), replicaOn(store)];
  write(node, 2_500);
  const records = await recordsOf(node);
  expect(records.length).toBe(1_000);
  await checkpointOf(node, store);
  const { files, idempotency } = node.replica;
  using moved = spyOn(idempotency.ofHome, "metadataMoved");
  files.jobs = [{ files: files.full.map((file) => ({ file, dead: file.dead })) }];
  await compact(node.replica, { store, pause, pace: pause });
  expect(moved).toHaveBeenCalled();
  const checkpoint = await checkpointOf(node, store);
  expect(checkpoint.bytes.length).toBeLessThan(80_000);
  expect(idempotency.heldBytes).toBeLessThan(150_000);
  expect(files.full.reduce((sum, { bytes }) => sum + bytes, 0)).toBeLessThan(350_000);
  await expect(install(other, store, checkpoint, () => true)).rejects.toThrow(
    "idempotency records are missing",
  );
  await install(other, store, checkpoint);
  expect([await recordsOf(node), await recordsOf(other)]).toEqual([records, records]);
  for (const one of [node, other]) write(one, 500);
  expect(other.replica.idempotency.digest()).toBe(idempotency.digest());
  expect(await checkpointOf(other, store)).toEqual(await checkpointOf(node, store));
});

test("after a checkpoint with whole records, a replica soon writes the same files as the others again", async () => {
  const store = storeOn();
  const [node, other] = [replicaOn(store), replicaOn(store)];
  write(node, 1_500);
  const checkpoint = await olderCheckpointOf(node, store);
  expect(checkpoint.bytes[0]).toBe(4);
  await install(other, store, checkpoint);
  expect(other.replica.files.newest.liveBytes).toBeLessThan(25_000);
  await install(other, store, await olderCheckpointOf(other, store));
  expect(await recordsOf(other)).toEqual(await recordsOf(node));
  // Its runs end elsewhere, and are now only on disk.
  await checkpointOf(other, store);
  const hash = ({ replica }: Written) =>
    new StateHasher(replica, replica.applied, runtime.crc32, pause).hash();
  expect(await hash(other)).toEqual(await hash(node));
  for (const one of [node, other]) {
    write(one, 4_000);
    await checkpointOf(one, store);
  }
  expect(other.ids.slice(-10)).toEqual(node.ids.slice(-10));
});

slow.test("retries get their results from the disk, in one group and in several, and after a move", async () => {
  await using cluster = await twoSites({
    durability: "sync",
    serviceLimits: { dataFileBytes: 4_000 },
    options: () => ({ checkpoints: { cacheBytes: 0 } }),
  });
  const commit = (node: number, ...prefixes: string[]) => {
    const txn = cluster.node(node).txn();
    for (let n = 0; n < 100; n++) txn.sum(`${prefixes[n % prefixes.length]}/${n}-${"x".repeat(200)}`, n);
    return txn.commit({ idempotencyKey: prefixes.join() });
  };
  const commitAll = async (node: number) => [await commit(node, "a"), await commit(node, "a", "b", "z")];
  const restart = async (): Promise<void> => {
    for (const node of [fra, iad]) await cluster.node(node).components.checkpoints.makeAll();
    await cluster.restart([fra, iad]);
    await cluster.settled();
  };
  const replays = (await commitAll(fra)).map((result) => ({ ...result, replayed: true as const }));
  await Promise.all(
    Array.from(
      { length: 600 },
      (_, n) => cluster.node(n % 2 ? fra : iad).kv.put(n % 2 ? "a/" : "z/", "", { idempotencyKey: `${n}` }),
    ),
  );
  await restart();
  {
    using _ = spyOn(DataStore.prototype, "read").mockImplementation(() => Promise.reject(new Error("EIO")));
    const retry = cluster.node(fra).kv.put("a/", "", { idempotencyKey: "1" });
    expect(await retry.catch((error) => error)).toMatchObject({ outcome: "unknown", retryable: true });
  }
  for (const node of [fra, iad]) expect(await commitAll(node)).toEqual(replays);
  expect((await move(cluster, "iad", "a/")).code).toBe(0);
  await restart();
  expect(cluster.at(iad).movingMachines.kvs.get(iad)!.machine.adopted.older.size).toBe(0);
  for (const node of [fra, iad]) expect(await commitAll(node)).toEqual(replays);
});
