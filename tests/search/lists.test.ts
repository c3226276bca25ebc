/** The lists of findings and of excuses are complete, narrow and up to date. */
import { expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { excuses } from "./excuses.ts";
import { countExcuses, type Excuse, excused, excuseNames } from "./excusing.ts";
import { blocksRelease, type Finding, harms } from "./finding.ts";
import { findings } from "./findings.ts";
import { unwrapped } from "../harness/markdown.ts";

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

test("every finding has its own name", () => {
  const names = findings.map(({ name }) => name);
  expect(names.filter((name, index) => names.indexOf(name) < index)).toEqual([]);
});

test("every finding has a known harm, without which it would block nothing", () => {
  expect(
    findings.map(({ harm }) => harm).filter((harm) => !(harm in harms)),
    `Use one of: ${Object.keys(harms).join(", ")}`,
  ).toEqual([]);
});

test("every finding has its evidence", () => {
  const problems = findings.flatMap((finding) =>
    Object.entries(problemsOf(finding)).flatMap(([problem, holds]) =>
      holds ? [`${finding.name}: ${problem}`] : []
    )
  );
  expect(problems).toEqual([]);
});

test("every expected failure is a finding", () => {
  // A finding with a seed keeps that evidence, so that the search recognizes it.
  const shown = findings.filter(({ evidence }) => evidence.kind !== "code").map(({ name }) => name);
  const problems = [...new Bun.Glob("tests/**/*.ts").scanSync(root)]
    .filter((file) => !file.startsWith("tests/harness/expected_failure."))
    .flatMap((file) =>
      expectedFailuresIn(file).filter((name) => !shown.includes(name))
        .map((name) => `${name}: list it in findings.ts, with the evidence { kind: "test", file: "${file}" }`)
    );
  expect(problems).toEqual([]);
});

test("Guarantees lists exactly the findings that block a release", () => {
  const path = "docs/reference/guarantees.md";
  const page = read(path);
  const section = page.split(/^## /m).find((text) => text.startsWith("Known defects\n")) ?? "";
  const rows: string[] = section.match(/^\| `[^|]+\|[^|]+\|/gm) ?? [];
  const blocking = findings.filter(blocksRelease);
  const wanted = blocking.map(({ name, harm }) => `| \`${name}\` | ${harm} |`);
  const exceptions: string[] = page.match(/Except: [^|]+/g)?.join().match(/(?<=`)[\w-]+(?=`)/g) ?? [];
  expect([
    ...wanted.filter((row) => !rows.includes(row)).map((row) => `add a row under "Known defects": ${row}`),
    ...rows.filter((row, index) => !wanted.includes(row) || rows.indexOf(row) < index).map((row) =>
      `remove the row ${row}`
    ),
    ...exceptions.filter((name) => !blocking.some((one) => one.name === name)).map((name) =>
      `remove ${name} after "Except:"`
    ),
  ].map((problem) => `${path}: ${problem}`)).toEqual([]);
});

test("no simulator imports the findings, so editing them draws no new seeds", () => {
  expect(simulators + read("tests/search/excusing.ts") + read("tests/search/excuses.ts")).not.toMatch(
    /findings\.ts"/,
  );
});

test("only transient failures and faults of usability may be released", () => {
  expect(Object.entries(harms).flatMap(([harm, blocks]) => blocks ? [] : [harm])).toEqual([
    "transient",
    "usability",
  ]);
});

test.each([["transient", 0], ["lost data", 1]])(
  "with an open finding of the kind %s, the release's check prints its place and exits with %d",
  (harm, code) => {
    const evidence = { kind: "code", file: "package.json", quote: "{" };
    const finding = { name: "one", summary: "It fails.", harm, evidence };
    const script = `(await import("./findings.ts")).findings.splice(0, Infinity, ${JSON.stringify(finding)});
      await import("./open.ts")`;
    const { status, stdout } = spawnSync(process.execPath, ["--eval", script], { cwd: import.meta.dir });
    expect(String(stdout)).toContain(`one (${harm})\n  It fails.\n  Place: package.json:1\n`);
    expect(String(stdout)).toEndWith(`To fix before a release: ${code === 0 ? "none" : "one"}\n`);
    expect(status).toBe(code);
  },
);

/** Whether each possible problem holds. */
function problemsOf({ name, evidence }: Finding): Record<string, boolean> {
  if (evidence.kind === "seed") {
    const { message, counted, seen } = evidence;
    return {
      "it names no count that its defect needs": counted.length === 0,
      "commit first, and shrink again": !/^[0-9a-f]{8,}$/.test(seen.commit),
      "it lacks the plan that --shrink prints": seen.target.simulator === "world" && seen.plan.length === 0,
      "its pattern does not match seen.message": seen.message.search(message) < 0,
      "its pattern must quote at least three words": (message.source.match(/[a-z]{2,}/gi) ?? []).length < 3 ||
        "any other failure".search(message) >= 0,
    };
  }
  const { file } = evidence;
  const advice = "Update the evidence, or remove the entry if the defect is fixed";
  if (!existsSync(join(root, file))) return { [`there is no ${file}. ${advice}`]: true };
  if (evidence.kind === "test") {
    return { [`${file} does not expect this failure. ${advice}`]: !expectedFailuresIn(file).includes(name) };
  }
  const { length } = (file.endsWith(".md") ? unwrapped(read(file)) : read(file)).split("\n").filter((line) =>
    line.includes(evidence.quote)
  );
  return { [`${length} lines of ${file} have its quote, instead of one. ${advice}`]: length !== 1 };
}

function expectedFailuresIn(file: string): string[] {
  return Array.from(read(file).matchAll(/expectedFailure\(\s*"([^"]+)"/g), ([, name]) => name!);
}
