/** What evicts a history and what does not, what damage does to it, and its stored format. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { StateHasher } from "../../../../services/integrity/state_hash.ts";
import { type Position, start } from "../../../../core/position.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import { compact } from "../../../../edge/storage/data/compactor.ts";
import { type Files, PartialFile } from "../../../../edge/storage/data/partial_file.ts";
import { kvService } from "../../../../services/machines/command.ts";
import {
  encodeDelete,
  encodeErase,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../../../../services/machines/kv/command.ts";
import { encodeStep, opClear, opYield } from "../../../../services/machines/kv/moves.ts";
import { Run } from "../../../../services/machines/kv/run.ts";
import { keyClaim } from "../../../../services/machines/parking/claims.ts";
import fixture from "../../../data/history_4.json";
import { failure } from "../../../harness/failure.ts";
import { all, changesOf, checkpointOf, install, pause, storeOn, Written } from "./kit.ts";
import { withoutHistory } from "../../../harness/older_checkpoint.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function open(fileBytes: number, historyBytes: number, files: Files = memoryFiles()) {
  const store = storeOn(files);
  const node = new Written(store, fileBytes, historyBytes);
  const { kv } = node;
  const apply = (command: Uint8Array): Position => (node.apply(kvService, command), at(node.major));
  return {
    files,
    store,
    node,
    kv,
    history: kv.history,
    apply,
    put: (key: string, text: string): Position => apply(encodePut(key, "", utf8(text), "always")),
    get: async (key: string, position: Position) =>
      await kv.at(position, { from: key, to: `${key}\0` }).get(key),
    shown: async (after: Position, from = "", to: string | null = null): Promise<string[]> =>
      (await changesOf(kv.history, kv.history.open(after, from, to)!))
        .map(({ key, content }) => `${key}=${content && textOf(content.bytes)}`),
  };
}

test("renewals of a TTL and keep-alives evict no change, and take bounded memory", async () => {
  const { kv, history, apply, put, get, shown } = open(100_000, 2_000);
  history.retain({ indexBytes: 8_000 });
  const lease = "etcd/leases/renewed/01";
  put("k", "old");
  const lock = apply(encodePutFor("lock", "", utf8("me"), "always", 1_000));
  put(lease, "");
  const before = put("k", "new");
  const live = history.open(before, "etcd/", "etcd0")!;
  let heard = 0;
  history.listen(live, () => {
    for (; history.seek(live) !== null; heard++) expect(history.take(live).key).toBe(lease);
  });
  for (let round = 0; round < 5_000; round++) {
    apply(encodeRenew("lock", lock, 1_000));
    put(lease, "");
  }
  const last = kv.versionOf(lease)!;
  put("k", "last");
  expect([heard, history.oldest, history.stats().indexBytes < 1_500]).toEqual([5_000, start, true]);
  expect(textOf((await get("k", lock))!.bytes)).toBe("old");
  // The newest keep-alives are in order with the changes, and can be read at their positions.
  const changes = await shown(start);
  expect([changes.slice(0, 4), changes.slice(-2)])
    .toEqual([["k=old", "lock=me", `${lease}=`, "k=new"], [`${lease}=`, "k=last"]]);
  expect((await get(lease, at(last.major - 1)))!.version).toEqual(at(last.major - 2));
  expect((await get("lock", at(last.major - 2)))!.deadline).toBe(last.major - 3 + 1_000);
});

test("a deletion beyond the bound stays whole while it is read, and then leaves the disk", async () => {
  const { node, history, apply, put, get } = open(10_000, 5_000);
  for (let n = 0; n < 40; n++) put(`k/${n}`, "x".repeat(1_000));
  const before = at(node.major);
  const cursor = history.open(before, "", null)!;
  apply(encodeErase([{ from: "k/", to: "k0" }]));
  put("other", "");
  for (let second = 0; second < 40; second++) {
    history.poll(second * 1_000, 10_000);
    const [change] = await changesOf(history, cursor, 1);
    expect((await get(change!.key, before))!.bytes.length).toBe(1_000);
  }
  for (const now of [40_000, 50_000]) history.poll(now, 10_000);
  const { full, newest } = node.replica.files;
  expect([...full, newest].reduce((sum, file) => sum + file.liveBytes, 0)).toBeLessThan(5_000);
});

test("changes after a time, or a kept position, exceed the bound on bytes but not that on the index", () => {
  const { history, put } = open(100_000, 1_000);
  const fill = (count: number) => Array.from({ length: count }, () => put("k", "x".repeat(100))).at(-1)!;
  const after = fill(20);
  history.retain({ after: after.major });
  const kept = fill(50);
  expect([history.oldest, history.stats().evictedBy]).toEqual([after, "bytes"]);
  const release = history.keep(kept);
  history.retain({ after: null });
  fill(50);
  expect(history.oldest).toEqual(kept);
  history.retain({ indexBytes: 1_000 });
  expect([history.stats().indexBytes <= 1_000, history.stats().evictedBy]).toEqual([true, "index"]);
  release();
  history.poll(0, 0);
  expect(history.stats().bytes).toBeLessThanOrEqual(1_000);
});

test("a move frees the entries that no retained change has written", async () => {
  const { node, history, apply, put, shown } = open(100_000, 1 << 20);
  put("m/old", "x".repeat(5_000));
  put("other", "");
  history.shed(Infinity);
  const after = at(node.major);
  put("m/new", "kept");
  for (const op of [opYield, opClear]) apply(encodeStep(op, { from: "m/", to: "m0", number: 1, attempt: 1 }));
  expect([await shown(after), node.replica.files.newest.liveBytes < 100]).toEqual([["m/new=kept"], true]);
});

test("a read of one key examines few records, however many versions there are", async () => {
  const { put, get } = open(1 << 20, 64 << 20);
  const first = put("cold", "first");
  const versions = Array.from({ length: 50_000 }, (_, n) => put("hot", `${n}`));
  put("cold", "last");
  using examined = spyOn(Run.prototype, "changes");
  const read = [await get("hot", versions[777]!), await get("cold", first), await get("none", first)];
  expect(read.map((entry) => entry && textOf(entry.bytes))).toEqual(["777", "first", null]);
  // The two runs that have the key "cold".
  expect(examined.mock.calls.length).toBeLessThan(2_100);
});

test("a checkpoint does not grow with the history", async () => {
  const { node, store, put, history } = open(50_000, 64 << 20);
  while (node.replica.files.filled < 20) put("k", "x".repeat(200));
  expect([history.stats().bytes > 1_000_000, (await checkpointOf(node, store)).bytes.length < 3_000]).toEqual(
    [true, true],
  );
});

/** Several data files with the versions of one key. */
async function versions() {
  const opened = open(1_000, 1 << 20);
  const positions = Array.from({ length: 30 }, (_, n) => opened.put("k", `<${n}>`.padEnd(100)));
  await opened.store.written(opened.node.replica.files.full);
  return { ...opened, positions };
}

async function damage(files: Files, text: string): Promise<void> {
  for (const name of await files.list()) {
    const file = await files.open(name);
    const at = Buffer.from(await file.read(0, 1_000)).indexOf(text);
    if (at >= 0) await new Promise((resolve) => file.write(at, utf8("?"), resolve));
    await file.close();
  }
}

test("a damaged old value shortens the history when it is read", async () => {
  const { files, positions, history, get, shown } = await versions();
  await damage(files, "<9>");
  expect(await failure(get("k", positions[9]!))).toMatchObject({ code: "compacted" });
  expect([history.oldest, history.stats().evictedBy]).toEqual([positions[10]!, "damage"]);
  expect((await shown(history.oldest)).length).toBe(19);
});

test("a damaged old value does not keep its file from being compacted", async () => {
  const { files, node, store, positions, history, shown } = await versions();
  await damage(files, "<3>");
  history.shed(200);
  node.replica.files.examine(true);
  expect(await compact(node.replica, { store, pause, pace: pause })).toBe(true);
  expect([history.oldest, (await shown(history.oldest)).length]).toEqual([positions[4]!, 25]);
});

test("a restore without a file that only the history needs begins the history after it", async () => {
  const { node, store, positions, history, shown, get } = await versions();
  const lost = node.ids[1];
  await install(node, store, await checkpointOf(node, store), ({ id }) => id === lost);
  const kept = positions.filter(({ major }) => major > history.oldest.major);
  expect(kept.length).toBeWithin(10, 20);
  expect((await shown(history.oldest)).length).toBe(kept.length);
  expect((await get("k", history.oldest))!.version).toEqual(history.oldest);
});

test("after a checkpoint without history, the history begins at the last change", async () => {
  const { node, store, positions } = await versions();
  const withHistory = await checkpointOf(node, store);
  withoutHistory(node.replica);
  await install(node, store, await checkpointOf(node, store));
  expect(node.kv.history.oldest).toEqual(positions.at(-1)!);
  await install(node, store, withHistory);
  expect(node.kv.history.oldest).toEqual(start);
});

/** Every kind of record, in data files and in the checkpoint itself. */
function writeSample({ node, kv, apply, put }: ReturnType<typeof open>): void {
  put("a", "1");
  apply(encodePutFor("t", "", utf8("1"), "always", 500));
  kv.hold(at(++node.major), [keyClaim("late", true)], false);
  put("m", "1");
  put("t", "2");
  kv.release(at(3), [], () => ["1", "2"].forEach((text) => kv.write(at(3), "late", "", utf8(text))));
  for (const op of [opYield, opClear]) apply(encodeStep(op, { from: "m", to: "n", number: 1, attempt: 1 }));
  apply(encodeDelete("a", "always"));
  kv.hold(at(++node.major), [keyClaim("held", true)], false);
  put("t", "3");
}

test("the stored format of version 4 is read", async () => {
  const { files, store, node, kv, shown } = open(150, 1 << 20);
  for (const [id, content] of Object.entries(fixture.files)) {
    const part = await PartialFile.create(files, `data-${id}`);
    await part.append(Buffer.from(content, "base64"));
    await part.finish();
  }
  await store.open();
  await install(node, store, {
    position: at(10),
    bytes: new Uint8Array(Buffer.from(fixture.checkpoint, "base64")),
  });
  const released = ["a=1", "t=1", "late=1", "late=2", "m=1", "t=2", "a=null"];
  kv.hold(at(9), [keyClaim("held", true)], true);
  expect([await shown(start), await shown(at(8), "t")]).toEqual([released, ["t=3"]]);
  expect((await kv.at(at(2), all).scan({ ...all, from: "t" })).entries).toMatchObject([{
    version: at(2),
    deadline: 502,
  }]);
});

test("every kind of record outlasts a checkpoint", async () => {
  const written = open(150, 1 << 20);
  const { node, store, shown } = written;
  writeSample(written);
  const before = [await shown(start), await shown(at(8), "t")];
  await install(node, store, await checkpointOf(node, store));
  node.kv.hold(at(9), [keyClaim("held", true)], true);
  expect([await shown(start), await shown(at(8), "t")]).toEqual(before);
});

test("the state hash does not depend on the history", async () => {
  const hashes = await Promise.all([1, 1 << 20].map((historyBytes) => {
    const { node: { replica }, put } = open(150, historyBytes);
    for (const text of ["1", "2", "3", "4"]) put("k", text);
    return new StateHasher(replica, replica.applied, runtime.crc32, pause).hash();
  }));
  expect(hashes[1]).toEqual(hashes[0]!);
});
