/** While clients write, replicas write their files in small pieces, and never at the same time. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import {
  pieceBytes,
  roundMs,
  staggeredFiles,
  turnOf,
} from "../../../../edge/storage/checkpoints/staggered_files.ts";
import { type Files, PartialFile } from "../../../../edge/storage/data/partial_file.ts";
import { ManualClock } from "../../../harness/manual_clock.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
const content = new Uint8Array(3 << 20).map((_, index) => index % 251);

/** Writes one file. Returns the time and size of each write, and the most bytes that were unsynced after the first turn. */
async function written(self: number, journalBytesPerMs: number, isUrgent = false) {
  const clock = new ManualClock();
  const disk = memoryFiles();
  const writes: { at: number; bytes: number }[] = [];
  let [unsynced, unsyncedMax, looks] = [0, 0, 0];
  const watched: Files = {
    ...disk,
    async open(name) {
      const file = await disk.open(name);
      return {
        ...file,
        write(offset, bytes, done) {
          writes.push({ at: clock.now().mono, bytes: bytes.byteLength });
          unsyncedMax = Math.max(unsyncedMax, unsynced += bytes.byteLength);
          file.write(offset, bytes, done);
        },
        sync(done) {
          unsynced = 0;
          file.sync(done);
        },
      };
    },
  };
  const files = staggeredFiles(watched, {
    clock,
    turn: () => turnOf(topology, self),
    journalBytes: () => journalBytesPerMs * (clock.now().mono + looks++),
    isUrgent: () => isUrgent,
  });
  const done = PartialFile.create(files, "file").then((part) => part.append(content));
  await clock.pass(1_000);
  await done;
  expect(Buffer.compare(await disk.read("file", 0, content.byteLength), content)).toBe(0);
  return { writes, unsyncedMax, tookMs: writes.at(-1)!.at };
}

test("each replica writes small synced pieces in its own turn", async () => {
  for (const self of [1, 2, 3]) {
    const { writes, unsyncedMax } = await written(self, 1_000);
    expect(writes.length).toBeGreaterThan(8);
    for (const { at } of writes.slice(1)) expect(at % roundMs).toBeCloseTo((self - 1) * roundMs / 3);
    expect(unsyncedMax).toBeLessThan(3 * pieceBytes);
  }
});

test("a file is written faster than the journal grows", async () => {
  const perMs = 30_000;
  expect((await written(1, perMs)).tookMs).toBeLessThan(content.byteLength / perMs);
});

test("an idle node, and one that is behind, does not wait", async () => {
  expect([(await written(2, 0)).tookMs, (await written(2, 1_000, true)).tookMs]).toEqual([0, 0]);
});
