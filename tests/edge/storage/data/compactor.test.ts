/** Compaction runs while the replica accepts writes, and loses nothing. */
import { expect, test } from "bun:test";
import { formatPosition } from "../../../../core/position.ts";
import { Prng } from "../../../../core/prng.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import { compact } from "../../../../edge/storage/data/compactor.ts";
import type { DataStore } from "../../../../edge/storage/data/store.ts";
import { encodeDelete, encodePut } from "../../../../services/machines/kv/command.ts";
import { encodeAppend, encodeTrim } from "../../../../services/machines/log/command.ts";
import { kvService, logService } from "../../../../services/machines/command.ts";
import { failure } from "../../../harness/failure.ts";
import { slow } from "../../../harness/slow.ts";
import { all, pause, storeOn, Written } from "./kit.ts";

/** Mostly deletions and overwrites, so that much of each full file is soon dead. */
function write(written: readonly Written[], random: Prng, count: number): void {
  const apply = (service: number, command: Uint8Array) =>
    written.forEach((one) => one.apply(service, command));
  for (let n = 0; n < count; n++) {
    const key = `${random.below(400)}`;
    const chance = random.unit();
    const value = new Uint8Array(random.below(300)).fill(n);
    if (chance < 0.6) apply(kvService, encodePut(key, "", value, "always"));
    else if (chance < 0.8) apply(kvService, encodeDelete(key, "always"));
    else {
      const log = { name: `log-${random.below(4)}`, home: 1 };
      const { first, next } = written[0]!.logs.extent(log.name);
      if (chance < 0.97) apply(logService, encodeAppend([log], [{ type: "", bytes: value }], null));
      else apply(logService, encodeTrim(log, first + random.below(next - first + 1)));
    }
  }
}

async function content({ kv, logs }: Written): Promise<unknown> {
  const names = [0, 1, 2, 3].map((n) => `log-${n}`);
  const read = (name: string) => logs.read(name, logs.extent(name).first, Infinity, Infinity);
  return [await kv.scan(all), await Promise.all(names.map(read)), kv.digest(), logs.digest()];
}

const sweep = (store: DataStore, written: Written): Promise<void> => store.sweep(() => new Set(written.ids));
const options = (store: DataStore) => ({ store, pause, pace: pause });

slow.test.each([1, 2, 3])(
  "a replica that is written while its files are rewritten loses nothing (%i)",
  async (seed) => {
    const random = new Prng(seed);
    const store = storeOn();
    const written = new Written(store);
    // Its files stay as they are.
    const twin = new Written(storeOn());
    let rewritten = 0;
    for (let round = 0; round < 40; round++) {
      write([written, twin], random, 100);
      let isDone = false;
      const done = compact(written.replica, options(store)).then((any) => {
        if (any) rewritten++;
        isDone = true;
      });
      while (!isDone) {
        write([written, twin], random, 3);
        await pause();
      }
      await done;
      if (round % 10 === 9) expect(await content(written)).toEqual(await content(twin));
    }
    expect(rewritten).toBeGreaterThan(10);
    const { full } = written.replica.files;
    await store.written(full);
    await sweep(store, written);
    expect([...store.ids].sort()).toEqual([...new Set(written.ids)].sort());
    expect(await content(written)).toEqual(await content(twin));
    // The space has been reclaimed. Without compaction, most of it would be dead.
    const live = full.reduce((sum, { liveBytes }) => sum + liveBytes, 0);
    expect(store.bytes).toBeLessThan(2 * live + 20_000);
  },
  20_000,
);

slow.test(
  "a compaction that fails midway is retried, and completed jobs are not repeated",
  async () => {
    const files = memoryFiles();
    const state = { left: Infinity };
    const store = storeOn({
      ...files,
      open: async (name) => {
        const file = await files.open(name);
        const read = (offset: number, length: number) =>
          state.left-- > 0
            ? file.read(offset, length)
            : Promise.reject(new Error("the disk does not answer"));
        return { ...file, read };
      },
    });
    const random = new Prng(9);
    const [written, twin] = [new Written(store), new Written(storeOn())];
    let failed = 0;
    for (let round = 0; round < 60; round++) {
      write([written, twin], random, 150);
      await store.written(written.replica.files.full);
      // Some of the jobs are done before it fails.
      state.left = random.below(12);
      await compact(written.replica, options(store)).catch(() => failed++);
      state.left = Infinity;
      write([written, twin], random, 50);
      await store.written(written.replica.files.full);
      await sweep(store, written);
      await compact(written.replica, options(store));
      expect(await content(written)).toEqual(await content(twin));
    }
    expect(failed).toBeGreaterThan(5);
  },
  20_000,
);

test("a replica that is restored meanwhile keeps only its new state", async () => {
  const store = storeOn();
  const random = new Prng(3);
  const [written, other] = [new Written(store), new Written(store)];
  write([written, other], random, 1_500);
  await store.written([...written.replica.files.full, ...other.replica.files.full]);
  expect(written.replica.files.jobs.length).toBeGreaterThan(0);
  const rewriting = compact(written.replica, options(store));
  await pause();
  const snapshot = other.replica.snapshot();
  const restore = written.replica.restore(snapshot.position);
  for (let piece = snapshot.next(1_000); piece !== null; piece = snapshot.next(1_000)) restore.add(piece);
  const tables = new Map();
  for (const needed of restore.needed) tables.set(needed, await store.table(needed.id));
  for (const _ of restore.take(tables));
  for (const _ of restore.takeOwn());
  expect(restore.finish()).toBe(true);
  await rewriting;
  await store.sweep(() => new Set([...written.ids, ...other.ids]));
  expect(await content(written)).toEqual(await content(other));
});

test("history outlasts compaction, and ends once it is evicted", async () => {
  const random = new Prng(5);
  const store = storeOn();
  const written = new Written(store, 4_000, 1 << 20);
  const { kv, replica } = written;
  write([written], random, 400);
  await store.written(replica.files.full);
  const [at, before] = [replica.applied, await kv.scan(all)];
  for (let round = 0; round < 10; round++) {
    write([written], random, 100);
    await compact(replica, options(store));
  }
  written.replica.files.examine(true);
  await compact(replica, options(store));
  await sweep(store, written);
  expect(await kv.at(at, all).scan(all)).toEqual({ ...before, rest: null });
  kv.history.shed(Infinity);
  const error = await failure((async () => await kv.at(at, all).scan(all))());
  expect(error.code).toBe("compacted");
  expect((error.facts!["oldest"] as string) > formatPosition(at)).toBe(true);
  expect(await kv.at(replica.applied, all).scan(all)).toEqual({ ...await kv.scan(all), rest: null });
});
