/** The batches in which a restore reads tables. */
import { expect, test } from "bun:test";
import { batchEnd } from "../../../../edge/storage/checkpoints/table_batches.ts";

test("large tables are read one at a time, and small ones together", () => {
  const files = [150_000, 20_000, 20_000, ...Array(20).fill(16)].map((count) => ({ count }));
  expect([0, 1, 3, 19, 23].map((from) => batchEnd(files, from))).toEqual([1, 3, 19, 23, 23]);
});
