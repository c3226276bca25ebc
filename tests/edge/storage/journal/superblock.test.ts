/** The superblock: redundancy, ownership of the directory, and detection of copies. */
import { expect, test } from "bun:test";
import { cp, mkdtemp, readFile, rename, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { adoptDirectory, find, openSuperblock, read } from "../../../../edge/storage/journal/superblock.ts";
import { decodeCopy, encodeCopy } from "../../../../edge/storage/journal/superblock_codec.ts";
import type { Disk, DiskFile } from "../../../../edge/runtime.ts";
import { FaultyDisk } from "../../../harness/faulty_disk.ts";
import { slow } from "../../../harness/slow.ts";
import { accept, append, open, random } from "./kit.ts";

const sectorBytes = 4_096;
const tools = (disk: FaultyDisk): Parameters<typeof openSuperblock>[0] => ({
  disk,
  crc32: runtime.crc32,
  entropy: () => 7,
});
const wanted = { cluster: "test", node: 1, replicated: false };

async function turns(count: number): Promise<void> {
  for (let turn = 0; turn < count; turn++) await new Promise((resolve) => setImmediate(resolve));
}

async function made(): Promise<FaultyDisk> {
  const disk = new FaultyDisk();
  const { journal } = await open(disk);
  await append(journal, accept(1, 1));
  await journal.close();
  return disk;
}

test("any two damaged copies are repaired; without two agreeing copies the superblock is rejected", async () => {
  const whole = await made();
  for (let mask = 0; mask < 16; mask++) {
    const disk = whole.clone();
    const damaged = [0, 1, 2, 3].filter((copy) => mask & 1 << copy);
    for (const copy of damaged) disk.bytes("superblock")[copy * sectorBytes + 20 + copy]! ^= 1;
    if (damaged.length > 2) {
      await expect(open(disk)).rejects.toThrow(
        'Cannot use "/test": its "superblock" file is damaged: no two of its four copies agree',
      );
      continue;
    }
    const { records, journal } = await open(disk);
    expect(records).toEqual([accept(1, 1)]);
    await journal.close();
    // All four are intact again, so any other two may be damaged now.
    for (const copy of [0, 1, 2, 3].filter((copy) => !damaged.includes(copy)).slice(0, 2)) {
      disk.bytes("superblock")[copy * sectorBytes] = 0;
    }
    expect((await open(disk)).records).toEqual([accept(1, 1)]);
  }
});

test("a foreign sector is ignored", async () => {
  const disk = await made();
  const bytes = disk.bytes("superblock");
  for (const copy of [1, 2, 3]) bytes.copyWithin(copy * sectorBytes, 0, sectorBytes);
  await expect(open(disk)).rejects.toThrow("no two of its four copies agree");
});

slow.test("a power failure during an update leaves the old or the new state, also with copies already damaged", async () => {
  const seen = { old: 0, new: 0 };
  for (let seed = 1; seed <= 300; seed++) {
    const next = random(seed);
    const disk = await made();
    if (next() < 0.5) disk.bytes("superblock")[Math.floor(next() * 4) * sectorBytes + 30]! ^= 1;
    const superblock = await openSuperblock(tools(disk), wanted, await disk.list());
    const before = superblock.state.incarnation;
    let done = false;
    let lost = disk;
    // Some updates are interrupted, including the repair of an earlier interruption.
    for (let cut = 0; cut < 2; cut++) {
      const opened = cut === 0
        ? superblock
        : await openSuperblock(tools(lost), wanted, await lost.list()).catch((error) => error);
      expect(opened).not.toBeInstanceOf(Error);
      done = false;
      void opened.update(() => ({ incarnation: before + 1 })).then(() => done = true);
      for (let left = Math.floor(next() * 9); left > 0 && !done; left--) await turns(1);
      const told = done;
      lost = lost.losePower(next);
      const { state } = await openSuperblock(tools(lost.clone()), wanted, await lost.list());
      expect([before, before + 1]).toContain(state.incarnation);
      if (told) expect(state.incarnation).toBe(before + 1);
      seen[state.incarnation === before ? "old" : "new"]++;
    }
  }
  expect(Math.min(seen.old, seen.new)).toBeGreaterThan(50);
});

slow.test("a superblock left in the page cache by a killed process is synced before it is used", async () => {
  for (let seed = 1; seed <= 200; seed++) {
    const next = random(seed);
    const disk = await made();
    const first = await openSuperblock(tools(disk), wanted, await disk.list());
    const { incarnation } = first.state;
    disk.hold = true;
    void first.update(() => ({ incarnation: incarnation + 1 }));
    // Two copies are written and not synced.
    await turns(9);
    const second = disk.kill();
    void openSuperblock(tools(second), wanted, await second.list());
    await turns(Math.floor(next() * 4));
    const lost = second.losePower(next);
    const { state } = await openSuperblock(tools(lost), wanted, await lost.list());
    expect([incarnation, incarnation + 1]).toContain(state.incarnation);
  }
});

test("a state that was left in the page cache is durable once it is found, before any repair", async () => {
  const disk = await made();
  const first = await openSuperblock(tools(disk), wanted, await disk.list());
  disk.hold = true;
  void first.update(() => ({ incarnation: 9 }));
  await turns(9);
  const killed = disk.kill();
  expect((await read(tools(killed.clone().losePower(() => 0)))).state.incarnation).not.toBe(9);
  expect((await find(tools(killed), await killed.list()))!.state.incarnation).toBe(9);
  expect((await read(tools(killed.losePower(() => 0)))).state.incarnation).toBe(9);
});

test("copies that a failed sync has not stored are rewritten before the superblock is used", async () => {
  const disk = await made();
  const first = await openSuperblock(tools(disk), wanted, await disk.list());
  const lastCopy = () => decodeCopy(disk.bytes("superblock").subarray(3 * sectorBytes), 3, runtime.crc32);
  const failed = first.update(() => ({ incarnation: 9 })).catch((error) => error.message);
  while (lastCopy()!.incarnation !== 9) await turns(1);
  disk.failSync = new Error("EIO");
  expect(await failed).toBe("EIO");
  const killed = disk.kill();
  expect((await openSuperblock(tools(killed), wanted, await killed.list())).state.incarnation).toBe(9);
  // A power failure tears the first two copies of the next update.
  const lost = killed.losePower(() => 0);
  for (const copy of [0, 1]) lost.flip("superblock", copy * sectorBytes + 20);
  expect((await openSuperblock(tools(lost), wanted, await lost.list())).state.incarnation).toBe(9);
});

/** Sets the format number in all four copies. */
function inFormat(disk: FaultyDisk, format: number): void {
  const bytes = disk.bytes("superblock");
  for (const copy of [0, 1, 2, 3]) {
    const view = new DataView(bytes.buffer, bytes.byteOffset + copy * sectorBytes, sectorBytes);
    view.setUint16(4, format, true);
    const sum = runtime.crc32(bytes.subarray(copy * sectorBytes, (copy + 1) * sectorBytes - 4));
    view.setUint32(sectorBytes - 4, sum, true);
  }
}

test("a superblock of a newer format is refused as such", async () => {
  const disk = await made();
  inFormat(disk, 10);
  await expect(open(disk)).rejects.toThrow(
    'Cannot use "/test": its format is 10, and this version reads formats 2 to 9',
  );
});

test("a directory of format 2 is in format 3 before anything else is written, so that older programs refuse it", async () => {
  const disk = await made();
  inFormat(disk, 2);
  const { journal } = await open(disk);
  expect([0, 1, 2, 3].map((copy) => disk.bytes("superblock")[copy * sectorBytes + 4])).toEqual([3, 3, 3, 3]);
  await journal.close();
});

test("a copied directory is rejected with a remedy, and rejoins once it is adopted", async () => {
  const disk = await made();
  const copy = disk.clone();
  copy.where = "2:1";
  const refused =
    'Cannot use "/test": it was copied or restored to this place, and the node it belongs to may still run elsewhere; ' +
    "if the original will never start again, run: carillon journal adopt /test\nIf you copied the directories of a whole stopped cluster, add --moved";
  await expect(open(copy)).rejects.toThrow(refused);
  await adoptDirectory(tools(copy), await copy.list());
  const adopted = await open(copy);
  expect([adopted.records, adopted.recovery.rejoining]).toEqual([[accept(1, 1)], true]);
  await adopted.journal.rejoined();
  await adopted.journal.close();
  const later = await open(copy);
  expect(later.recovery.rejoining).toBe(false);
  await later.journal.close();
  // The original is unchanged.
  expect((await open(disk)).recovery.rejoining).toBe(false);
});

test("on a real disk, a renamed directory opens and a copied one does not", async () => {
  const root = await mkdtemp(join(tmpdir(), "carillon-superblock-"));
  try {
    const first = await open(await runtime.openDisk(join(root, "a")));
    await append(first.journal, accept(1, 1));
    await first.journal.close();
    await cp(join(root, "a"), join(root, "copy"), { recursive: true, preserveTimestamps: true });
    await rename(join(root, "a"), join(root, "moved"));
    const moved = await open(await runtime.openDisk(join(root, "moved")));
    expect(moved.records).toEqual([accept(1, 1)]);
    await moved.journal.close();
    await expect(open(await runtime.openDisk(join(root, "copy")))).rejects.toThrow(
      "it was copied or restored to this place",
    );
  } finally {
    await rm(root, { recursive: true });
  }
});

test("the empty directory of a replicated node stays rejoining until the rejoin is recorded", async () => {
  const alone = new FaultyDisk();
  const single = await open(alone);
  expect(single.recovery).toMatchObject({ fresh: true, rejoining: false });
  await single.journal.close();
  const disk = new FaultyDisk();
  const first = await open(disk, { replicated: true });
  expect(first.recovery).toMatchObject({ fresh: true, rejoining: true, lost: false });
  await append(first.journal, accept(1, 1));
  const next = disk.kill();
  const second = await open(next, { replicated: true });
  expect(second.recovery).toMatchObject({ fresh: false, rejoining: true, lost: false });
  await second.journal.rejoined();
  const third = await open(next.losePower(() => 0), { replicated: true });
  expect(third.recovery).toMatchObject({ fresh: false, rejoining: false });
  await third.journal.close();
});

test.each([[5, 3], [6, 4], [7, 5], [8, 6], [9, 7]])(
  "a stored superblock of format %d has command level %d",
  async (format, level) => {
    const sector = await Bun.file(join(import.meta.dir, `../../../data/superblock_${format}.bin`)).bytes();
    expect(decodeCopy(sector, 0, runtime.crc32)).toMatchObject({ cluster: "carillon", node: 1, level });
  },
);

/** The copies as they are read, and as the disk has them: old, new or torn. */
const afterFailures = [..."onx"].flatMap((a) =>
  [..."onx"].flatMap((b) => [
    ["nnoo", `${a}${b}oo`],
    ["nnnn", `nn${a}${b}`],
    [`${a}${b}oo`, `${a}${b}oo`],
    [`nn${a}${b}`, `nn${a}${b}`],
  ])
);

test("after a partly failed sync, two copies agree whichever sectors of the repair and the next update are lost", async () => {
  const { crc32 } = runtime;
  const { state } = await read(tools(await made()));
  const torn = new Uint8Array(sectorBytes);
  const sectorsOf = (letters: string): Uint8Array[] =>
    [...letters].map((letter, copy) =>
      letter === "x" ? torn : encodeCopy({ ...state, version: letter === "o" ? 8 : 9 }, copy, crc32)
    );
  const diskOf = (sectors: Uint8Array[], file?: Partial<DiskFile>): Disk =>
    ({
      read: () => Promise.resolve(Buffer.concat(sectors)),
      open: () => Promise.resolve(file),
    }) as unknown as Disk;
  for (const [cached, durable] of afterFailures) {
    // All that a power failure could leave now. The last has every write.
    let possible = [sectorsOf(durable!)];
    const outcomes: Uint8Array[][] = [];
    const disk = diskOf(sectorsOf(cached!), {
      write(offset, bytes, done) {
        const copy = offset / sectorBytes;
        possible = possible.flatMap((
          one,
        ) => [one, one.with(copy, torn), one.with(copy, bytes as Uint8Array)]);
        done(null);
      },
      sync(done) {
        outcomes.push(...possible);
        possible = possible.slice(-1);
        done(null);
      },
      close: () => Promise.resolve(),
    });
    await (await read({ disk, crc32 })).update(() => ({}));
    expect(outcomes.length).toBeGreaterThan(0);
    for (const sectors of outcomes) {
      const found = await read({ disk: diskOf(sectors), crc32 }).then(() => "agree", String);
      expect([cached, durable, found]).toEqual([cached, durable, "agree"]);
    }
  }
});

test("format 7 ends with the cluster's id", async () => {
  const saved = await readFile(new URL("../../../data/superblock_7_with_id.bin", import.meta.url));
  const state = decodeCopy(saved, 0, runtime.crc32)!;
  expect(state).toMatchObject({ level: 5, cluster: "test", clusterId: "0123456789abcdef".repeat(2) });
  expect(saved.equals(encodeCopy(state, 0, runtime.crc32))).toBe(true);
});
