/** JSON as bytes: what is accepted, and where its parts are. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { checkJson, isArray, NotJson, spansOf, textAt, wholeOf } from "../../../edge/formats/json.ts";

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const accepted = (check: () => unknown): boolean => {
  try {
    check();
    return true;
  } catch (error) {
    expect([NotJson, SyntaxError].some((kind) => error instanceof kind)).toBe(true);
    return false;
  }
};

test("the parts of any JSON are what it was made of", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.jsonValue()),
      fc.dictionary(fc.string(), fc.jsonValue()),
      fc.nat(2),
      (list, object, indent) => {
        for (const whole of [list, object]) {
          const json = utf8(` ${JSON.stringify(whole, null, indent)}\n`);
          const value = wholeOf(json);
          expect(isArray(json, value)).toBe(Array.isArray(whole));
          const parts = Array.from(spansOf(json, value), (part) => {
            const text = new TextDecoder().decode(json.subarray(part.from, part.to));
            if (text.startsWith('"')) expect(textAt(json, part)).toBe(JSON.parse(text));
            return [part.key, JSON.parse(text)];
          });
          const expected = Array.isArray(whole) ? whole.map((value) => ["", value]) : Object.entries(whole);
          // -0 is 0 in JSON.
          expect(JSON.stringify(parts)).toBe(JSON.stringify(expected));
        }
      },
    ),
  );
});

test("what JSON.parse accepts is accepted, and nothing else", async () => {
  const pieces = fc.constantFrom(
    ...'{}[],:"\\-+.eE0129tfn ux\n',
    "true",
    "false",
    "null",
    '"a"',
    '"\\u00fc"',
    "1.5e-3",
    "\u0001",
    "ü",
    "[]",
    "{}",
  );
  const same = (text: string): void => {
    const json = utf8(text);
    const right = accepted(() => JSON.parse(text));
    expect([text, accepted(() => checkJson(json))]).toEqual([text, right]);
    // Iterating over all parts also validates the whole.
    const whole = wholeOf(json);
    if (/^\s*[[{]/.test(text)) {
      expect([text, accepted(() => [...spansOf(json, whole)])]).toEqual([text, right]);
    }
  };
  await fc.assert(fc.property(fc.array(pieces, { maxLength: 8 }), (parts) => same(parts.join(""))), {
    numRuns: 5_000,
  });
  await fc.assert(
    fc.property(fc.jsonValue(), fc.nat(), pieces, (value, place, piece) => {
      const text = JSON.stringify(value);
      const at = place % (text.length + 1);
      same(text);
      same(text.slice(0, at) + piece + text.slice(at));
      same(text.slice(0, at) + text.slice(at + 1));
    }),
    { numRuns: 1_000 },
  );
});

test("a nest without a bottom is refused, and an ordinary one is not", () => {
  expect(() => checkJson(utf8("[".repeat(1_000_000)))).toThrow("it is nested deeper than 10000");
  checkJson(utf8('{"a":'.repeat(9_000) + "1" + "}".repeat(9_000)));
});
