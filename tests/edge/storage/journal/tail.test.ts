/** The last batch, which no later frame proves durable: damage in it never passes as a torn write. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import type { JournalRecord } from "../../../../core/effects.ts";
import { inspect } from "../../../../edge/storage/journal/inspect.ts";
import { FaultyDisk } from "../../../harness/faulty_disk.ts";
import { slow } from "../../../harness/slow.ts";
import { accept, append, HandClock, open, random, settled } from "./kit.ts";

const segment = "journal-00000001";
const first = accept(1, 1);
const reopen = (disk: FaultyDisk) => open(disk, { clock: new HandClock() });

/** A disk whose process was killed just after it had acknowledged `last`, which starts at byte 4 096. */
async function killedAfter(...last: JournalRecord[]) {
  const disk = new FaultyDisk();
  const { journal } = await reopen(disk);
  await append(journal, first);
  await append(journal, ...last);
  return { disk: disk.kill(), end: journal.stats().bytesWritten };
}

test("a damaged byte in the last batch is restored, reported, and durably rewritten", async () => {
  const { disk } = await killedAfter(accept(1, 2));
  const original = disk.bytes(segment).slice();
  disk.flip(segment, 4_096 + 150, 0x41);
  expect((await inspect(disk, runtime.crc32)).damage).toMatchObject([{ file: segment, offset: 4_096 }]);
  const { records, recovery } = await reopen(disk);
  expect(records).toEqual([first, accept(1, 2)]);
  expect(recovery).toMatchObject({ torn: null, rejoining: false, repaired: [segment] });
  expect(disk.losePower(() => 0).bytes(segment)).toEqual(original);
});

slow.test("no byte or block of the last batch is needed, whatever its size", async () => {
  // The sizes put the end of the records before the trailer, in its place, and on the end of a sector.
  for (const size of [0, 2_400, 2_900, 3_500, 3_624, 11_000]) {
    const last = [accept(1, 2), accept(1, 3, 253, size), accept(1, 4, 1, 8)];
    const { disk, end } = await killedAfter(...last);
    const intact = await reopen(disk.clone());
    expect([intact.records, intact.recovery.torn]).toEqual([[first, ...last], null]);
    const next = random(size);
    for (let block = 4_096; block < end; block += 512) {
      const byte = disk.clone();
      byte.flip(segment, block + Math.floor(next() ** 3 * 512), 1 + Math.floor(next() * 255));
      const whole = disk.clone();
      for (let at = block; at < block + 512; at++) whole.flip(segment, at, Math.floor(next() * 256));
      for (const damaged of [byte, whole]) {
        expect([size, block, (await reopen(damaged)).records.length]).toEqual([size, block, 4]);
      }
    }
  }
});

test("a batch has the stored format", async () => {
  const { disk } = await killedAfter(accept(1, 2, 1, 3_000));
  const stored = await Bun.file(new URL("../../../data/journal_trailer.bin", import.meta.url)).bytes();
  expect(disk.bytes(segment).subarray(0, 12_288)).toEqual(stored);
});

test("every byte of a frame's header is restored", async () => {
  const { disk } = await killedAfter(accept(1, 2));
  for (let at = 4_096; at < 4_096 + 32; at++) {
    const damaged = disk.clone();
    damaged.flip(segment, at, 0x80);
    expect((await reopen(damaged)).records.length).toBe(2);
  }
});

test("the first batch of a segment is restored too", async () => {
  const disk = new FaultyDisk();
  const { journal } = await reopen(disk);
  const records = [accept(1, 1, 1, 40_000), accept(1, 2, 1, 40_000)];
  for (const record of records) await append(journal, record);
  const killed = disk.kill();
  killed.flip("journal-00000002", 20_000);
  const second = await reopen(killed);
  await append(second.journal, accept(1, 3));
  expect((await reopen(killed.kill())).records).toEqual([...records, accept(1, 3)]);
});

test("damage that parity cannot restore is no torn tail, so the node rejoins", async () => {
  const { disk } = await killedAfter(accept(1, 2, 1, 9_000));
  const twice = disk.clone();
  for (const at of [5_000, 11_000]) twice.flip(segment, at);
  const overwritten = disk.clone();
  overwritten.bytes(segment).fill(0x55, 4_096, 8_192);
  for (const damaged of [twice, overwritten]) {
    await expect(reopen(damaged)).rejects.toThrow(
      `Cannot start: "/test/${segment}" is damaged after byte 224: record 2 was written whole and is unreadable`,
    );
    expect(await inspect(damaged, runtime.crc32)).toMatchObject({ torn: null, damage: [{ file: segment }] });
    let next = damaged;
    for (const truncated of [true, true, undefined] as const) {
      const { journal, records, recovery } = await open(next, { clock: new HandClock(), replicated: true });
      expect([records, recovery.truncated]).toEqual([[first], truncated]);
      if (next !== damaged) await journal.rejoined();
      next = next.losePower(() => 0);
    }
  }
});

test("a damaged mark is restored if the last batch was synced together with it", async () => {
  const [disk, clock] = [new FaultyDisk(), new HandClock()];
  const { journal } = await open(disk, { clock });
  await append(journal, first);
  await clock.pass(1_000);
  await append(journal, accept(1, 2));
  expect(journal.stats().bytesWritten).toBe(3 * 4_096);
  const killed = disk.kill();
  const original = killed.bytes(segment).slice();
  killed.flip(segment, 4_096 + 10);
  const { records, recovery } = await reopen(killed);
  expect([records, recovery.repaired]).toEqual([[first, accept(1, 2)], [segment]]);
  expect(killed.losePower(() => 0).bytes(segment)).toEqual(original);
});

test("damage is no torn tail after a batch without a trailer either", async () => {
  const { disk } = await killedAfter(accept(1, 2, 1, 9_000));
  // As after a truncation, or from 0.5.0.
  disk.bytes(segment).fill(0, 3_072, 4_096);
  for (const at of [5_000, 11_000]) disk.flip(segment, at);
  await expect(reopen(disk)).rejects.toThrow("record 2 was written whole and is unreadable");
});

test("a node without peers refuses a destroyed last batch, until an operator accepts its loss", async () => {
  const { disk } = await killedAfter(accept(1, 2));
  disk.bytes(segment).fill(0x55, 4_096, 8_192);
  await expect(reopen(disk)).rejects.toThrow('create the empty file "/test/truncated" to start without');
  await disk.replace("truncated", new Uint8Array(0));
  const { journal, records } = await reopen(disk);
  await journal.rejoined();
  expect([records, disk.files.has("truncated")]).toEqual([[first], false]);
});

test("a node without peers starts if its disk has garbled a write in flight", async () => {
  const { disk } = await killedAfter(accept(1, 2));
  disk.bytes(segment).fill(0x55, 8_192, 9_192);
  const { records, recovery } = await reopen(disk);
  expect([records.length, recovery.truncated]).toEqual([2, true]);
});

slow.test("whichever blocks of a write reach the disk, twice in a row, it is no damage", async () => {
  for (let seed = 1; seed <= 150; seed++) {
    const next = random(seed);
    let disk = new FaultyDisk();
    let kept: JournalRecord[] = [];
    for (let round = 0; round < 3; round++) {
      const { journal, records, recovery } = await reopen(disk);
      expect([seed, records, recovery.repaired ?? recovery.truncated])
        .toEqual([seed, kept.slice(0, records.length), undefined]);
      await settled();
      const before = disk.bytes(segment).slice();
      const batch = [1, 2, 3].map((n) => accept(1, records.length + n, 1, Math.floor(next() ** 2 * 4_000)));
      await append(journal, ...batch);
      disk = disk.kill();
      kept = [...records, ...batch];
      const lost = next() ** 2;
      for (let at = 0; at < before.length; at += 512) {
        if (next() < lost) disk.bytes(segment).set(before.subarray(at, at + 512), at);
      }
    }
  }
});

slow.test("whichever blocks of several unsynced batches and marks reach the disk, it is no damage", async () => {
  for (let seed = 1; seed <= 150; seed++) {
    const next = random(seed);
    const [disk, clock] = [new FaultyDisk(), new HandClock()];
    const { journal } = await open(disk, { clock, durability: "async" });
    await append(journal, first);
    await clock.pass(1_000);
    const kept = [first];
    for (let batches = 0; batches < 3; batches++) {
      const batch = [1, 2, 3].map((n) => accept(1, kept.length + n, 1, Math.floor(next() ** 3 * 3_000)));
      await append(journal, ...batch);
      kept.push(...batch);
    }
    const killed = disk.kill();
    const bytes = killed.bytes(segment);
    const lost = next() ** 2;
    for (let at = 4_096; at < bytes.length; at += 512) if (next() < lost) bytes.fill(0, at, at + 512);
    const { records, recovery } = await reopen(killed);
    expect([seed, records, recovery.repaired ?? recovery.truncated])
      .toEqual([seed, kept.slice(0, records.length), undefined]);
  }
});
