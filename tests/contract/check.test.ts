/** The contracts' own comparison can fail. */
import { expect, test } from "bun:test";
import { equal } from "./check.ts";

test("values differ even if their keys do not", () => {
  const pairs: readonly (readonly [unknown, unknown])[] = [
    [[undefined], []],
    [new Map([[1, 2]]), {}],
    [new Error("failed"), {}],
    [Promise.resolve(1), Promise.resolve(2)],
    [new ArrayBuffer(1), new ArrayBuffer(2)],
  ];
  for (const [a, b] of pairs) expect(() => equal(a, b)).toThrow("Cannot accept this value");
  equal<unknown>({ a: [new Set([1])], b: undefined }, { a: [new Set([1])] });
});
