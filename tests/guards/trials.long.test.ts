/** The verdicts, with real processes on a small checkout, and the command line. */
import { afterAll, expect, test } from "bun:test";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { sample } from "../harness/exhaustive.ts";
import { root, write } from "../planted/tree.ts";
import type { Finding } from "../search/finding.ts";
import { tasksOf } from "../search/workers.ts";
import { recordBaseline } from "./baseline.ts";
import { SeedTrials } from "./by_seeds.ts";
import { tryTests } from "./by_tests.ts";
import { checkoutWith } from "./checkout.ts";
import { Copy } from "./copy.ts";
import { guardsIn, type Mutation } from "./guard.ts";
import { guardsChanged } from "./selection.ts";

const cases = [
  "checked",
  "unchecked",
  "unfired",
  "broken",
  "dependent",
  "late",
  "endless",
  "stuck",
  "seeded",
];
const source = `export function knows(word) {
${cases.map((word) => `  if (word === "${word}") return true;\n`).join("")}  return false;
}\n`;
const file = "tests/a.test.ts";
const real = ["guards/probe.ts", "guards/preload.ts", "guards/worker.ts", "search/worker.ts"];
const checkout = checkoutWith({
  ...Object.fromEntries(
    real.map((path) => [`tests/${path}`, readFileSync(join(root, "tests", path), "utf8")]),
  ),
  "tests/harness/seed_properties.ts": "",
  "edge/a.ts": source,
  [file]: `const { knows } = require("../edge/a.ts");
    let isPrepared = false;
    const waitUnless = (is) => is || new Promise(() => {});
    describe("a (b)", () => test("c > d", () => expect([knows("checked"), knows("")]).toEqual([true, false])));
    test("prepares", () => { isPrepared = knows("unchecked") || true; });
    test("broken", () => expect(knows("broken")).toBe(1));
    test("dependent", () => expect(knows("dependent") && isPrepared).toBe(true));
    test("late", () => waitUnless(knows("late")), 1000);
    test("endless", () => { while (!knows("endless")); });
    test("stuck", () => waitUnless(knows("stuck")));`,
  "tests/search/simulators.ts": `const { knows } = require("../../edge/a.ts");
    export const runTask = ({ seed }) =>
      ({ counts: {}, failure: knows("seeded") && seed > 1 ? null : { check: "sums", message: "seed " + seed } });`,
});
afterAll(() => checkout[Symbol.dispose]());

const mutantOf = (mutation: Mutation, word: string) => ({
  mutation,
  guard: guardsIn("edge/a.ts", source)[cases.indexOf(word)]!,
});

// The last two take until their limits.
test.each(sample<[string, string | null, number]>(6, [
  ["checked", `${file} "a (b) > c > d"`, 1],
  ["unchecked", null, 1],
  ["unfired", null, 0],
  ["broken", null, 0],
  ["dependent", null, 1],
  ["late", null, 1],
  ["endless", `${file}, which does not end`, 1],
  ["stuck", `${file}, which does not end`, 1],
]))("removing the guard of the case %p is detected by %p", async (word, detectedBy, tried) => {
  using copy = new Copy(checkout.folder, ["edge/a.ts"]);
  const { passed, broken } = await recordBaseline(copy, [file]);
  expect(broken).toEqual([`${file} "broken"`]);
  expect(await tryTests(copy, mutantOf("remove", word), passed, 1_000)).toEqual({
    detectedBy,
    hitting: tried,
    tried,
  });
  expect(readFileSync(join(checkout.folder, "edge/a.ts"), "utf8")).toBe(source);
}, 120_000);

test("inverting a guard that never fires is detected", async () => {
  using copy = new Copy(checkout.folder, ["edge/a.ts"]);
  const { passed } = await recordBaseline(copy, [file]);
  expect((await tryTests(copy, mutantOf("invert", "unfired"), passed, 1_000)).detectedBy).toContain("c > d");
});

test("a baseline is kept until its test or the code changes", async () => {
  const runsAfter = async (path: string, text: string) => {
    write(join(checkout.folder, path), text);
    using copy = new Copy(checkout.folder, ["edge/a.ts"]);
    expect((await recordBaseline(copy, ["tests/b.test.ts"])).passed).toHaveLength(1);
    return copy.cpuMs > 0;
  };
  expect(await runsAfter("tests/b.test.ts", 'test("b", () => {});')).toBe(true);
  expect(await runsAfter("tests/c.test.ts", "// c")).toBe(false);
  expect(await runsAfter("tests/b.test.ts", 'test("c", () => {});')).toBe(true);
  expect(await runsAfter("edge/c.ts", "// c")).toBe(true);
});

test("a seed detects nothing if it also fails without the mutation, or matches an open finding", async () => {
  using copy = new Copy(checkout.folder, ["edge/a.ts"]);
  const target = { simulator: "world" } as const;
  const evidence = {
    kind: "seed",
    cause: {},
    oracle: "sums",
    message: /seed 2/,
    counted: [],
    seen: { target },
  };
  const open = { evidence } as unknown as Finding;
  const trials = new SeedTrials(copy, [open]);
  expect(await trials.try(mutantOf("remove", "seeded"), [...tasksOf(target, 1, 4)]))
    .toEqual({ detectedBy: 'the oracle "sums" in npm run world -- --seed 3', hitting: 3, tried: 2 });
  expect(trials.broken).toEqual(["npm run world -- --seed 1"]);
});

test("changed guards are those in edited lines and in new files", () => {
  using repository = checkoutWith({ "edge/a.ts": source, "edge/b.ts": source });
  const git = (...args: string[]) => execFileSync("git", args, { cwd: repository.folder, encoding: "utf8" });
  git("init", "-q");
  git("add", ".");
  write(join(repository.folder, "edge/a.ts"), `\n${source.replace("late", "early")}`);
  write(join(repository.folder, "core/c.ts"), "function c(d) { if (d) return; }");
  expect(guardsChanged(repository.folder, git("write-tree").trim()).map(({ key }) => key))
    .toEqual(['edge/a.ts knows: word === "early"', "core/c.ts c: d"]);
});

test.each([
  ["--sample 0", 2, "--sample and --budget must be at least 1"],
  ["--since nothing", 2, 'git cannot compare with "nothing"'],
  ["--tests edge/main.ts", 2, '"edge/main.ts" is no test file'],
  [
    "edge/mirror/cursor.ts --sample 1 --seeds 0 --tests tests/core/position.test.ts",
    1,
    "to retry: npm run guards -- edge/mirror/cursor.ts:",
  ],
])("%s exits with %d", (words, code, text) => {
  const args = [join(root, "tests/guards/cli.ts"), ...words.split(" ")];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  expect([status, stdout + stderr]).toEqual([code, expect.stringContaining(text)]);
});
