/** The cursors of scans. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { formatCursor, parseCursor } from "../../../services/kv/cursor.ts";
import { binaryString } from "../../../services/memory/bytes.ts";

test("a cursor brings back its key, only in its direction, and nothing else is a cursor", async () => {
  const key = fc.uint8Array({ minLength: 1, maxLength: 2_048 }).map((bytes) => binaryString(bytes));
  await fc.assert(fc.property(key, fc.boolean(), (key, reverse) => {
    const cursor = formatCursor(reverse, key);
    expect(parseCursor(cursor, reverse, 2_048)).toBe(key);
    expect(() => parseCursor(cursor, !reverse, 2_048)).toThrow("Cannot continue from this cursor");
    expect(() => parseCursor(`${cursor}*`, reverse, 2_048)).toThrow("Cannot continue from this cursor");
  }));
  await fc.assert(fc.property(fc.string(), (text) => {
    try {
      parseCursor(text, false, 2_048);
    } catch (error) {
      expect((error as { code: string }).code).toBe("bad-cursor");
    }
  }));
  for (const wrong of ["", "AQ", "=", "A".repeat(100_000), null as unknown as string]) {
    expect(() => parseCursor(wrong, false, 2_048)).toThrow("Cannot continue from this cursor");
  }
});
