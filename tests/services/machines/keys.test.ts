/** Validation, order and prefixes of keys. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { parseBound, parseKey, prefixEnd } from "../../../services/machines/keys.ts";
import { binaryBytes, binaryString } from "../../../services/memory/bytes.ts";
import { binaryText, textBinary } from "../../../services/memory/text.ts";

test("keys compare as their bytes do, and come back", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 9_000 }), fc.uint8Array({ maxLength: 20 }), (a, b) => {
      expect(binaryBytes(binaryString(a))).toEqual(a);
      const bytewise = Buffer.compare(a, b);
      const stringwise = binaryString(a) < binaryString(b) ? -1 : binaryString(a) > binaryString(b) ? 1 : 0;
      expect(stringwise).toBe(bytewise);
    }),
  );
  await fc.assert(fc.property(fc.string({ unit: "binary" }), (text) => {
    fc.pre(text.isWellFormed());
    expect(binaryText(textBinary(text))).toBe(text);
    expect(binaryBytes(textBinary(text))).toEqual(new TextEncoder().encode(text));
  }));
});

test("keys that cannot be are refused with what is wrong", () => {
  const wrong = (key: unknown, code: string) => {
    try {
      parseKey(key as string, 8);
    } catch (error) {
      return expect((error as { code: string }).code).toBe(code);
    }
    throw new Error(`Cannot be: ${String(key)} was accepted`);
  };
  wrong("", "bad-key");
  wrong(new Uint8Array(0), "bad-key");
  wrong("\ud800", "bad-key");
  wrong(7, "bad-key");
  wrong(undefined, "bad-key");
  wrong("123456789", "too-large");
  wrong("ééééé", "too-large");
  expect([parseKey("éééé", 8).length, parseKey(new Uint8Array([255]), 8), parseBound("", 8)]).toEqual([
    8,
    "\xff",
    "",
  ]);
});

test("the end of a prefix is behind every key with it and before every other", async () => {
  expect([prefixEnd("a"), prefixEnd("a\xff"), prefixEnd("\xff\xff"), prefixEnd("")]).toEqual([
    "b",
    "b",
    null,
    null,
  ]);
  const key = fc.uint8Array({ maxLength: 4 }).map((bytes) => binaryString(bytes));
  await fc.assert(fc.property(key, key, (prefix, key) => {
    const end = prefixEnd(prefix);
    expect(key.startsWith(prefix)).toBe(key >= prefix && (end === null || key < end));
  }));
});
