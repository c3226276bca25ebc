/** What the tests of the model share. */
import { afterAll, expect } from "bun:test";
import { needs } from "../harness/prerequisite.ts";
import { configurations, type Scenario } from "./scenarios.ts";
import { hasSpin, Model } from "./spin.ts";

const timeoutMs = 900_000;

export type ModelTest = (title: string, body: (model: Model) => void) => void;

/** Returns a `test` whose bodies share one compiled model. */
export function modelTests(): ModelTest {
  let model: Model | undefined;
  afterAll(() => model?.[Symbol.dispose]());
  return (title, body) => needs("spin and gcc", hasSpin)(title, () => body(model ??= new Model()), timeoutMs);
}

export function expectProved(model: Model, scenario: Scenario): void {
  const { states, ...result } = model.search(scenario);
  expect(result).toEqual({ violated: null, run: [], isComplete: true });
  // A run that never begins would satisfy every property.
  expect(states).toBeGreaterThan(5);
}

export function proveAll(test: ModelTest, scenarios: Readonly<Record<string, Scenario>>): void {
  for (const [story, scenario] of Object.entries(scenarios)) {
    for (const [name, configuration] of Object.entries(configurations)) {
      test(`${story} (${name})`, (model) => expectProved(model, { ...scenario, ...configuration }));
    }
  }
}
