/** The catalog of logs. */
import { expect, test } from "bun:test";
import {
  Catalog,
  encodeCreate,
  encodeRehome,
  encodeRemember,
  encodeReplace,
} from "../../../services/machines/log/catalog.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { headerBytes } from "../../../services/machines/command.ts";

const reader = new Reader();
const at = { major: 1, group: 1, minor: 0 };

test("the catalog keeps the first home of a log permanently", () => {
  const catalog = new Catalog();
  const apply = (command: Uint8Array) => catalog.apply(at, reader.reset(command, headerBytes));
  expect([
    apply(encodeCreate("a", 2, true)),
    apply(encodeCreate("a", 2, true)),
    apply(encodeCreate("a", 3, true)),
    apply(encodeCreate("a", 3, false)),
    apply(encodeCreate("b", 1, false)),
    apply(encodeCreate("bad name", 1, false)),
    apply(encodeCreate("c", 0, false)),
    apply(encodeCreate("c", 1, false).subarray(0, 11)),
    apply(new Uint8Array(0)),
  ]).toEqual([
    { kind: "found", home: 2, generation: 0, created: true },
    { kind: "found", home: 2, generation: 0, created: false },
    { kind: "differs", home: 2, generation: 0 },
    { kind: "found", home: 2, generation: 0, created: false },
    { kind: "found", home: 1, generation: 0, created: true },
    { kind: "bad-request" },
    { kind: "bad-request" },
    { kind: "bad-request" },
    { kind: "bad-request" },
  ]);
  expect(catalog.all()).toEqual([{ name: "a", home: 2 }, { name: "b", home: 1 }]);
});

test("a late duplicate of a move does not undo the next move", () => {
  const catalog = new Catalog();
  const first = encodeRehome(2, [{ name: "a", moves: 0 }]);
  for (
    const command of [encodeCreate("a", 1, true), first, encodeRehome(3, [{ name: "a", moves: 1 }]), first]
  ) {
    catalog.apply(at, reader.reset(command, headerBytes));
  }
  expect(catalog.all()).toMatchObject([{ name: "a", home: 3 }]);
});

test("only the log of the lost group is replaced, and only once", () => {
  const catalog = new Catalog();
  const apply = (command: Uint8Array) => catalog.apply(at, reader.reset(command, headerBytes));
  apply(encodeCreate("a", 2, true));
  expect([1, 2, 2].map((lost) => apply(encodeReplace("a", lost, 4, true)))).toEqual([
    { kind: "differs", home: 2, generation: 0 },
    { kind: "found", home: 4, generation: 1, created: true },
    { kind: "found", home: 4, generation: 1, created: false },
  ]);
  // Journals hold these bytes.
  expect([...encodeReplace("a", 2, 4, true).subarray(headerBytes)]).toEqual([9, 2, 0, 1, 4, 0, 1, 97]);
});

test("only the moved catalog remembers a deletion's outcome, and journals keep its bytes", () => {
  const stored = Uint8Array.of(8, 1, 2, 0, 3, 0, 0, 0, 0, 0, 0);
  expect(encodeRemember(String.fromCharCode(...stored.subarray(1))).subarray(headerBytes)).toEqual(stored);
  expect([true, false].map((isTarget) => new Catalog(isTarget).apply(at, reader.reset(stored, 0)))).toEqual([
    { kind: "named", home: 2, generation: 3 },
    expect.objectContaining({ kind: "bad-request" }),
  ]);
});
