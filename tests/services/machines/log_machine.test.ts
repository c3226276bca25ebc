/** The log machine: complete results, a comparison with plain arrays under random commands, and malformed commands. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { Position } from "../../../core/position.ts";
import { encodeAppend, encodeTrim, type Homed } from "../../../services/machines/log/command.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import type { StoredRecord } from "../../../services/machines/log/tail_run.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Content } from "../../../services/memory/content.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { DataFiles } from "../../../services/machines/store/data_files.ts";
import { slow } from "../../harness/slow.ts";

const utf8 = new TextEncoder();
const reader = new Reader();
const at = (major: number, group = 1): Position => ({ major, group, minor: 0 });
const here = (name: string): Homed => ({ name, home: 1 });
const there = (name: string): Homed => ({ name, home: 2 });
const texts = (...values: string[]): Content[] =>
  values.map((text) => ({ type: "text/x-test", bytes: utf8.encode(text) }));

function apply(machine: LogMachine, position: Position, command: Uint8Array, reply = true): unknown {
  return machine.apply(position, reader.reset(command, headerBytes), reply);
}

/** Records that are all in memory. */
const read = (logs: LogMachine, name: string, from: number, limit: number, bytes: number) =>
  logs.read(name, from, limit, bytes) as StoredRecord[];

test("each command returns its result", () => {
  const logs = new LogMachine(1);
  const steps: [Uint8Array, unknown][] = [
    [encodeAppend([here("a")], texts("0"), null), { kind: "appended", parts: [{ first: 0, next: 1 }] }],
    [encodeAppend([here("a")], texts("1", "2"), 1), { kind: "appended", parts: [{ first: 1, next: 3 }] }],
    [encodeAppend([here("a")], texts("x"), 2), { kind: "unexpected", next: 3 }],
    [encodeAppend([here("b")], texts("x"), 1), { kind: "unexpected", next: 0 }],
    [encodeTrim(here("a"), 4), { kind: "past-tail", tail: 3 }],
    [encodeTrim(here("a"), 2), { kind: "trimmed", extent: { first: 2, next: 3 } }],
    [encodeTrim(here("a"), 1), { kind: "trimmed", extent: { first: 2, next: 3 } }],
    [encodeTrim(here("a"), 3), { kind: "trimmed", extent: { first: 3, next: 3 } }],
    [encodeTrim(here("never"), 0), { kind: "trimmed", extent: { first: 0, next: 0 } }],
    [encodeTrim(here("never"), 1), { kind: "past-tail", tail: 0 }],
    [encodeAppend([here("a")], texts("3"), 3), { kind: "appended", parts: [{ first: 3, next: 4 }] }],
    [encodeAppend([there("z")], texts("x"), null), null],
    [encodeTrim(there("z"), 0), null],
    [
      encodeAppend([here("b"), there("z"), here("a")], texts("m", "n"), null),
      { kind: "appended", parts: [{ first: 0, next: 2 }, { first: 4, next: 6 }], indices: [0, 2] },
    ],
  ];
  expect(steps.map(([command], index) => apply(logs, at(index + 1), command))).toEqual(
    steps.map(([, result]) => result),
  );
  const record = (offset: number, major: number, text: string) => ({
    offset,
    position: at(major),
    type: "text/x-test",
    bytes: utf8.encode(text),
  });
  expect(logs.read("a", 3, 10, 100)).toEqual([record(3, 11, "3"), record(4, 14, "m"), record(5, 14, "n")]);
  expect(logs.read("b", 0, 10, 100)).toEqual([record(0, 14, "m"), record(1, 14, "n")]);
  expect(logs.read("z", 0, 10, 100)).toEqual([]);
});

test("an append to several groups is one command whose parts fit together", () => {
  const first = new LogMachine(1);
  const second = new LogMachine(2);
  const command = encodeAppend([there("z"), here("a"), there("y")], texts("m"), null);
  expect([apply(first, at(5, 9), command), apply(second, at(5, 9), command)]).toEqual([
    { kind: "appended", parts: [{ first: 0, next: 1 }], indices: [1] },
    { kind: "appended", parts: [{ first: 0, next: 1 }, { first: 0, next: 1 }], indices: [0, 2] },
  ]);
  expect(read(second, "y", 0, 1, 1)[0]!.position).toEqual(at(5, 9));
});

test("a read is bounded by count and by bytes but returns one record if there is one", () => {
  const logs = new LogMachine(1);
  apply(logs, at(1), encodeAppend([here("a")], texts("12345", "12345", "1234567890", "1"), null));
  const page = (from: number, limit: number, bytes: number) =>
    read(logs, "a", from, limit, bytes).map(({ offset }) => offset);
  expect([
    page(0, 9, 99),
    page(0, 2, 99),
    page(0, 9, 1),
    page(0, 9, 10),
    page(0, 9, 19),
    page(2, 9, 10),
    page(4, 9, 9),
  ]).toEqual([
    [0, 1, 2, 3],
    [0, 1],
    [0],
    [0, 1],
    [0, 1],
    [2],
    [],
  ]);
});

slow.test("a log is an array with an oldest kept index, across runs, whatever is appended and trimmed", async () => {
  const size = fc.oneof(fc.nat(50), fc.nat(3_000), fc.integer({ min: 300_000, max: 700_000 }));
  const step = fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({
        kind: fc.constant("append" as const),
        sizes: fc.array(size, { minLength: 1, maxLength: 4 }),
      }),
    },
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant("trim" as const),
        share: fc.double({ min: 0, max: 1.1, noNaN: true }),
      }),
    },
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const logs = new LogMachine(1);
      const twin = new LogMachine(1);
      const model: { position: Position; size: number }[] = [];
      let first = 0;
      steps.forEach((step, index) => {
        const position = at(index + 1);
        if (step.kind === "append") {
          const records = step.sizes.map((size, i): Content => ({
            type: "",
            bytes: new Uint8Array(size).fill(model.length + i),
          }));
          const command = encodeAppend([here("a")], records, null);
          const parts = [{ first: model.length, next: model.length + records.length }];
          expect(apply(logs, position, command)).toEqual({ kind: "appended", parts });
          expect(apply(twin, position, command, false)).toBe(null);
          model.push(...step.sizes.map((size) => ({ position, size })));
        } else {
          const offset = Math.floor(model.length * step.share);
          apply(logs, position, encodeTrim(here("a"), offset));
          apply(twin, position, encodeTrim(here("a"), offset), false);
          if (offset <= model.length) first = Math.max(first, offset);
        }
        const kept = model.slice(first);
        const bytes = kept.reduce((sum, { size }) => sum + size, 0);
        expect([logs.extent("a"), logs.bytes("a")]).toEqual([{ first, next: model.length }, bytes]);
      });
      const records = read(logs, "a", first, 1_000_000, Infinity).map(({ offset, position, bytes }) => {
        expect(Buffer.alloc(bytes.byteLength, offset % 256).equals(bytes)).toBe(true);
        return [offset, position, bytes.byteLength];
      });
      expect(records).toEqual(
        model.slice(first).map(({ position, size }, index) => [first + index, position, size]),
      );
      expect(twin.digest()).toBe(logs.digest());
      // Only records that are not enough for a run are held here, whatever there has been.
      expect(logs.stats().heldBytes).toBeLessThan(180 << 10);
    }),
    { numRuns: 40 },
  );
});

test("many small logs cost about a quarter of a kilobyte each", () => {
  const logs = new LogMachine(1);
  for (let n = 0; n < 1_000; n++) {
    apply(logs, at(n + 1), encodeAppend([here(`log-${n}`)], texts("a short record"), null), false);
  }
  expect(logs.stats()).toEqual({
    logs: 1_000,
    records: 1_000,
    bytes: 14_000,
    heldBytes: 1_000 * (256 + 16) + logs.heldBytes,
  });
});

test("a watcher is notified of every change of its log until it unsubscribes", () => {
  const logs = new LogMachine(1);
  let heard = 0;
  const cancel = logs.watch("a", () => heard++);
  const counts = [
    encodeAppend([here("a")], texts("0", "1"), null),
    encodeAppend([here("b")], texts("x"), null),
    encodeAppend([here("b"), here("a")], texts("2"), null),
    encodeTrim(here("a"), 2),
    encodeTrim(here("a"), 99),
  ].map((command) => (apply(logs, at(1), command, false), heard));
  cancel();
  apply(logs, at(2), encodeAppend([here("a")], texts("3"), null), false);
  expect([counts, heard]).toEqual([[1, 1, 2, 3, 3], 3]);
});

test("malformed commands change nothing at any of the groups they name", () => {
  const first = new LogMachine(1);
  const second = new LogMachine(2);
  apply(first, at(1), encodeAppend([here("a")], texts("v"), null));
  const digests = [first.digest(), second.digest()];
  const good = encodeAppend([here("a"), there("z")], texts("value", "another"), null);
  for (let length = 0; length < good.byteLength; length++) {
    const cut = good.subarray(0, length);
    // Before its own name is read, a group cannot know that the command concerns it.
    for (const machine of [first, second]) {
      expect(apply(machine, at(2), cut)).toEqual({ kind: "bad-request" });
    }
  }
  const wrong = [
    encodeAppend([], texts("x"), null),
    encodeAppend([here("a")], [], null),
    encodeAppend([here("a"), here("a")], texts("x"), null),
    encodeAppend([here("a"), here("b")], texts("x"), 0),
    encodeAppend([here("no spaces")], texts("x"), null),
    encodeAppend([here("")], texts("x"), null),
    encodeTrim(here("a"), 2 ** 53),
    new Uint8Array([...encodeTrim(here("a"), 1), 0]),
    new Uint8Array([...encodeAppend([here("a")], texts("x"), null), 0]),
  ];
  for (const command of wrong) expect(apply(first, at(2), command)).toEqual({ kind: "bad-request" });
  expect([first.digest(), second.digest()]).toEqual(digests);
});

test("no bytes make the machine throw", async () => {
  const logs = new LogMachine(1);
  const twin = new LogMachine(1);
  const header = new Uint8Array(headerBytes);
  const good = encodeAppend([here("a"), there("z")], texts("value", "another"), null);
  const mutated = fc.array(fc.tuple(fc.nat(good.length - 1), fc.nat(255)), { maxLength: 3 }).map(
    (changes) => {
      const command = good.slice();
      for (const [where, byte] of changes) command[where] = byte;
      return command;
    },
  );
  const random = fc.uint8Array({ maxLength: 40 }).map((body) => new Uint8Array([...header, ...body]));
  await fc.assert(
    fc.property(fc.oneof(random, mutated), (command) => {
      expect(apply(logs, at(5), command)).toEqual(apply(twin, at(5), command));
    }),
    { numRuns: 2_000 },
  );
  expect(logs.digest()).toBe(twin.digest());
});

test("reusing the previous run's memory changes no view, and the memory is released with the next file", () => {
  const files = new DataFiles({ fileBytes: 256 << 10 });
  const logs = new LogMachine(1, files);
  let major = 0;
  const add = (name: string, kibibytes: number, byte: number): void => {
    const records = Array(kibibytes).fill({ type: "", bytes: new Uint8Array(1_024).fill(byte) });
    apply(logs, at(++major), encodeAppend([here(name)], records, null), false);
    files.settle();
  };
  add("a", 80, 1);
  const { data } = logs.view().get("a")!.tail;
  const before = data.slice();
  add("a", 48, 2);
  add("a", 62, 3);
  expect(data).toEqual(before);
  expect(read(logs, "a", 0, 1_000, Infinity).map(({ bytes }) => bytes[0]).join("")).toBe(
    "1".repeat(80) + "2".repeat(48) + "3".repeat(62),
  );
  expect(logs.stats().heldBytes).toBeGreaterThan(64 << 10);
  add("b", 80, 4);
  expect([files.filled, logs.stats().heldBytes < 1_024]).toEqual([1, true]);
});
