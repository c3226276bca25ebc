/** Searches the model exhaustively, and shows that it needs each of its rules. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { expectProved, modelTests, proveAll } from "./kit.ts";
import { counterexamples, oldQuorum, scenarios } from "./scenarios.ts";
import { rules } from "./spin.ts";

const withModel = modelTests();

proveAll(withModel, scenarios);

for (const [rule, [property, scenario]] of Object.entries(counterexamples)) {
  withModel(`without ${rule}, ${property} fails`, (model) => {
    expect(model.search(scenario, rule).violated).toBe(property);
    expectProved(model, scenario);
  });
}

withModel("a limit: a wiped quorum that copies a diverged learner outvotes the last acceptor", (model) => {
  expect(model.search({ ...oldQuorum, wipesFirst: false, returns: 0 }).violated).toBe("keepsChoice");
});

test("every rule has a counterexample, and names code that exists", () => {
  expect(rules.map(({ name }) => name)).toEqual(Object.keys(counterexamples));
  const sourceOf = (file: string): string => readFileSync(new URL(`../../${file}`, import.meta.url), "utf8");
  expect(rules.filter(({ file, symbol }) => !sourceOf(file).includes(symbol))).toEqual([]);
});
