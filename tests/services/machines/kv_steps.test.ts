/** The work of one step does not grow with a KV machine's keys or with its history. */
import { expect, spyOn, test } from "bun:test";
import { type Position, start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { notedPerStep, Postponement } from "../../../services/kv/postponement.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { encodeExpire, encodePurge } from "../../../services/machines/kv/command.ts";
import { purgedRunsPerStep } from "../../../services/machines/kv/history.ts";
import { expiredPerCommand, KvMachine } from "../../../services/machines/kv/machine.ts";
import { encodeConcurrentStep, opHandOver } from "../../../services/machines/kv/moves.ts";
import { evictedPerStep } from "../../../services/machines/kv/retention.ts";
import { KeyIndex } from "../../../services/machines/store/key_index.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Hosted } from "../../../services/replica/replicas.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const value = new Uint8Array(1);

function open() {
  const kv = new KvMachine();
  let major = 0;
  return {
    kv,
    apply: (command: Uint8Array) => kv.apply(at(++major), new Reader().reset(command, headerBytes), true),
    write(count: number, keyOf: (n: number) => string, deadline: number | null = null): void {
      for (let n = 0; n < count; n++) {
        kv.write(at(++major), keyOf(n), "", value, deadline);
        kv.publish();
      }
    },
  };
}

test("an expiry examines only the keys that it deletes, however many are due or handed over", () => {
  const { kv, apply, write } = open();
  write(3_000, (n) => `a${n}`, 1);
  write(3_000, (n) => `b${n}`, 2);
  apply(encodeConcurrentStep(opHandOver, { from: "a", to: "b", number: 1, attempt: 1 }, 0, 1));
  const own = kv.keys({ from: "b", to: null });
  using examined = spyOn(kv.moves, "suspendedAround");
  apply(encodeExpire(2));
  expect(examined).toHaveBeenCalledTimes(expiredPerCommand + 1);
  expect(kv.keys({ from: "b", to: null })).toEqual(own.slice(expiredPerCommand));
});

test("the deletion of a range neither lists nor searches its keys", () => {
  const { kv, write } = open();
  write(3_000, (n) => `a${n}`, 1);
  write(1, () => "b", 2);
  using searched = spyOn(KeyIndex.prototype, "findBytes");
  expect(kv.eraseRange(at(1e6), "a", "b")).toBe(3_000);
  expect([searched.mock.calls.length, kv.firstDeadline, kv.history.stats().changes]).toEqual([0, 2, 6_001]);
});

test("the deletion of etcd's keys continues after each page, and skips the counter", () => {
  const { kv, write } = open();
  write(3_000, (n) => `etcd/keys/${n}`);
  kv.revisions.begin(at(1e6), 1);
  expect([kv.eraseRange(at(2e6), "", null, 1_000), kv.eraseRange(at(3e6), "", null)]).toEqual([1_000, 2_000]);
  expect(kv.stats().entries).toBe(1);
});

test.each(["bounded", "shed"])("a long history that is %s shrinks in steps", (how) => {
  const { kv: { history }, write } = open();
  write(evictedPerStep + 5_000, () => "k");
  const { bytes } = history.stats();
  if (how === "bounded") history.retain({ bytes: 1 });
  else expect([history.shed(Infinity), history.stats().bytes]).toEqual([bytes, 0]);
  expect(history.stats().changes).toBeWithin(4_980, 5_001);
  write(10, () => "k");
  expect(history.stats().changes).toBeWithin(4_800, 4_980);
  for (const now of [0, 1]) history.poll(now, 0);
  expect(history.stats().changes).toBe(how === "shed" ? 10 : 0);
});

test("old changes leave a history that has room, unless a reader or store.history keeps them", () => {
  const { kv, write } = open();
  const { history } = kv;
  write(10, () => "k");
  const oldestWith = (bounds: Parameters<typeof history.retain>[0]): Position => {
    history.retain(bounds);
    history.poll(0, 0);
    return history.oldest;
  };
  const release = history.keep(at(3));
  expect(oldestWith({ expiredBefore: 100 })).toEqual(at(2));
  release();
  expect(oldestWith({ after: 6 })).toEqual(at(5));
  expect(oldestWith({ after: null })).toEqual(at(10));
  expect([kv.retains(at(9)), kv.retains(at(10)), kv.read("k") === null]).toEqual([false, true, false]);
});

test("a purge of a long history refuses its readers immediately, and frees the values in steps", () => {
  const { kv, apply, write } = open();
  const { history } = kv;
  write((purgedRunsPerStep + 1) * 1_024, (n) => "abc"[n % 3]!);
  const cursors = ["a", "b"].map((key) => history.open(start, key, `${key}\0`)!);
  const retainsErased = (): boolean => {
    for (const search = history.retainsErased({ from: "", to: null });;) {
      const { done, value } = search.next();
      if (done) return value;
    }
  };
  apply(encodePurge({ from: "a", to: "b" }));
  expect(cursors.map((cursor) => history.seek(cursor))).toEqual(["lost", at(2)]);
  expect(kv.retains(at(5), { from: "a", to: "b" })).toBe(false);
  history.poll(0, 0);
  expect(retainsErased()).toBe(true);
  apply(encodePurge({ from: "c", to: "d" }));
  for (let polls = 0; polls < 3; polls++) history.poll(0, 0);
  expect([retainsErased(), history.changes.isPurging, history.seek(cursors[1]!)]).toEqual([
    false,
    false,
    at(2),
  ]);
});

test("a leap of the clock notes the deadlines in steps, and expiry waits for the last", () => {
  const { kv, write } = open();
  write(2 * notedPerStep + 1, (n) => `a${n}`, 50_000);
  write(100, (n) => `b${n}`, 500_000);
  const timers: (() => void)[] = [];
  const postponement = new Postponement(
    { now: () => 100_000, after: (_: number, wake: () => void) => timers.push(wake) } as unknown as Context,
    { machine: kv, replica: { applied: at(100_000) } } as Hosted<KvMachine>,
  );
  using examined = spyOn(kv, "versionOf");
  const seen: unknown[] = [];
  timers.push(() => postponement.add({ since: 0, from: 10_000, to: 100_000, isInherited: false }, () => {}));
  for (const wake of timers) {
    wake();
    seen.push([examined.mock.calls.length, postponement.isWaiting]);
  }
  expect(seen).toEqual([[notedPerStep, true], [2 * notedPerStep, true], [2 * notedPerStep + 1, false]]);
  expect(postponement.isOwed).toBe(true);
});

test.each([false, true])("a deletion that outgrows its memory ends the history (parked: %p)", (isParked) => {
  const kv = new KvMachine({ historyBytes: 1 << 20, historyIndexBytes: 8_000, deletionIndexBytes: 16_000 });
  const { history } = kv;
  const put = (major: number, key: string): void => (kv.write(at(major), key, "", value), kv.publish());
  for (let n = 1; n <= 3_000; n++) put(n, `a${n}`);
  kv.eraseRange(at(3_001), "a", "b", 250);
  kv.publish();
  expect(kv.retains(at(3_000))).toBe(true);
  const cursors = [history.open(at(3_001), "a9", "b")!, history.open(at(3_001), "b", null)!];
  for (const cursor of cursors) {
    history.listen(cursor, () => history.seek(cursor));
    history.seek(cursor);
  }

  const erase = (): void => {
    expect([kv.eraseRange(at(4_000), "a", "b"), history.stats().indexBytes]).toEqual([2_750, 0]);
    expect(history.changes.files.newest.liveBytes).toBe(0);
    put(4_000, "a");
  };
  if (isParked) {
    history.hold(at(4_000), [{ from: "a", to: "b" }]);
    history.release(at(4_000), erase);
  } else erase();
  put(4_001, "b");
  kv.eraseRange(at(4_002), "a", "b");
  kv.publish();
  expect(cursors.map((cursor) => history.seek(cursor))).toEqual(["lost", at(4_001)]);
  expect([3_001, 4_000].map((major) => kv.retains(at(major)))).toEqual([false, true]);
});
