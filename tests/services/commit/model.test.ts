/** The rules of the commit keep outcomes alike, and let survivors finish, in every state that the models reach. */
import { expect } from "bun:test";
import { exhaustiveTest } from "../../harness/exhaustive.ts";
import { slow } from "../../harness/slow.ts";
import { type Chain, checkChain } from "./chain_model.ts";
import { check } from "./model.ts";

slow.test("two groups, of which one and the arbiter may lose their logs", () => {
  expect(check({ groups: 2, recovered: [1], losesArbiter: true })).toBeGreaterThan(3_000);
}, 60_000);

slow.test("three groups", () => {
  expect(check({ groups: 3, recovered: [], losesArbiter: true })).toBeGreaterThan(2_000);
}, 120_000);

slow.test("two groups that both lose their logs", () => {
  expect(check({ groups: 2, recovered: [0, 1], losesArbiter: true })).toBeGreaterThan(30_000);
}, 120_000);

exhaustiveTest("three groups, of which one and the arbiter may lose their logs", () => {
  expect(check({ groups: 3, recovered: [2], losesArbiter: true })).toBeGreaterThan(40_000);
}, 900_000);

const throughThree: Chain = [["l", "X"], ["X", "Y"], ["Y", "Z"]];
const behindTwo: Chain = [["w", "X"], ["l", "X"], ["X", "Y"]];

slow.test("a chain of commands does not wait for a lost group, and keeps its order", () => {
  for (const chain of [throughThree, behindTwo]) expect(checkChain(chain)).toBeGreaterThan(1_000);
}, 120_000);

slow.test.each(
  [
    ["a vote names no predecessors", throughThree, "a command commits before a predecessor"],
    ["a void predecessor hides those before it", behindTwo, "a command commits before a predecessor"],
    ["a void predecessor is still named", throughThree, "a survivor is blocked"],
  ] as const,
)("the model notices if %s", (mistake, chain, violation) => {
  expect(checkChain(chain, mistake)).toStartWith(violation);
}, 60_000);
