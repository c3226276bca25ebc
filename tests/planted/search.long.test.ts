/** The switches select one bug, and only a failure that the bug causes counts as its detection. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { isAheadOfTime } from "../../tools/compiler.ts";
import { needs } from "../harness/prerequisite.ts";
import { testSeed } from "../harness/seed.ts";
import { tasksOf } from "../search/workers.ts";
import { allRules, type Bug, parseBug, readBug } from "./bugs.ts";
import { compileTests } from "./compiled_tests.ts";
import { trySeeds } from "./seeds.ts";
import { TestTrials } from "./scenarios.ts";
import { root, switchVariable, updateTree } from "./tree.ts";

const files = {
  "sum.ts": `const base = 1;
class Adder {
  #step = 10;
  add(value: number): number {
    return value + this.#step;
  }
}
export const sum = () => new Adder().add(base);`,
  "sum.test.ts": `import { expect, test } from "bun:test";
import { sum } from "./sum.ts";
test("adds (1 + 10)", () => expect(sum()).toBe(11));
test("is lenient", () => expect(sum()).toBeNumber());
test("is broken", () => expect(sum()).toBe(0));
test.skip("is skipped", () => {});`,
  "other.test.ts": `throw new Error("A trial has loaded another file");`,
  "print.ts": `import { sum } from "./sum.ts"; console.log(String(sum()));`,
  // Seed 2 always fails, and every fifth seed detects a bug.
  "worker.ts": `import { sum } from "./sum.ts";
process.on("message", (task) => {
  const fails = task.seed === 2 || task.seed % 5 === 0 && sum() !== 11;
  process.send({ task, failure: fails ? { check: "sum", message: "wrong" } : null, counts: {}, cpuMs: 1 });
});`,
};

function bug(rule: string, hunk: string): Bug {
  return parseBug(
    rule,
    `A rule.\nfound by: sim within 1 seeds\n--- a/sum.ts\n+++ b/sum.ts\n@@ -1 +1 @@\n${hunk}\n`,
  );
}

const bugs = [
  bug("constant", "-const base = 1;\n+const base = 2;"),
  bug("field", "-  #step = 10;\n+  #step = 20;"),
  bug("body", "-    return value + this.#step;\n+    return value;"),
  bug("endless", "-    return value + this.#step;\n+    while (true);"),
  bug("unloadable", "-const base = 1;\n+const base = missing();"),
  bug("signature", "-  add(value: number): number {\n+  add(value = 3): number {"),
];

const folders: string[] = [];
afterAll(() => folders.forEach((folder) => rmSync(folder, { recursive: true })));

function checkout(): string {
  const folder = mkdtempSync(join(tmpdir(), "carillon-planted-"));
  folders.push(folder);
  mkdirSync(join(folder, "node_modules"));
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
  return folder;
}

function sumWith(folder: string, rule: string): number {
  const { stdout } = Bun.spawnSync([process.execPath, join(folder, "print.ts")], {
    env: { [switchVariable]: rule },
  });
  return Number(stdout.toString());
}

test("a switch selects one bug, and a patch that cannot be one is reported", () => {
  const { folder, errors } = updateTree(bugs, checkout());
  expect(["", "constant", "field", "body"].map((rule) => sumWith(folder, rule))).toEqual([11, 12, 21, 1]);
  expect([...errors.keys()]).toEqual(["signature"]);
});

test("the tree follows changes of the patches and the source", () => {
  const source = checkout();
  const { folder, errors } = updateTree(bugs, source);
  expect(updateTree(bugs, source).errors).toEqual(errors);
  const edited = [bug("constant", "-const base = 1;\n+const base = 3;")];
  updateTree(edited, source);
  expect(sumWith(folder, "constant")).toBe(13);
  writeFileSync(join(source, "sum.ts"), files["sum.ts"].replace("10", "50"));
  updateTree(edited, source);
  expect(sumWith(folder, "constant")).toBe(53);
});

test.each([
  ["body", "adds (1 + 10)", true, "adds (1 + 10)"],
  ["body", "is lenient", false, "passes with the bug"],
  ["body", "is broken", false, "also fails without the bug"],
  ["body", "is skipped", false, "no result"],
  ["body", "does not exist", false, "no result"],
  ["unloadable", "adds", false, "no result"],
  ["endless", "adds", false, "SIGKILL"],
])("the bug %p is found by the test %p: %p", async (rule, name, isFound, detail) => {
  const trials = new TestTrials(updateTree(bugs, checkout()).folder, rule === "endless" ? 300 : undefined);
  const verdict = await trials.try(rule, { kind: "test", file: "sum.test.ts", name });
  expect(verdict).toMatchObject({ isFound, detail: expect.stringContaining(detail) });
});

const withCompiler = needs("the ahead-of-time compiler of Linux x64", isAheadOfTime());

withCompiler("compiled tests give the same verdicts, and load only their file", async () => {
  const { folder } = updateTree(bugs, checkout());
  const trials = new TestTrials(
    folder,
    undefined,
    await compileTests(folder, ["other.test.ts", "sum.test.ts"]),
  );
  const verdicts = await Promise.all(
    ["adds", "is lenient", "is broken", "does not exist"]
      .map((name) => trials.try("body", { kind: "test", file: "sum.test.ts", name })),
  );
  expect(verdicts.map(({ isFound, detail }) => [isFound, detail.split("\n")[0]])).toEqual([
    [true, "adds (1 + 10)"],
    [false, "the test passes with the bug"],
    [false, "the test also fails without the bug:"],
    [false, "the test gave no result:"],
  ]);
});

test("a seed that also fails without the bug is no detection", async () => {
  const worker = [process.execPath, join(updateTree(bugs, checkout()).folder, "worker.ts")];
  const within = (seeds: number) =>
    trySeeds(worker, "body", tasksOf({ simulator: "sim" }, 1, seeds), ({ hits }) => hits.length > 0);
  expect(await within(4)).toMatchObject({ seeds: 4, hits: [], violations: [{ task: { seed: 2 } }] });
  expect(await within(20)).toMatchObject({ seeds: 5, hits: [{ task: { seed: 5 } }] });
});

test("every planted bug can be a switch", () => {
  expect(updateTree(allRules.map(readBug)).errors).toEqual(new Map());
});

test("the command finds one bug by a test and one by seeds", () => {
  const command = [
    process.execPath,
    "tests/planted/search.ts",
    "read-lease-drift",
    "park-conflicts",
    "--source",
    `--from=${testSeed}`,
  ];
  const { stdout, exitCode } = Bun.spawnSync(command, { cwd: root });
  expect(stdout.toString()).toEndWith("\n2 passed, 0 failed\n");
  expect(exitCode).toBe(0);
});
