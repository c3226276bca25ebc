/** Recycled segments: their old contents never reappear, and hide no damage. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { inspect } from "../../../../edge/storage/journal/inspect.ts";
import { segmentName, segmentNumbers } from "../../../../edge/storage/journal/segments.ts";
import { Space } from "../../../../edge/storage/journal/space.ts";
import { fillMsMax, spareMs, Spares } from "../../../../edge/storage/journal/spares.ts";
import { FaultyDisk } from "../../../harness/faulty_disk.ts";
import { accept, append, base, HandClock, open, random, rebase, settled } from "./kit.ts";

const segmentBytes = 65_536;

/** A journal that has filled and released some segments, and now writes to a recycled one. Its log ends at `last`. */
async function busy(size = 2_000) {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const opened = await open(disk, { segmentBytes, clock });
  const { journal } = opened;
  const made = spyOn(disk, "preallocate");
  let last = 0;
  const round = async (): Promise<void> => {
    const until = journal.stats().bytesWritten + 2 * segmentBytes;
    while (journal.stats().bytesWritten < until) await append(journal, accept(1, ++last, 1, size));
    await rebase(journal, base(1, last));
    journal.trim(1, last);
    await settled();
  };
  for (let count = 0; count < 3; count++) await round();
  made.mockClear();
  for (let count = 0; count < 5; count++) await round();
  const file = segmentName(journal.stats().oldestSegment);
  return { ...opened, disk, clock, made, last, file };
}

const again = (disk: FaultyDisk) => open(disk, { segmentBytes, clock: new HandClock() });

test("a busy journal makes no new files", async () => {
  const { made } = await busy();
  expect(made).not.toHaveBeenCalled();
});

test("spares are deleted when the journal is idle, when it is closed, and at startup", async () => {
  const ends = {
    rests: ({ clock, disk }) => clock.pass(spareMs).then(() => disk),
    closed: ({ journal, disk }) => journal.close().then(() => disk),
    started: async ({ disk }) => {
      const next = disk.kill();
      await again(next);
      return next;
    },
  } satisfies Record<string, (running: Awaited<ReturnType<typeof busy>>) => Promise<FaultyDisk>>;
  for (const [name, end] of Object.entries(ends)) {
    const running = await busy();
    const { oldestSegment } = running.journal.stats();
    expect(segmentNumbers(await running.disk.list())[0]).toBeLessThan(oldestSegment);
    expect([name, segmentNumbers(await (await end(running)).list())[0]]).toEqual([name, oldestSegment]);
  }
});

test.each([
  [100, spareMs],
  [6_000, 12_000],
  [fillMsMax + 1, spareMs],
])("after a segment that took %d ms to fill, a spare is kept for %d ms", async (fillMs, keptMs) => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const spares = new Spares(disk, clock, expect.unreachable);
  await disk.preallocate("spare", segmentBytes);
  spares.take();
  await clock.pass(fillMs);
  spares.take();
  expect(spares.keep("spare")).toBe(true);
  await clock.pass(keptMs - 1);
  expect(await disk.list()).toEqual(["spare"]);
  await clock.pass(2);
  expect(await disk.list()).toEqual([]);
});

test("spares are deleted when the disk is full, and none is kept while it is", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const reserveBytes = 4 * segmentBytes;
  const space = new Space({
    disk,
    clock,
    reserveBytes,
    pieceBytes: segmentBytes,
    journalBytes: () => 0,
    onSpace: () => {},
    onFailure: expect.unreachable,
  });
  await space.start([], false);
  for (const file of ["first", "second"]) await space.makeOrReuse(file, segmentBytes);
  await space.recycle("first");
  expect((await disk.list()).sort()).toEqual(["first", "second"]);
  // The reserve is due before the spare expires, and finds no space.
  disk.room = disk.used;
  await clock.pass(spareMs / 2);
  expect([space.full, await disk.list()]).toEqual([true, ["second"]]);
  await space.recycle("second");
  expect(await disk.list()).toEqual([]);
});

test("old frames are neither records nor a torn tail, even if no header of theirs is left", async () => {
  for (const size of [2_000, 50_000]) {
    const { journal, disk, last, file } = await busy(size);
    await append(journal, accept(1, last + 1));
    await journal.close();
    expect(disk.bytes(file).subarray(16_384).some((byte) => byte !== 0)).toBe(true);
    expect(await inspect(disk, runtime.crc32)).toMatchObject({ torn: null, damage: [] });
    const { records, recovery } = await again(disk.kill());
    expect(records).toEqual([base(1, last), accept(1, last + 1)]);
    expect(recovery).toMatchObject({ torn: null, damage: [] });
  }
});

test("a torn write among old frames is truncated, and reported with its own size", async () => {
  const { journal, disk, last, file } = await busy();
  const before = disk.bytes(file).slice();
  await append(journal, accept(1, last + 1, 1, 6_000));
  const next = disk.kill();
  const intact = (await again(next.clone())).recovery;
  expect(intact.torn).toBe(null);
  next.bytes(file).set(before.subarray(12_288, 16_384), 12_288);
  const { records, recovery } = await again(next);
  expect(records).toEqual([base(1, last)]);
  expect(recovery.torn?.bytes).toBeWithin(6_000, 6_200 + 4_096);
});

test("a damaged block of the last batch is restored among old frames", async () => {
  const { journal, disk, last, file } = await busy();
  await append(journal, accept(1, last + 1, 1, 6_000));
  const next = disk.kill();
  next.flip(file, 8_192 + 5_000);
  expect((await again(next)).records).toEqual([base(1, last), accept(1, last + 1, 1, 6_000)]);
});

test("power failures during a write and during its recovery never make old frames pass for damage", async () => {
  const { journal, disk, last } = await busy();
  disk.hold = true;
  void append(journal, accept(1, last + 1, 1, 9_000));
  await settled();
  for (let seed = 1; seed <= 40; seed++) {
    const next = random(seed);
    const first = disk.clone().losePower(next);
    first.hold = true;
    void again(first);
    await settled();
    const { records, recovery } = await again(first.losePower(next));
    expect([records[0], recovery.truncated]).toEqual([base(1, last), undefined]);
  }
});

test("a spare that cannot be overwritten on a full copy-on-write file system is replaced", async () => {
  const { journal, disk, clock, last, failures, made } = await busy();
  const rename = disk.rename.bind(disk);
  spyOn(disk, "rename").mockImplementationOnce((file, name) => {
    disk.failWrite = Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });
    return rename(file, name);
  });
  const records = [1, 2, 3, 4, 5, 6].map((count) => accept(1, last + count, 1, 30_000));
  const appended = Promise.all(records.map((record) => append(journal, record)));
  await settled();
  disk.failWrite = null;
  await clock.pass(2_000);
  await appended;
  expect([failures, made.mock.calls.length > 0]).toEqual([[], true]);
  expect((await again(disk.kill())).records).toEqual([base(1, last), ...records]);
});

test("a durable write that the disk has lost is damage, although an old frame is in its place", async () => {
  const { journal, disk, last, file } = await busy();
  const before = disk.bytes(file).slice();
  await append(journal, accept(1, last + 1));
  await append(journal, accept(1, last + 2));
  const next = disk.kill();
  expect(before[8_192]).not.toBe(0);
  next.bytes(file).set(before.subarray(8_192, 12_288), 8_192);
  await expect(again(next)).rejects.toMatchObject({ code: "corrupt", facts: { file } });
});

test("a read that overlaps the recycling of its segment returns nothing of another group", async () => {
  const disk = new FaultyDisk();
  const { journal, damage } = await open(disk, { segmentBytes, clock: new HandClock() });
  await append(journal, accept(1, 1));
  const { promise: late, resolve: arrive } = Promise.withResolvers<void>();
  spyOn(disk, "read").mockImplementationOnce(async (file, offset, length) => {
    const bytes = disk.bytes(file);
    await late;
    return bytes.slice(offset, offset + length);
  });
  const first = disk.bytes(segmentName(1));
  const read = journal.read(1, 1, 1, 1 << 20);
  await rebase(journal, base(1, 1));
  journal.trim(1, 1);
  await settled();
  // This one does not fit into the segment of the base, and so begins the next.
  await append(journal, accept(2, 1, 2, segmentBytes - 4_096));
  expect(disk.bytes(segmentName(3))).toBe(first);
  arrive();
  expect(await read).toEqual([]);
  expect(damage).toEqual([]);
});

test("retired segments are deleted, not recycled", async () => {
  const { journal, disk, made, last } = await busy();
  const retired = journal.retire();
  await settled();
  expect(segmentNumbers(await disk.list()).filter((number) => number < journal.stats().oldestSegment))
    .toEqual([]);
  while (journal.stats().baseSegment <= retired + 1) {
    await rebase(journal, base(1, last));
    await settled();
  }
  // The first two that are new must be created, since every segment released before them is retired.
  expect(made.mock.calls.map(([name]) => name)).toEqual(
    expect.arrayContaining([segmentName(retired + 1), segmentName(retired + 2)]),
  );
});
