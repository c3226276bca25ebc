/** Deadlines as items of the data files: checkpoints of both versions, compaction and renewals. */
import { expect, spyOn, test } from "bun:test";
import { compact } from "../../../../edge/storage/data/compactor.ts";
import { kvService } from "../../../../services/machines/command.ts";
import {
  encodeDelete,
  encodeExpire,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../../../../services/machines/kv/command.ts";
import { KeyIndex } from "../../../../services/machines/store/key_index.ts";
import { checkpointOf, install, olderCheckpointOf, pause, storeOn, Written } from "./kit.ts";

const value = new Uint8Array(8);
const keyOf = (n: number): string => `session/${n * 7_919 % 1_000}`.padEnd(40, "-");

function open(store = storeOn()) {
  const node = new Written(store);
  const apply = (command: Uint8Array): void => node.apply(kvService, command);
  return {
    node,
    store,
    apply,
    put: (n: number) => apply(encodePutFor(keyOf(n), "", value, "always", 100_000)),
    renew: (n: number) => apply(encodeRenew(keyOf(n), node.kv.versionOf(keyOf(n))!, 200_000)),
    async compact() {
      await store.written(node.replica.files.full);
      node.replica.files.examine();
      return await compact(node.replica, { store, pause, pace: pause });
    },
  };
}

test("a checkpoint does not list the deadlines, and a restore inserts no key", async () => {
  const { node, store, put } = open();
  for (let n = 0; n < 1_000; n++) put(n);
  const [checkpoint, digest] = [await checkpointOf(node, store), node.kv.digest()];
  expect(checkpoint.bytes.length).toBeLessThan(8_000);
  using lookups = spyOn(KeyIndex.prototype, "findBytes");
  await install(node, store, checkpoint);
  expect(lookups.mock.calls.length).toBeLessThan(10);
  expect([node.kv.digest(), node.kv.keyBytes]).toEqual([digest, 133_000]);
});

test.each([4, 5])(
  "deadlines outlast a checkpoint of version %d and compaction, and leave no item behind",
  async (version) => {
    const source = open();
    const { store } = source;
    for (let n = 0; n < 400; n++) source.put(n);
    for (let n = 0; n < 400; n += 3) source.renew(n);
    const target = open(store);
    await install(
      target.node,
      store,
      await (version === 4 ? olderCheckpointOf : checkpointOf)(source.node, store),
    );
    for (const { apply, put, renew } of [source, target]) {
      for (let n = 0; n < 400; n += 5) {
        apply(encodeDelete(keyOf(n), "always"));
        apply(encodePut(keyOf(n + 1), "", value, "always"));
        put(n + 2);
        renew(n + 3);
      }
    }
    const { node } = target;
    expect(await target.compact()).toBe(true);
    for (const { renew } of [source, target]) for (let n = 4; n < 400; n += 10) renew(n);
    await install(node, store, await checkpointOf(node, store));
    expect([node.kv.digest(), node.kv.deadlines.size]).toEqual([source.node.kv.digest(), 240]);

    node.major += 1_000_000;
    target.apply(encodeExpire(node.major));
    // A restore rejects a live deadline without an entry.
    await install(node, store, await checkpointOf(node, store));
    expect([node.kv.stats().entries, node.kv.deadlines.size]).toEqual([80, 0]);
  },
);

test("files that renewals have filled are compacted, although all that they store is live", async () => {
  const { node, put, renew, compact } = open();
  node.kv.history.retain({ bytes: 1 << 20 });
  for (let n = 0; n < 20; n++) {
    put(n);
    for (let count = 0; count < 75; count++) renew(n);
  }
  await compact();
  expect(node.replica.files.full.reduce((sum, { count }) => sum + count, 0)).toBeLessThan(20 * 75 / 2);
});
