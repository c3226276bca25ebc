/** The search fails when it should. A scripted worker stands in for the simulators. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { contentHash } from "./content.ts";
import type { Finding } from "./finding.ts";
import { scripted } from "./scripted.ts";
import { conclude, judge } from "./verdict.ts";
import { runTasks, tasksOf } from "./workers.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-search-"));
let log: { mockRestore(): void };
beforeAll(() => void (log = spyOn(console, "log").mockImplementation(() => {})));
afterAll(() => {
  log.mockRestore();
  rmSync(folder, { recursive: true });
});

const lostWrite =
  `result.failure = { check: "durable", message: "an acknowledged write is lost", stack: "" }`;

const lostInMove =
  `${lostWrite}, result.failure.message += " in a move", result.counts["features: async"] = 1`;
const violation = ["world finds no violation"];
const finding: Finding = {
  name: "lost-in-move",
  summary: "A move loses a write.",
  harm: "lost data",
  evidence: {
    kind: "seed",
    oracle: "durable",
    message: /is lost in a move/,
    counted: ["features: async"],
    cause: { file: "", quote: "" },
    test: "",
    seen: { commit: "00000000", target: { simulator: "world" }, seed: 99, message: "" },
  },
};

slow.test.each([
  ["nothing is wrong", "", "", []],
  ["every seed loses a write, also from source", lostWrite, lostWrite, ["world finds no violation"]],
  ["the last seed loses a write", `if (seed === 4) ${lostWrite}`, "", ["world finds no violation"]],
  ["a worker exits with 0", "if (seed === 3) process.exit(0)", "", ["world finds no violation"]],
  ["a digest differs", "", `if (seed === 2) result.digest = "1"`, ["world runs the same from source"]],
  ["nothing happens", "if (seed > 2) result.counts = {}", "", ["world covers enough"]],
  ["a seed meets an open finding", `if (seed === 4) ${lostInMove}`, "", []],
  [
    "another seed loses a write beside it",
    `if (seed === 3) ${lostInMove}; if (seed === 4) ${lostWrite}`,
    "",
    violation,
  ],
  ["only the message differs from the finding", `if (seed === 4) ${lostInMove}, ${lostWrite}`, "", violation],
  ["only the oracle differs", `if (seed === 4) ${lostInMove}, result.failure.check = "state"`, "", violation],
  [
    "only the features differ",
    `if (seed === 4) ${lostInMove}, result.counts["features: async"] = 0`,
    "",
    violation,
  ],
  ["too much is excused", "if (seed === 4) result.counts.excused = 5", "", ["world covers enough"]],
  ["a mark is missed", "result.counts = { calls: 1 }", "result.counts = { calls: 1 }", [
    "a seed or scenario reaches every mark",
  ]],
])("the verdict when %s", async (_, compiled, source, failed) => {
  const verdict = await judge({
    quotas: [{
      simulator: "world",
      from: 1,
      seeds: 4,
      repeated: 2,
      least: { calls: 3 },
      atMost: { excused: "calls" },
    }],
    findings: [finding],
    compile: () => Promise.resolve(scripted(compiled)),
    source: scripted(source),
    marks: ["a: b"],
  });
  expect([...verdict].filter(([, problems]) => problems.length > 0).map(([check]) => check)).toEqual([
    ...failed,
  ]);
  expect(conclude(verdict)).toBe(failed.length);
});

slow.test.each([
  ["result.sections = [['All events', []]]", ["All events"]],
  ["process.exit(1)", ["The run is not deterministic"]],
])(
  "a failure runs again for its report, and stays the result if that run does `%s`",
  async (again, titles) => {
    const results: unknown[] = [];
    const task = { target: { simulator: "world" }, seed: 1, records: "failures" } as const;
    await runTasks(
      scripted(`${lostWrite}; if (task.records === "all") ${again}`),
      [task],
      ({ failure, sections }) => results.push([failure?.check, sections?.map(([title]) => title)]) > 0,
    );
    expect(results).toEqual([["durable", titles]]);
  },
);

test("seeds that hang fail, and a search that stops has run a prefix of its seeds", async () => {
  const taken: string[] = [];
  await runTasks({ ...scripted("return"), timeoutMs: 10 }, tasksOf({ simulator: "sim" }, 1, 9), (result) => {
    taken.push(`${result.task.seed} ${result.failure?.check}`);
    return false;
  });
  expect(taken.sort()).toEqual(["1 hang", "2 hang"]);
});

slow.test("a seed that only waits for a core does not hang", async () => {
  const slow = scripted("return setTimeout(() => process.send(result), 200)");
  const failures: unknown[] = [];
  // All of its time counts as waiting.
  const starved = { ...slow, timeoutMs: 50, queuedMs: () => performance.now() };
  await runTasks(starved, tasksOf({ simulator: "sim" }, 1, 2), ({ failure }) => failures.push(failure) > 0);
  expect(failures).toEqual([null, null]);
});

test("the content is the imported code, wherever it lies and whatever its comments say", () => {
  const hashOf = (name: string, imported: string, ignored?: RegExp): string => {
    mkdirSync(join(folder, name));
    writeFileSync(join(folder, name, "main.ts"), `export { a } from "./a.ts";`);
    writeFileSync(join(folder, name, "a.ts"), `export const a = () => import("./b.ts");`);
    writeFileSync(join(folder, name, "b.ts"), imported);
    return contentHash(join(folder, name, "main.ts"), ignored && [ignored]);
  };
  const first = hashOf("first", "export const b = 1;\n");
  expect(hashOf("commented", "// Why.\r\nexport const b: number = 1;\r\n")).toBe(first);
  expect(hashOf("changed", "export const b = 2;\n")).not.toBe(first);
  expect(hashOf("one", "export const b = 1;", /b\.ts$/)).toBe(hashOf("two", "export const b = 2;", /b\.ts$/));
});

test("a scenario fails unless it reaches its mark", async () => {
  const names = ["test: nowhere"];
  await expect(reaching(names, () => {})()).rejects.toThrow('did not reach "test: nowhere"');
});
