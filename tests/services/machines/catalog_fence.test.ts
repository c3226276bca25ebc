/** The stored forms of a fence: group 2 is closed in the configuration of rank 7. */
import { expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { Catalog, encodeCreate, encodeFence } from "../../../services/machines/log/catalog.ts";
import { Reader } from "../../../services/memory/bytes.ts";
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
