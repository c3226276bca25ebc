/** One group's log: what an install drops, what learning costs, what leaves memory. */
import { expect, test } from "bun:test";
import type { Entry } from "../../core/entry.ts";
import { Log } from "../../core/group/log.ts";

const entry = (instance: number, ballot: number, bytes = 10): Entry => ({
  instance,
  ballot,
  stamp: instance * 10,
  count: 1,
  slotBase: instance - 1,
  slots: 1,
  kind: "batch",
  batches: [{ origin: 1, sequence: instance, count: 1, bytes: new Uint8Array(bytes) }],
});

const run = (from: number, to: number, ballot: number, bytes?: number): Entry[] =>
  Array.from({ length: to - from + 1 }, (_, index) => entry(from + index, ballot, bytes));

test("an install drops the undecided suffix and nothing else", () => {
  const log = new Log();
  log.install(1, 0, 1, 0, run(1, 5, 1));
  log.decide(3);
  log.install(2, 3, 5, 3, run(4, 5, 2));
  expect(log.suffix.map(({ instance, ballot }) => [instance, ballot])).toEqual([[1, 1], [2, 1], [3, 1], [
    4,
    2,
  ], [5, 2]]);
  expect(() => log.install(3, 2, 3, 2, run(3, 3, 3))).toThrow(
    "Cannot drop what is above 2: 3 is decided (I4)",
  );
});

test("a gap, a timestamp that does not rise, and slots that do not continue are refused", () => {
  const log = new Log();
  log.append(entry(1, 1));
  expect(() => log.append(entry(3, 1))).toThrow("Cannot append 3: the log ends at 1");
  expect(() => log.append({ ...entry(2, 1), stamp: 10 })).toThrow("(I3)");
  expect(() => log.append({ ...entry(2, 1), slotBase: 7 })).toThrow("(I7)");
});

test("entries of its own ballot leave a log whole, foreign ones leave only a decided prefix", () => {
  const log = new Log();
  log.install(2, 0, 1, 0, run(1, 2, 2));
  log.learn(2, run(3, 4, 2));
  expect([log.ballot, log.decided]).toEqual([2, 4]);
  log.learn(4, run(5, 5, 3));
  expect([log.ballot, log.start, log.decided, log.last]).toEqual([0, 0, 5, 5]);
});

test("what leaves memory is decided, and its end is still known", () => {
  const log = new Log();
  log.install(1, 0, 1, 0, run(1, 100, 1, 1_000));
  log.decide(60);
  log.evict(60, 50_000, 1_000);
  expect(log.first).toBe(56);
  expect([log.ballotAt(55), log.ballotAt(54), log.get(55), log.get(56)?.instance]).toEqual([
    1,
    undefined,
    undefined,
    56,
  ]);
  log.evict(60, 0, 1_000);
  expect(log.first).toBe(61);
  log.truncate(60);
  expect([log.last, log.topStamp, log.slots]).toEqual([60, 600, 60]);
});

test("of small entries so many stay in memory, and so many are kept at all", () => {
  const log = new Log();
  log.install(1, 0, 1, 0, run(1, 3_000, 1));
  log.decide(3_000);
  log.evict(3_000, 1 << 20, 2_500);
  expect(log.first).toBe(1);
  log.evict(3_000, 1 << 20, 1_000);
  expect([log.first, log.get(2_001)?.instance]).toEqual([2_001, 2_001]);
  const few = { retainBytes: 1 << 20, retainEntries: 2_000 };
  expect(log.trim(900, 0, few)).toBe(true);
  // Up to the last index entry that leaves that many.
  expect(log.trimmed).toBe(768);
  expect(log.trim(900, 0, few)).toBe(false);
  log.trim(1_999, 0, { retainBytes: 0, retainEntries: 2_000 });
  expect(log.trimmed).toBe(1_792);
});

test("a quiet log is trimmed beyond its last indexed entry, once the journal has grown past it", () => {
  const volume = { bytes: 0 };
  const log = new Log(256, 10_000, volume);
  const few = { retainBytes: 10_000, retainEntries: 8_000 };
  log.install(1, 0, 1, 0, run(1, 5, 1));
  log.decide(5);
  expect(log.trim(4, 5, few)).toBe(false);
  volume.bytes += 40_000;
  const { stamp, slots } = log.summary(4)!;
  expect(log.trim(4, 5, few)).toBe(true);
  expect([log.trimmed, log.first, log.trimmedEnd.stamp, log.trimmedEnd.slots]).toEqual([4, 5, stamp, slots]);
  log.append(entry(6, 1));
  log.decide(6);
  log.trim(6, 6, few);
  expect([log.trimmed, log.first]).toEqual([5, 6]);
});

test("large entries are trimmed one by one, not by the hundred", () => {
  const log = new Log(256, 1_000);
  const few = { retainBytes: 8_000, retainEntries: 8_000 };
  log.install(1, 0, 1, 0, run(1, 100, 1, 1_000));
  log.decide(100);
  log.evict(100, 0, 0);
  log.trim(60, 100, few);
  expect(log.trimmed).toBe(60);
  log.trim(100, 100, few);
  expect(log.trimmed).toBe(92);
});

test("a group in which little happens gives up what others have long since written past, also from memory", () => {
  const volume = { bytes: 0 };
  const log = new Log(256, 1_000, volume);
  const few = { retainBytes: 10_000, retainEntries: 8_000 };
  for (const one of run(1, 100, 1)) {
    log.append(one);
    volume.bytes += 1_000;
  }
  log.decide(100);
  log.trim(100, 90, few);
  expect([log.trimmed, log.first, log.last]).toEqual([64, 65, 100]);
  volume.bytes += 1_000_000;
  log.trim(100, 90, few);
  expect([log.trimmed, log.first, log.last]).toEqual([90, 91, 100]);
});

test("an index lookup never overshoots its target", () => {
  const log = new Log();
  log.install(1, 0, 1, 0, run(1, 1_000, 1));
  for (const instance of [1, 256, 257, 258, 700, 1_000]) {
    const found = log.indexedBelow(instance * 10, "stamp");
    expect(found).toBeLessThanOrEqual(instance);
    expect(instance - found).toBeLessThan(256);
  }
  log.truncate(300);
  expect(log.indexedBelow(10_000, "stamp")).toBe(257);
});

test("entries after the end of an epoch get no vote, and are dropped with its ballot", () => {
  const log = new Log();
  log.install(1, 0, 1, 0, [entry(1, 1), { ...entry(2, 1), kind: "epoch", batches: [] }, entry(3, 1)]);
  expect([log.votable, log.last]).toEqual([2, 3]);
  log.decide(2);
  log.endBallot();
  expect([log.votable, log.last]).toEqual([2, 2]);
});

test.each([4, 5])(
  "a restart keeps the first position of a log that was trimmed to %d of 5 entries",
  (upTo) => {
    const restarted = (log: Log): Log => {
      const next = new Log(256, 10_000);
      next.resetTo({ instance: log.last, ...log.summary(log.last)!, started: [], seen: [] }, log.sparseIndex);
      next.restoreTrimmed(log.trimmed);
      return next;
    };
    const volume = { bytes: 0 };
    const first = new Log(256, 10_000, volume);
    first.learn(0, run(1, 5, 1));
    volume.bytes += 40_000;
    first.trim(upTo, 5, { retainBytes: 10_000, retainEntries: 8_000 });
    const second = restarted(first);
    second.learn(5, run(6, 8, 1));
    // A reader that resumes after a later position would otherwise be told that it has missed entries.
    expect(restarted(second).trimmedEnd).toEqual({ stamp: (upTo + 1) * 10 - 1, slots: upTo });
  },
);
