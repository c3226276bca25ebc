/** The consumers of a log, in the machine of its group: whole results, and a model under random commands. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Position } from "../../../core/position.ts";
import { Prng } from "../../../core/prng.ts";
import { encodeAppend, encodeDeleteLog, encodeTrim } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { type Disposition, encodeForget } from "../../../services/machines/queue/command.ts";
import { QueueMachine, type QueueResult } from "../../../services/machines/queue/machine.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { Assembler } from "../../../services/machines/restore.ts";
import { Chunker } from "../../../services/machines/snapshot.ts";
import { drained, feed } from "./store/kit.ts";
import { encodeOlderSeek, encodeOlderSettle, encodeOlderTake } from "../../harness/older_formats.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const record = { type: "", bytes: Uint8Array.of(1) };

class Group {
  readonly logs = new LogMachine(1);
  readonly queue = new QueueMachine(this.logs);
  readonly #reader = new Reader();

  log(major: number, command: Uint8Array): void {
    this.logs.apply(at(major), this.#reader.reset(command, headerBytes), false);
  }

  append(major: number, count: number): void {
    this.log(major, encodeAppend([{ name: "l", home: 1 }], Array(count).fill(record), null));
  }

  apply(major: number, command: Uint8Array): QueueResult {
    return this.queue.apply(at(major), this.#reader.reset(command, headerBytes));
  }

  /** With leases of 100. */
  take(major: number, limit: number, triesMax = 0, consumer = "c"): QueueResult {
    return this.apply(major, encodeOlderTake("l", consumer, { limit, leaseMicros: 100, triesMax }));
  }

  settle(major: number, dispositions: readonly Disposition[], failures = "", consumer = "c"): QueueResult {
    return this.apply(major, encodeOlderSettle("l", consumer, failures, dispositions));
  }
}

const handed = (lease: number, ...records: [offset: number, tries: number][]): QueueResult => ({
  kind: "taken",
  lease,
  records: records.map(([offset, tries]) => ({ offset, tries })),
  spent: [],
});

test("a record is leased to one worker of a consumer, and redelivered when the lease expires", () => {
  const group = new Group();
  group.append(1, 3);
  expect([
    group.take(10, 2),
    group.take(11, 2),
    group.take(12, 2),
    group.take(12, 2, 0, "other"),
    group.settle(13, [{ kind: "done", offset: 0, lease: 10 }]),
    group.take(109, 2),
    group.take(110, 2),
    // The first lease is stale; the second is valid.
    group.settle(111, [{ kind: "done", offset: 1, lease: 10 }, { kind: "done", offset: 1, lease: 110 }]),
    // A retry after a lost response.
    group.settle(112, [{ kind: "done", offset: 1, lease: 110 }]),
  ]).toEqual([
    handed(10, [0, 1], [1, 1]),
    handed(11, [2, 1]),
    handed(12),
    handed(12, [0, 1], [1, 1]),
    { kind: "settled", results: ["fine"] },
    handed(109),
    handed(110, [1, 2]),
    { kind: "settled", results: ["lost", "fine"] },
    { kind: "settled", results: ["fine"] },
  ]);
  expect([group.queue.needed("l"), group.queue.of("l").get("c")!.needed]).toEqual([0, 2]);
  expect(group.queue.stats()).toEqual({ consumers: 2, unfinished: 4, retried: 1, failed: 0 });
});

test("a record can be retried later, have its lease extended, or be released without counting the attempt", () => {
  const group = new Group();
  group.append(1, 3);
  group.take(10, 3);
  expect(group.settle(20, [
    { kind: "retry", offset: 0, lease: 10, micros: 15 },
    { kind: "extend", offset: 1, lease: 10, micros: 500 },
    { kind: "release", offset: 2, lease: 10 },
  ])).toEqual({ kind: "settled", results: ["fine", "fine", "fine"] });
  expect([group.take(34, 9), group.take(35, 9), group.take(300, 9), group.take(520, 9)]).toEqual([
    handed(34, [2, 1]),
    handed(35, [0, 2]),
    handed(300, [0, 3], [2, 2]),
    handed(520, [0, 4], [1, 2], [2, 3]),
  ]);
});

test("a record that exhausts its attempts is dead-lettered at the position of that command", () => {
  const group = new Group();
  group.append(1, 1);
  group.take(10, 1, 2);
  group.take(110, 1, 2);
  expect(group.take(210, 1, 2)).toEqual({
    kind: "taken",
    lease: 210,
    records: [],
    spent: [{ offset: 0, tries: 2 }],
  });
  const disposition: Disposition = { kind: "fail", offset: 0, lease: 210, record };
  expect([
    group.settle(211, [{ ...disposition, lease: 110 }], "failed"),
    group.settle(212, [disposition], "failed"),
    group.settle(213, [disposition], "failed"),
  ]).toEqual([
    { kind: "settled", results: ["lost"] },
    { kind: "settled", results: ["fine"] },
    { kind: "settled", results: ["fine"] },
  ]);
  expect(group.logs.read("failed", 0, 9, 9)).toEqual([{ offset: 0, position: at(212), ...record }]);
  group.log(214, encodeDeleteLog({ name: "failed", home: 1 }));
  group.append(215, 1);
  group.take(216, 1);
  expect(group.settle(217, [{ kind: "fail", offset: 1, lease: 216, record }], "failed")).toEqual({
    kind: "settled",
    results: ["no-dead-letter-log"],
  });
});

test("trimmed records are not delivered, and deleting a log deletes its consumers", () => {
  const group = new Group();
  group.append(1, 4);
  group.take(10, 2);
  group.log(11, encodeTrim({ name: "l", home: 1 }, 3));
  expect(group.take(200, 9)).toEqual(handed(200, [3, 1]));
  expect(group.queue.needed("l")).toBe(3);
  group.log(201, encodeDeleteLog({ name: "l", home: 1 }));
  expect([group.queue.of("l").size, group.take(202, 1), group.settle(203, []).kind]).toEqual([
    0,
    { kind: "gone" },
    "gone",
  ]);
});

test("a deleted consumer starts over, and its old leases are invalid", () => {
  const group = new Group();
  group.append(1, 1);
  group.take(10, 1);
  expect([
    group.apply(11, encodeForget("l", "c")),
    group.apply(12, encodeForget("l", "c")),
    group.settle(13, [{ kind: "done", offset: 0, lease: 10 }]),
    group.take(14, 1),
    group.settle(15, [{ kind: "done", offset: 0, lease: 10 }]),
  ]).toEqual([
    { kind: "forgotten", existed: true },
    { kind: "forgotten", existed: false },
    { kind: "settled", results: ["lost"] },
    handed(14, [0, 1]),
    { kind: "settled", results: ["lost"] },
  ]);
});

test("a seek finishes all records before its offset, except the listed ones", () => {
  const group = new Group();
  group.append(1, 6);
  group.log(2, encodeTrim({ name: "l", home: 1 }, 1));
  group.take(10, 2);
  expect([
    group.apply(11, encodeOlderSeek("l", "c", { offset: 4 }, [0, 2, 4])),
    // The old lease of the unfinished record is stale.
    group.settle(12, [{ kind: "done", offset: 1, lease: 10 }, { kind: "done", offset: 2, lease: 10 }]),
    group.take(13, 9),
    group.apply(14, encodeOlderSeek("l", "c", { last: 0 }, [])),
    group.take(15, 9),
    group.apply(16, encodeOlderSeek("l", "new", { last: 2 }, [])),
    group.take(17, 9, 0, "new"),
    group.apply(18, encodeOlderSeek("l", "c", { last: 100 }, [])),
    group.apply(19, encodeOlderSeek("l", "c", { offset: 0 }, [])),
    group.apply(20, encodeOlderSeek("l", "c", { offset: 7 }, [])),
    group.take(21, 9),
  ]).toEqual([
    { kind: "sought", next: 4 },
    { kind: "settled", results: ["fine", "lost"] },
    handed(13, [2, 1], [4, 1], [5, 1]),
    { kind: "sought", next: 6 },
    handed(15),
    { kind: "sought", next: 4 },
    handed(17, [4, 1], [5, 1]),
    { kind: "sought", next: 1 },
    { kind: "sought", next: 1 },
    { kind: "past-tail", next: 6 },
    handed(21, [1, 1], [2, 1], [3, 1], [4, 1], [5, 1]),
  ]);
});

test("no finished record is redelivered and no other is lost, across checkpoints", async () => {
  await fc.assert(fc.property(fc.integer(), (seed) => {
    const random = new Prng(seed);
    const group = new Group();
    let other = new QueueMachine(group.logs);
    const done = new Set<number>();
    /** The lease of each record, and its expiry. */
    const held = new Map<number, { readonly lease: number; readonly until: number }>();
    let count = 0;
    let now = 1;
    const both = (command: Uint8Array): QueueResult => {
      const result = group.apply(now, command);
      expect(other.apply(at(now), new Reader().reset(command, headerBytes))).toEqual(result);
      return result;
    };
    for (let step = 0; step < 150; step++) {
      now += 1 + random.below(40);
      const chance = random.unit();
      if (chance < 0.3) {
        const more = 1 + random.below(4);
        group.append(now, more);
        count += more;
      } else if (chance < 0.6) {
        const result = both(
          encodeOlderTake("l", "c", { limit: 1 + random.below(5), leaseMicros: 100, triesMax: 0 }),
        );
        if (result.kind !== "taken") throw new Error(result.kind);
        for (const { offset } of result.records) {
          expect(done.has(offset)).toBe(false);
          expect(held.get(offset)?.until ?? 0).toBeLessThanOrEqual(now);
          held.set(offset, { lease: result.lease, until: now + 100 });
        }
      } else if (chance < 0.95) {
        const [offset, { lease }] = [...held][random.below(held.size)] ?? [0, { lease: 1 }];
        const isOld = random.unit() < 0.2;
        const result = both(
          encodeOlderSettle("l", "c", "", [{ kind: "done", offset, lease: isOld ? lease - 1 : lease }]),
        );
        const isFine = result.kind === "settled" && result.results[0] === "fine";
        expect(isFine).toBe(done.has(offset) || held.has(offset) && !isOld);
        if (isFine) done.add(offset);
      } else if (chance < 0.97) {
        const next = random.below(count + 1);
        const unfinished = Array.from({ length: random.below(4) }, () => random.below(count + 1));
        expect(both(encodeOlderSeek("l", "c", { offset: next }, unfinished))).toEqual({
          kind: "sought",
          next,
        });
        done.clear();
        held.clear();
        for (let offset = 0; offset < next; offset++) if (!unfinished.includes(offset)) done.add(offset);
      } else {
        const bytes = drained(new Chunker(group.queue.snapshot()), 1 + random.below(50));
        other = new QueueMachine(group.logs);
        const loader = other.restore();
        feed(new Assembler(loader), bytes, () => 1 + random.below(50));
        loader.finish();
        expect(other.digest()).toBe(group.queue.digest());
      }
    }
    now += 1_000;
    const rest = both(encodeOlderTake("l", "c", { limit: 10_000, leaseMicros: 100, triesMax: 0 }));
    const left = Array.from({ length: count }, (_, offset) => offset).filter((offset) => !done.has(offset));
    expect(rest.kind === "taken" && rest.records.map(({ offset }) => offset)).toEqual(left);
  }));
});

test("malformed commands change nothing", () => {
  const group = new Group();
  group.append(1, 2);
  group.take(2, 1);
  const before = group.queue.digest();
  const take = encodeOlderTake("l", "c", { limit: 1, leaseMicros: 1, triesMax: 0 });
  const fail = encodeOlderSettle("l", "c", "f", [{ kind: "fail", offset: 0, lease: 1, record }]);
  for (const command of [take, fail, encodeForget("l", "c"), encodeOlderSeek("l", "c", { last: 1 }, [1])]) {
    for (let end = headerBytes; end < command.byteLength; end++) {
      expect(group.apply(3, command.subarray(0, end))).toEqual({ kind: "bad-request" });
    }
  }
  expect(group.settle(3, [{ kind: "fail", offset: 0, lease: 2, record }])).toEqual({ kind: "bad-request" });
  expect(group.queue.digest()).toBe(before);
  const loader = group.queue.restore();
  expect(() => feed(new Assembler(loader), Uint8Array.of(2, 0, 0, 0, 0), () => 5)).toThrow("Cannot restore");
});
