/** The stored forms of a fence: group 2 is closed in the configuration of rank 7, or the prefix "t/1/" has moved in it. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import {
  Catalog,
  encodeCreate,
  encodeCreateBeside,
  encodeCreateRanked,
  encodeFence,
  encodeFencePrefix,
} from "../../../services/machines/log/catalog.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import prefixed from "../../data/catalog_prefix_fence_1.json" with { type: "json" };
import stored from "../../data/catalog_fence_1.json" with { type: "json" };

test("the stored command and the stored checkpoint fence the group", () => {
  const [replayed, restored] = [new Catalog(), new Catalog()];
  replayed.apply(start, new Reader().reset(Buffer.from(stored.command, "hex")));
  const loader = restored.restore();
  for (const item of stored.checkpoint.map((hex) => Buffer.from(hex, "hex"))) {
    loader.take(item, 0, loader.measure(item, 0, item.length));
  }
  loader.finish();
  for (const catalog of [replayed, restored]) {
    const creation = new Reader().reset(encodeCreate("late", 2, false), headerBytes);
    expect(catalog.apply(start, creation)).toEqual({ kind: "fenced", group: 2, rank: 7 });
  }
  expect(restored.digest()).toBe(replayed.digest());
});

test("a fence is encoded as stored", () => {
  const bytes = encodeFence(2, 7, true);
  expect(Buffer.from(bytes.subarray(headerBytes)).toString("hex")).toBe(stored.command);
});

test("the stored fence of a prefix refuses only new logs that an older configuration places under it", () => {
  const apply = (catalog: Catalog, bytes: Uint8Array) =>
    catalog.apply(start, new Reader().reset(bytes, headerBytes));
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes.subarray(headerBytes)).toString("hex");
  expect([encodeFencePrefix("t/1/", 7), encodeCreateRanked("t/1/a", 2, 7)].map(hex))
    .toEqual([prefixed.command, prefixed.creation]);
  const [replayed, restored] = [new Catalog(), new Catalog()];
  apply(replayed, encodeFencePrefix("t/1/", 7));
  apply(replayed, encodeFencePrefix("t/1/", 5));
  const loader = restored.restore();
  for (const item of prefixed.checkpoint.map((hex) => Buffer.from(hex, "hex"))) {
    loader.take(item, 0, loader.measure(item, 0, item.length));
  }
  loader.finish();
  expect(restored.digest()).toBe(replayed.digest());
  const found = { kind: "found", home: 2, generation: 0, created: true } as const;
  expect([
    encodeCreate("t/1/a", 2, false, true),
    encodeCreateRanked("t/1/a", 2, 6),
    encodeCreateRanked("t/1/a", 2, 7),
    encodeCreateRanked("t/1/a", 3, 6),
    encodeCreate("t/1/chosen", 2, true),
    encodeCreate("t/2/a", 2, false, true),
  ].map((bytes) => apply(restored, bytes))).toEqual([
    { kind: "stale", rank: 7 },
    { kind: "stale", rank: 7 },
    found,
    { ...found, created: false },
    found,
    found,
  ]);
});

test("the stored creation beside a log follows that log, if it is listed", () => {
  const bytes = encodeCreateBeside("f", 3, "t/1/a");
  expect(Buffer.from(bytes.subarray(headerBytes)).toString("hex")).toBe(prefixed.beside);
  const [empty, listing] = [new Catalog(), new Catalog()];
  listing.apply(start, new Reader().reset(encodeCreate("t/1/a", 2, false), headerBytes));
  expect([empty, listing].map((catalog) => catalog.apply(start, new Reader().reset(bytes, headerBytes))))
    .toMatchObject([{ home: 3, created: true }, { home: 2, created: true }]);
});
