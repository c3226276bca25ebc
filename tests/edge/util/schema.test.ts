/** How schemas report the first invalid part of a value, and what they return for a valid one. */
import { expect, test } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { fields, listUpTo } from "../../../edge/security/credentials/fields.ts";
import { integer, maybe, parse, refined, reject, text } from "../../../edge/util/schema.ts";

const order = fields({
  name: text,
  note: maybe(refined(text, (note) => note.trim() || reject("it is blank"))),
  items: listUpTo(2, fields({ count: integer(1, 9) })),
});

function errorOf(value: unknown): string {
  try {
    return `accepted ${JSON.stringify(parse(order, value, "the order"))}`;
  } catch (error) {
    return `${(error as CarillonError).code}: ${(error as CarillonError).message}`;
  }
}

test("a valid value is copied in the schema's order, without undefined fields", () => {
  const parsed = parse(order, { items: [{ count: 1 }], note: undefined, name: "a" }, "the order");
  expect(Object.entries(parsed)).toEqual([["name", "a"], ["items", [{ count: 1 }]]]);
});

test("an error names the invalid part, and does not show its value", () => {
  expect([
    [],
    { items: [] },
    { nam: "secret", items: [] },
    { name: "a", note: " ", items: [] },
    { name: "a", items: [{ count: 1 }, { count: "secret" }] },
    { name: "a", items: [null, null, null] },
  ].map(errorOf)).toEqual([
    "bad-request: Cannot use the order: it must be an object",
    "bad-request: Cannot use the order, name: it must be a string",
    'bad-request: Cannot use the order: there is no field "nam"; did you mean "name"?',
    "bad-request: Cannot use the order, note: it is blank",
    "bad-request: Cannot use the order, items[1], count: it must be a whole number from 1 to 9",
    "too-large: Cannot use the order, items: there are 3, and at most 2 are allowed",
  ]);
});
