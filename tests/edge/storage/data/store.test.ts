/** Data files on disk: damage is detected and repaired, and a file stays while it is referenced. */
import { expect, test } from "bun:test";
import { mkdtemp, readdir, rm, truncate } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import { type Files, PartialFile } from "../../../../edge/storage/data/partial_file.ts";
import type { DiskFile } from "../../../../edge/runtime.ts";
import { fullDisk } from "../../../../edge/runtime/system_errors.ts";
import { encodeDelete, encodePut } from "../../../../services/machines/kv/command.ts";
import { kvService } from "../../../../services/machines/command.ts";
import { slow } from "../../../harness/slow.ts";
import { pause, storeOn, Written } from "./kit.ts";

const value = (n: number) => new Uint8Array(100).fill(n);

function put(written: Written, from: number, to: number): void {
  for (let n = from; n < to; n++) written.apply(kvService, encodePut(`${n}`, "", value(n), "always"));
}

async function turn(files: Files, name: string, at: number, bit = 1): Promise<void> {
  const file = await files.open(name);
  const [byte] = await file.read(at, 1);
  await new Promise((resolve) => file.write(at, Uint8Array.of(byte! ^ bit), resolve));
  await file.close();
}

async function copy(files: Files, name: string, bytes: Uint8Array): Promise<void> {
  const part = await PartialFile.create(files, name);
  await part.append(bytes);
  await part.finish();
}

const codeOf = (work: Promise<unknown>): Promise<string> =>
  work.then(() => "none", (error) => error instanceof CarillonError ? error.code : `${error}`);

/** One full file of a replica, of which nothing is in memory. */
async function oneFile(files: Files, repair?: (id: string) => Promise<boolean>) {
  const store = storeOn(
    files,
    repair === undefined ? {} : { repair: async (id) => ({ isBetter: await repair(id) }) },
  );
  const written = new Written(store, 1_000);
  put(written, 0, 10);
  const [file] = written.replica.files.full;
  await store.written([file!]);
  expect([written.ids.length, file!.isInMemory]).toEqual([1, false]);
  const id = written.ids[0]!;
  return { store, written, id, name: `data-${id}`, bytes: store.sizeOf(id) };
}

test("a flipped bit is detected in an item, in the table and in the footer", async () => {
  const files = memoryFiles();
  const { store, id, name, bytes } = await oneFile(files);
  expect(await codeOf(store.check(id))).toBe("none");
  for (let at = 0; at < bytes; at++) {
    const bit = 1 << at % 8;
    await turn(files, name, at, bit);
    expect([at, await codeOf(store.check(id))]).toEqual([at, "corrupt"]);
    await turn(files, name, at, bit);
  }
  expect(await codeOf(store.check(id))).toBe("none");
});

test("a file that is torn or too short is corrupt at the next start, and one that was not finished is gone", async () => {
  const directory = await mkdtemp(join(tmpdir(), "carillon-data-"));
  try {
    const disk = await runtime.openDisk(directory);
    const { store, id, name, bytes } = await oneFile(disk);
    await copy(disk, "data-7.part", value(1));
    await store.close();
    for (const length of [bytes - 1, bytes - 19, bytes - 20, bytes >> 1, 19, 18, 1, 0]) {
      await truncate(join(directory, name), length);
      const again = storeOn(disk);
      await again.open();
      expect([length, await codeOf(again.table(id)), await codeOf(again.check(id))]).toEqual([
        length,
        "corrupt",
        "corrupt",
      ]);
      await again.close();
    }
    expect((await readdir(directory)).filter((file) => file.startsWith("data-"))).toEqual([name]);
  } finally {
    await rm(directory, { recursive: true });
  }
});

test("a damaged value is read from the copy of another node, which is fetched once", async () => {
  const files = memoryFiles();
  let fetched = 0;
  const one = await oneFile(files, async (id) => {
    fetched++;
    await pause();
    await copy(files, "fetched", good);
    await one.store.adopt("fetched", id, good.byteLength);
    return true;
  });
  const good = await files.read(one.name, 0, one.bytes);
  await turn(files, one.name, 150);
  await turn(files, one.name, 300);
  const { kv } = one.written;
  const read = await Promise.all([0, 1, 2, 1].map((n) => kv.read(`${n}`)));
  expect(read.map((entry) => entry!.bytes)).toEqual([0, 1, 2, 1].map(value));
  expect([fetched, await codeOf(one.store.check(one.id))]).toEqual([1, "none"]);
});

test.each([["the disk is full", fullDisk("no space")], [
  "file yet",
  Object.assign(new Error("EIO: i/o error, fdatasync"), { code: "EIO" }),
]])("a read may be retried if the disk fails the repair of its file (%#)", async (text, error) => {
  const files = memoryFiles();
  const { written, name } = await oneFile(files, () => Promise.reject(error));
  await turn(files, name, 150);
  await expect(written.kv.read("1")).rejects.toMatchObject({
    code: "behind",
    retryable: true,
    message: expect.stringContaining(text),
  });
});

test("without an intact copy elsewhere, only the damaged items are lost", async () => {
  const files = memoryFiles();
  const state: { offer: Uint8Array } = { offer: new Uint8Array(0) };
  const { store, written, id, name, bytes } = await oneFile(files, async (id) => {
    if (state.offer.byteLength === 0) return false;
    // The fetched copy is damaged too, in another place.
    await copy(files, "fetched", state.offer);
    return await store.adopt("fetched", id, state.offer.byteLength).then(() => true, () => false);
  });
  const offer = await files.read(name, 0, bytes);
  offer[20]! ^= 1;
  await turn(files, name, 150);
  const read = async (n: number) => (await written.kv.read(`${n}`))!.bytes;
  for (const each of [new Uint8Array(0), offer]) {
    state.offer = each;
    expect(await codeOf(read(1))).toBe("corrupt");
    expect([await read(0), await read(2)]).toEqual([value(0), value(2)]);
  }
  expect(store.ids).toEqual([id]);
});

test("the read cache and the newest files stay within their memory limit", async () => {
  const cacheBytes = 50_000;
  const store = storeOn(memoryFiles(), { cacheBytes });
  const written = new Written(store);
  for (let n = 0; n < 3_000; n++) {
    put(written, n, n + 1);
    await written.kv.read(`${n * 7 % (n + 1)}`);
    expect(store.stats().cachedBytes).toBeLessThanOrEqual(2 * cacheBytes);
  }
  await store.written(written.replica.files.full);
  const { full } = written.replica.files;
  expect([full[0]!.isInMemory, full.at(-1)!.isInMemory]).toEqual([false, true]);
  const { hits, misses } = store.stats();
  for (let n = 0; n < 10; n++) await written.kv.read("1");
  expect([store.stats().hits - hits, store.stats().misses - misses]).toEqual([9, 1]);
  expect(store.unwrittenBytes).toBe(0);
});

test("sequential reads are read ahead, but not two that happen to be near each other", async () => {
  const store = storeOn(memoryFiles(), { cacheBytes: 1 << 20 });
  const written = new Written(store, 2 << 20);
  const keyOf = (n: number): string => String(n).padStart(4, "0");
  for (let n = 0; n < 2_200; n++) {
    written.apply(kvService, encodePut(keyOf(n), "", new Uint8Array(1_000), "always"));
  }
  await store.written(written.replica.files.full);
  for (const n of [0, 1, 500, 501, 1_000, 1_001]) await written.kv.read(keyOf(n));
  expect(store.stats().cachedBytes).toBeLessThan(6 * 1_300);
  const { misses } = store.stats();
  for (let n = 1_500; n < 1_900; n++) await written.kv.read(keyOf(n));
  expect(store.stats().misses - misses).toBeLessThanOrEqual(7);
});

slow.test("garbage is collected each time that 64 MiB have been written", async () => {
  let collected = 0;
  const store = storeOn(memoryFiles(), { collectGarbage: () => collected++ });
  const written = new Written(store, 8 << 20);
  const value = new Uint8Array(1 << 20);
  const counts: number[] = [];
  for (let n = 0; n < 128; n++) {
    written.apply(kvService, encodePut(`${n}`, "", value, "always"));
    await store.written(written.replica.files.full);
    if (n % 32 === 31) counts.push(collected);
  }
  expect(counts).toEqual([0, 1, 1, 2]);
});

test("a file is written although the disk has no room for a while, and is served meanwhile", async () => {
  const files = memoryFiles();
  const state = { isFull: true, tries: 0 };
  const store = storeOn({
    ...files,
    open: async (name) => {
      const file = await files.open(name);
      return state.isFull ? { ...file, write: (_, __, done) => done(new Error("no room")) } : file;
    },
  }, {
    retry: () => {
      state.isFull = ++state.tries < 3;
      return pause();
    },
  });
  const written = new Written(store);
  put(written, 0, 100);
  expect([(await written.kv.read("1"))!.bytes, store.unwrittenBytes > 8_000]).toEqual([value(1), true]);
  // Waiting callers get the error, and can free space.
  await expect(store.written(written.replica.files.full)).rejects.toThrow("no room");
  while (store.unwrittenBytes > 0) await store.written(written.replica.files.full).catch(() => {});
  expect([state.tries, store.unwrittenBytes, (await written.kv.read("1"))!.bytes]).toEqual([3, 0, value(1)]);
  expect((await files.list()).sort()).toEqual(written.ids.map((id) => `data-${id}`).sort());
});

test("a file is removed once neither a replica nor a checkpoint nor a reader needs it", async () => {
  const files = memoryFiles();
  let answer = (): void => {};
  const state = { isSlow: false };
  const store = storeOn({
    ...files,
    open: async (name) => {
      const file = await files.open(name);
      let isClosed = false;
      const read = async (offset: number, length: number) => {
        if (state.isSlow) await new Promise<void>((resolve) => answer = resolve);
        expect(isClosed).toBe(false);
        return await file.read(offset, length);
      };
      const close = () => {
        isClosed = true;
        return file.close();
      };
      return { ...file, read, close };
    },
  });
  const written = new Written(store);
  put(written, 0, 60);
  const [file] = written.replica.files.full;
  await store.written([file!]);
  const id = file!.stored!.id;
  const checkpoint: string[] = [];
  /** Whether the file survives a sweep. */
  const stays = async (): Promise<boolean> => {
    await store.sweep(() => new Set([...written.ids, ...checkpoint]));
    return (await files.list()).includes(`data-${id}`) && store.sizeOf(id) > 0;
  };
  expect(await stays()).toBe(true);
  state.isSlow = true;
  const reading = written.kv.read("1") as Promise<{ readonly bytes: Uint8Array }>;
  for (let n = 0; n < 40; n++) written.apply(kvService, encodeDelete(`${n}`, "always"));
  checkpoint.push(id);
  written.replica.files.drop(file!);
  expect(await stays()).toBe(true);
  for (const keep of [() => store.hold([id]), () => store.pin([file!])]) {
    const releases = [keep(), keep()];
    checkpoint.pop();
    expect(await stays()).toBe(true);
    releases[0]!();
    expect(await stays()).toBe(true);
    checkpoint.push(id);
    releases[1]!();
  }
  checkpoint.pop();
  // The read in progress succeeds, whether the file is deleted before or after it.
  const swept = stays();
  await pause();
  state.isSlow = false;
  answer();
  expect((await reading).bytes).toEqual(value(1));
  await swept;
  expect(await stays()).toBe(false);
  expect(written.ids).not.toContain(id);
});

/** A store in memory whose open files do some things differently. */
function storeWith(change: (file: DiskFile) => Partial<DiskFile>) {
  const files = memoryFiles();
  return storeOn({
    ...files,
    open: (name) => files.open(name).then((file) => ({ ...file, ...change(file) })),
  });
}

slow.test("data files keep up with a node that ingests half a megabyte per tick", async () => {
  const store = storeWith((file) => ({
    write: (offset, bytes, done) => void setImmediate(() => file.write(offset, bytes, done)),
    sync: (done) => void setImmediate(() => file.sync(done)),
  }));
  const fileBytes = 16 << 20;
  const written = new Written(store, fileBytes);
  const large = new Uint8Array(512 << 10);
  let most = 0;
  for (let key = 0; key < 200; key++) {
    written.apply(kvService, encodePut(`${key}`, "", large, "always"));
    await pause();
    most = Math.max(most, store.unwrittenBytes);
  }
  expect(most).toBeWithin(fileBytes, 2 * fileBytes);
  await store.close();
});

test("large items bypass the page cache in whole sectors, and small ones do not", async () => {
  for (const [size, isUncached] of [[100_001, true], [1_001, false]] as const) {
    const pieces: number[] = [];
    const store = storeWith((file) => ({
      writeUncached(offset, bytes, done) {
        pieces.push(offset, bytes.byteLength);
        file.write(offset, bytes, done);
      },
    }));
    const written = new Written(store, 5 << 20);
    for (let key = 0; written.replica.files.full.length === 0; key++) {
      written.apply(kvService, encodePut(`${key}`, "", new Uint8Array(size).fill(key), "always"));
    }
    await store.written(written.replica.files.full);
    expect([size, pieces.length > 2, pieces.filter((bytes) => bytes % 4_096 !== 0)]).toEqual([
      size,
      isUncached,
      [],
    ]);
    expect(await codeOf(store.check(written.ids[0]!))).toBe("none");
  }
});
