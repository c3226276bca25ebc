/** The checkpoint files of a node: which are kept, and that one of them is enough. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import type { Contents } from "../../../../edge/storage/checkpoints/body.ts";
import { CheckpointStore } from "../../../../edge/storage/checkpoints/store.ts";
import { safeEnds, type TrackedReplica } from "../../../../edge/storage/checkpoints/tracked.ts";

const hash = (key: Uint8Array, data: Uint8Array): Uint8Array => runtime.cryptography.hmacSha256(key, data);

function contents(text: string): Contents {
  const pieces = [new TextEncoder().encode(text)];
  return {
    next: (room) => {
      const piece = pieces.shift();
      if (piece === undefined) return null;
      room.set(piece);
      return piece.byteLength;
    },
    isLate: () => false,
    pause: () => Promise.resolve(),
  };
}

const headAt = (major: number) => ({
  replica: "main",
  position: { major, group: 1, minor: 0 },
  groups: [],
  files: [],
});

test("the data files of a checkpoint are needed as long as it is kept, also after a restart", async () => {
  const files = memoryFiles();
  const store = new CheckpointStore(files, "test", hash, () => {});
  const ids = ["a", "b", "c", "d"].map((digit) => digit.repeat(32));
  for (const [at, id] of ids.entries()) {
    await store.write({ ...headAt(at + 1), files: [id, ids[0]!] }, contents(""));
  }
  const again = new CheckpointStore(files, "test", hash, () => {});
  await again.open(["main"]);
  for (const each of [store, again]) {
    expect([...new Set(each.files)].sort()).toEqual([ids[0]!, ids[2]!, ids[3]!]);
  }
  const [newest] = store.of("main");
  expect((await store.head(newest!)).files).toEqual([ids[3]!, ids[0]!]);
  await store.forget(newest!);
  expect(store.files).toEqual([ids[2]!, ids[0]!]);
});

test("a state that is written a second time at the same position is kept in two files", async () => {
  const files = memoryFiles();
  const store = new CheckpointStore(files, "test", hash, () => {});
  await store.open(["main"]);
  await store.write(headAt(6), contents("before"));
  await store.write(headAt(7), contents("state"));
  await store.write(headAt(7), contents("state"));
  const kept = store.of("main");
  expect(kept.map(({ position }) => position.major)).toEqual([7, 7]);
  expect((await files.list()).sort()).toEqual(kept.map(({ file }) => file).sort());

  // A restart finds both, and each is whole: damage to one costs nothing.
  for (const { file } of kept) {
    const again = new CheckpointStore(files, "test", hash, () => {});
    await again.open(["main"]);
    expect(again.of("main")).toEqual(kept);
    let text = "";
    await again.check(file, () => {}, (content) => void (text += new TextDecoder().decode(content)));
    expect(text).toBe("state");
  }

  await store.write(headAt(8), contents("after"));
  expect(store.of("main").map(({ position }) => position.major)).toEqual([8, 7]);
  expect((await files.list()).length).toBe(2);
});

test("a log that several replicas read may be trimmed only as far as the slowest has checkpointed", () => {
  const upTo = (instance: number) =>
    ({
      replica: { groups: [1] },
      before: { groups: [{ group: 1, snapshotMetadata: { instance } }] },
    }) as unknown as TrackedReplica;
  expect(safeEnds([upTo(9), upTo(4), upTo(7)])).toEqual([{ group: 1, instance: 4 }]);
});
