/** A full disk: the reserve is used, new commands are rejected, votes continue, and free space is detected. */
import { expect, test } from "bun:test";
import { defaultLimits } from "../../../../core/limits.ts";
import { segmentBytesDefault } from "../../../../edge/storage/journal/segments.ts";
import { FaultyDisk } from "../../../harness/faulty_disk.ts";
import { accept, append, base, HandClock, open, type Opened, rebase, settled } from "./kit.ts";

const segmentBytes = 32_768;
const reserveBytes = 2 * segmentBytes;

async function opened(disk: FaultyDisk, clock: HandClock): Promise<Opened> {
  const fresh = await open(disk, { segmentBytes, reserveBytes, clock });
  await clock.pass(1_500);
  return fresh;
}

/** Appends until the next segment does not fit on the disk. */
async function fill({ journal }: Opened, from = 1): Promise<number> {
  let instance = from;
  while (!journal.stats().full) {
    await append(journal, accept(1, instance++, 1, 3_000));
    await settled();
  }
  return instance;
}

test("commands in flight when the disk becomes full take less than half of the reserve", () => {
  // The coordinator stops at one window plus the entry that overfills it, and the others accept no more. The other
  // half is for votes, trims and bases.
  const largest = defaultLimits.payloadBytesMax + defaultLimits.entryBytes;
  expect(defaultLimits.windowBytes + largest).toBeLessThan(segmentBytesDefault);
});

test("the reserve is created after startup, and is released for segments when the disk is full", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await open(disk, { segmentBytes, reserveBytes, clock });
  expect(await disk.list()).not.toContain("reserve");
  await clock.pass(1_500);
  expect(await disk.size("reserve")).toBe(reserveBytes);
  disk.room = disk.used + segmentBytes + 10_000;
  const next = await fill(first);
  expect(first.full).toEqual([true]);
  expect(await disk.list()).not.toContain("reserve");
  // Votes continue while the reserve lasts, and everything is readable.
  for (let instance = next; instance < next + 8; instance++) {
    await append(first.journal, accept(1, instance, 1, 3_000));
  }
  expect((await first.journal.read(1, 1, 999, 1 << 30)).length).toBe(next + 7);
  expect(first.failures).toEqual([]);
  // Then they block, and nothing unwritten is acknowledged.
  let written = next + 7;
  const appends = Array.from(
    { length: 30 },
    (_, index) => append(first.journal, accept(1, next + 8 + index, 1, 3_000)).then(() => written++),
  );
  for (let second = 0; second < 5; second++) await clock.pass(1_000);
  expect([written < next + 30, first.failures, first.full]).toEqual([true, [], [true]]);
  disk.room = Infinity;
  while (written < next + 37) await clock.pass(1_000);
  await Promise.all(appends);
  await clock.pass(2_000);
  expect([first.failures, first.full]).toEqual([[], [true, false]]);
  await first.journal.close();
});

test("a disk that fills up right after startup already has its reserve", async () => {
  const disk = new FaultyDisk();
  const first = await open(disk, { segmentBytes, reserveBytes, clock: new HandClock() });
  disk.room = disk.used + reserveBytes + 3 * segmentBytes;
  const next = await fill(first);
  expect(disk.room - disk.used).toBeGreaterThanOrEqual(reserveBytes - segmentBytes);
  // More than the rest of the current segment.
  for (let instance = next; instance < next + 8; instance++) {
    await append(first.journal, accept(1, instance, 1, 3_000));
  }
  expect(first.failures).toEqual([]);
  await first.journal.close();
});

test("a journal that waits for space can be closed, and its unwritten records are absent afterwards", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await opened(disk, clock);
  disk.room = disk.used + 10_000;
  await fill(first);
  let written = 0;
  let refused = 0;
  for (let index = 0; index < 60; index++) {
    append(first.journal, accept(2, index + 1, 1, 3_000)).then(() => written++, () => refused++);
  }
  await clock.pass(3_000);
  await first.journal.close();
  expect(written + refused).toBe(60);
  expect(refused).toBeGreaterThan(0);
  disk.room = Infinity;
  const again = await opened(disk.kill(), clock);
  expect(again.records.filter((record) => record.kind === "accept" && record.group === 2).length).toBe(
    written,
  );
  await again.journal.close();
});

test("free space is detected within two seconds, and the reserve is recreated first", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await opened(disk, clock);
  disk.room = disk.used + 10_000;
  const next = await fill(first);
  await clock.pass(10_000);
  expect(first.full).toEqual([true]);
  disk.room = Infinity;
  await clock.pass(2_000);
  expect(first.full).toEqual([true, false]);
  expect(await disk.size("reserve")).toBe(reserveBytes);
  for (let instance = next; instance < next + 40; instance++) {
    await append(first.journal, accept(1, instance, 1, 3_000));
  }
  expect([first.journal.stats().full, first.failures]).toEqual([false, []]);
  const again = await opened(disk.kill(), clock);
  expect(again.records.length).toBe(next + 39);
  await again.journal.close();
});

test("trimming continues within the reserve, and frees the missing space", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await opened(disk, clock);
  disk.room = disk.used + 5 * segmentBytes;
  const next = await fill(first);
  await rebase(first.journal, base(1, next - 1), { kind: "ceiling", stamp: 9_000_000 });
  first.journal.trim(1, next - 1);
  await clock.pass(3_000);
  expect(first.full).toEqual([true, false]);
  expect(await disk.size("reserve")).toBe(reserveBytes);
  expect([first.journal.stats().oldestSegment > 3, first.failures]).toEqual([true, []]);
  await first.journal.close();
});

test("a node that starts on a full disk reports it, and serves", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await open(disk, { segmentBytes, reserveBytes, clock });
  await append(first.journal, accept(1, 1));
  await first.journal.close();
  disk.room = disk.used + 100;
  const second = await opened(disk, clock);
  expect([second.records, second.full, second.journal.stats().full]).toEqual([[accept(1, 1)], [true], true]);
  // A partial reserve file is not kept.
  expect(disk.used).toBeLessThan(disk.room);
  await append(second.journal, accept(1, 2));
  disk.room = Infinity;
  await clock.pass(1_500);
  expect(second.full).toEqual([true, false]);
  await second.journal.close();
});

test("an I/O error is not a full disk: it is not retried, and the reserve stays", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const first = await opened(disk, clock);
  disk.failPreallocate = Object.assign(new Error("EIO: i/o error"), { code: "EIO" });
  let last: Error | null = null;
  for (let instance = 1; last === null && instance < 99; instance++) {
    last = await append(first.journal, accept(1, instance, 1, 3_000)).then(
      () => null,
      (error: Error) => error,
    );
  }
  expect(last!.message).toBe("Cannot extend the journal: EIO: i/o error");
  expect([first.full, await disk.size("reserve")]).toEqual([[], reserveBytes]);
  await first.journal.close();
});

const noSpace = Object.assign(new Error("ENOSPC: no space left on device"), { code: "ENOSPC" });

test("on a full copy-on-write file system, records and the superblock use the reserve and then wait", async () => {
  const disk = new FaultyDisk();
  const clock = new HandClock();
  const { journal, failures, full } = await opened(disk, clock);
  await append(journal, accept(1, 1));
  disk.failWrite = noSpace;
  let done = 0;
  const writes = [append(journal, accept(1, 2)), journal.markCluster("one")].map((write) =>
    write.then(() => done++)
  );
  await clock.pass(5_000);
  expect([done, failures, full, journal.isStalled]).toEqual([0, [], [true], true]);
  expect(await disk.list()).not.toContain("reserve");
  disk.failWrite = null;
  await clock.pass(3_000);
  await Promise.all(writes);
  expect([failures, full, journal.isStalled]).toEqual([[], [true, false], false]);
  const again = await open(disk.losePower(() => 0), { segmentBytes, clock: new HandClock() });
  expect([again.records, again.journal.clusterId]).toEqual([[accept(1, 1), accept(1, 2)], "one"]);
});

test("a start on a full copy-on-write file system uses the reserve", async () => {
  const first = new FaultyDisk();
  await append((await opened(first, new HandClock())).journal, accept(1, 1));
  for (const file of ["superblock", "journal-00000001"]) {
    const disk = first.clone();
    const [openFile, remove] = [disk.open.bind(disk), disk.remove.bind(disk)];
    disk.open = (name) => {
      if (name === file && disk.files.has("reserve")) disk.failWrite = noSpace;
      return openFile(name);
    };
    disk.remove = (name) => remove(name).then(() => void (disk.failWrite = null));
    const { records } = await open(disk, { segmentBytes, reserveBytes, clock: new HandClock() });
    expect([records, disk.files.has("reserve")]).toEqual([[accept(1, 1)], false]);
  }
});
