/** The steps of the release command leave nothing out, and depend on what they read in this checkout. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { simulators } from "../../search/target.ts";
import { targets } from "../../wire/fuzz/targets.ts";
import { Checkout } from "./inputs.ts";
import { stepsOf } from "./steps.ts";

const root = join(import.meta.dir, "../../..");

test(
  "every release test, kind of planted bug and target of the fuzzer has a step, and the findings are last",
  () => {
    const checkout = new Checkout(root);
    const steps = stepsOf(checkout);
    const isOfRelease = (path: string) => path.endsWith(".release.test.ts");
    const after = (flag: string, prefix: string) =>
      new Set(
        steps.filter(({ name }) => name.startsWith(prefix)).map(({ command }) =>
          command[command.indexOf(flag) + 1]
        ),
      );
    const words = steps.flatMap(({ command }) => command);
    expect(words.filter(isOfRelease).sort()).toEqual(checkout.paths.filter(isOfRelease));
    expect(words).toContain("tests/edge/node/sparse.long.test.ts");
    expect(after("--only", "planted")).toEqual(new Set(["test", ...simulators]));
    expect(after("--target", "fuzz")).toEqual(new Set(targets.map(({ name }) => name)));
    expect(steps.flatMap(({ entries }) => entries).filter((path) => !checkout.paths.includes(path))).toEqual(
      [],
    );
    expect(steps.at(-1)!.name).toBe("findings");
  },
);

// If more steps appear here, a new pattern in their code matches many files: see `notPaths` in inputs.ts.
test("a test or a page is an input of the steps that read it, and the core of all that run a node", () => {
  const checkout = new Checkout(root);
  const steps = stepsOf(checkout).map((step) => ({ ...step, inputs: checkout.inputsOf(step) }));
  const readers = (path: string) =>
    steps.filter(({ inputs }) => inputs.includes(path)).map(({ name }) => name);
  expect(readers("tests/upgrade/held.release.test.ts")).toEqual(["tests-upgrade"]);
  expect(readers("tests/core/transcripts.test.ts")).toEqual(["search-verdict", "planted-test"]);
  expect(readers("docs/start/demo.md")).toEqual(["tests-cli", "exhaustive-short"]);
  expect(readers("tests/wire/fuzz/frames.ts")).toContain("fuzz-frames");
  expect(readers("core/node.ts")).toEqual(
    steps.map(({ name }) => name).filter((name) => !/^(fuzz|links)/.test(name)),
  );
});
