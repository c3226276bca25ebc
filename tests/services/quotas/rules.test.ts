/** Which quotas apply to a name. */
import { expect, test } from "bun:test";
import { parsePattern, QuotaRules } from "../../../services/call/quotas/rules.ts";

const rules = new QuotaRules([
  { pattern: "*/t/42/", keys: 3, bytes: undefined },
  { pattern: "eu/t/*/", keys: 2, logs: 2 },
  { pattern: "*/t/*/", keys: 1, bytes: 1 },
  { pattern: "us/t/*/files/", bytes: 4 },
]);

test("the most specific rule of a prefix sets each limit", () => {
  expect(rules.matches("eu/t/42/a/b")).toEqual([{
    prefix: "eu/t/42/",
    pattern: "*/t/42/",
    limits: { keys: 3, bytes: 1, logs: 2 },
  }]);
  expect(rules.of("us/t/4/")?.limits).toEqual({ keys: 1, bytes: 1 });
  expect(rules.of("us/t/4/a/")).toBeUndefined();
});

test("nested quotas all apply", () => {
  expect(rules.matches("us/t/1/files/a").map(({ prefix }) => prefix)).toEqual(["us/t/1/", "us/t/1/files/"]);
  expect(["us/t/1/", "us/t/1/files/", "eu/t/1/"].map((one) => rules.isOnly(one))).toEqual([
    false,
    false,
    true,
  ]);
});

test("an asterisk matches one whole segment", () => {
  for (const [name, count] of [["a/t/1", 0], ["a/b/t/1/", 0], ["a/t//k", 1], ["*/t/*/k", 1]] as const) {
    expect([name, rules.matches(name).length, rules.covers(name)]).toEqual([name, count, count > 0]);
  }
  for (const bad of ["", "t/*", "t/a*/", "a/".repeat(17), 7]) {
    expect(() => parsePattern(bad)).toThrow("as a pattern");
  }
});
