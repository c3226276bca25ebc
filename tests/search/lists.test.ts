/** The lists of findings and of excuses are complete, narrow and up to date. */
import { expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { excuses } from "./excuses.ts";
import { countExcuses, type Excuse, excused, excuseNames } from "./excusing.ts";
import { findings } from "./findings.ts";

const root = join(import.meta.dir, "../..");
const read = (path: string): string => readFileSync(join(root, path), "utf8");
const simulators = [...new Bun.Glob("tests/{world,sim,regions}/**/*.ts").scanSync(root)]
  .filter((path) => !path.endsWith(".test.ts")).map(read).join("\n");

test("every excuse cites a sentence of the manual, or an open finding", () => {
  const plain = (text: string) => text.replace(/\s+/g, " ");
  const isFounded = (excuse: Excuse) =>
    "finding" in excuse
      ? findings.some(({ name }) => name === excuse.finding)
      : excuse.sentence.length >= 20 && plain(read(`docs/${excuse.page}`)).includes(plain(excuse.sentence));
  expect(excuseNames.filter((name) => !isFounded(excuses[name]))).toEqual([]);
});

test("a simulator uses every excuse", () => {
  expect(excuseNames.filter((name) => !simulators.includes(`"${name}"`))).toEqual([]);
});

test("an excuse is counted, unless it is withdrawn", () => {
  const counts = countExcuses(["fail-over"]);
  const results = [excused("no-quorum"), excused("no-quorum"), excused("fail-over")];
  countExcuses();
  expect([results, [...counts]]).toEqual([[true, true, false], [["no-quorum", 2]]]);
});

test("every finding has its own name, a commit, a plan, and a pattern that matches what was seen", () => {
  const problems = findings.flatMap(({ name, evidence }) =>
    evidence.kind === "seed" ? [{ name, ...evidence }] : []
  ).flatMap(({ name, message, counted, seen }, index) =>
    Object.entries({
      "its name is taken": findings.findIndex((one) => one.name === name) < index,
      "it names no count that its defect needs": counted.length === 0,
      "commit first, and shrink again": !/^[0-9a-f]{8,}$/.test(seen.commit),
      "it lacks the plan that --shrink prints": seen.target.simulator === "world" && seen.plan.length === 0,
      "its pattern does not match seen.message": seen.message.search(message) < 0,
      "its pattern must quote at least three words": (message.source.match(/[a-z]{2,}/gi) ?? []).length < 3 ||
        "any other failure".search(message) >= 0,
    }).flatMap(([problem, holds]) => holds ? [`${name}: ${problem}`] : [])
  );
  expect(problems).toEqual([]);
});

test("no simulator imports the findings, so editing them draws no new seeds", () => {
  expect(simulators + read("tests/search/excusing.ts") + read("tests/search/excuses.ts")).not.toMatch(
    /findings\.ts"/,
  );
});

test.each([["transient", 0], ["lasting", 1], ["wrong answer", 1], ["lost data", 1]])(
  "with an open finding of the kind %s, the release's check exits with %d",
  (harm, code) => {
    const finding = { name: "one", harm, evidence: { kind: "test", file: "a.test.ts" } };
    const script = `(await import("./findings.ts")).findings.splice(0, Infinity, ${JSON.stringify(finding)});
      await import("./open.ts")`;
    const { status, stdout } = spawnSync(process.execPath, ["--eval", script], { cwd: import.meta.dir });
    expect(String(stdout)).toEndWith(`To fix before a release: ${code === 0 ? "none" : "one"}\n`);
    expect(status).toBe(code);
  },
);
