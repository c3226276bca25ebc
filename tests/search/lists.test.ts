/** The lists of findings and of excuses are complete, narrow and up to date. */
import { expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { excuses } from "./excuses.ts";
import { countExcuses, type Excuse, excused, excuseNames } from "./excusing.ts";
import { blocksRelease, type Evidence, type Finding, harms, type SeedEvidence } from "./finding.ts";
import { findings } from "./findings.ts";
import { declaredMarks } from "./marks.ts";
import { unwrapped } from "../harness/markdown.ts";
import { featureNames } from "../world/features/all.ts";

const root = join(import.meta.dir, "../..");
const read = (path: string): string => readFileSync(join(root, path), "utf8");
const knownCounts = [
  ...featureNames.map((name) => `features: ${name}`),
  ...declaredMarks().map((name) => `marks: ${name}`),
];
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
  expect(findings.flatMap(problemsIn)).toEqual([]);
});

const traced: SeedEvidence = {
  kind: "seed",
  oracle: "durable",
  message: /an acknowledged write/,
  counted: ["features: async"],
  cause: { file: "package.json", quote: '"engines"' },
  test: "tests/search/search.test.ts",
  seen: { commit: "00000000", target: { simulator: "world" }, seed: 1, message: "an acknowledged write" },
};
const place: Evidence = { kind: "code", ...traced.cause };

test.each<[string, object, string]>([
  ["It fails.", { ...traced, cause: undefined }, "trace the seed"],
  [
    "It fails.",
    { ...traced, cause: { file: "package.json", quote: "no such line" } },
    "0 lines of package.json",
  ],
  [
    "It fails.",
    { ...traced, cause: { file: "tests/world/world.ts", quote: "class World" } },
    "mend the oracle",
  ],
  ["It fails.", { ...traced, counted: ["feature: logs"] }, "that does not exist"],
  ["It fails.", traced, "does not expect this failure"],
  ["The cause is not traced.", place, "must give the cause"],
  ["It hasn't been traced.", place, "must give the cause"],
  ["The cause was not found.", place, "must give the cause"],
  ["Seen once in `world`, with 900382813.", place, "mentions a seed"],
  ["It fails.", { kind: "code", file: "tests/world/world.ts", quote: "class World" }, "only the symptom"],
  ["It may be the node or the oracle. Its cause is unknown.", place, "must give the cause"],
  ["`npm run world -- --seed 7` shows it.", place, "mentions a seed"],
])("the list takes no seed without a cause (%#)", (summary, evidence, problem) => {
  const finding = { name: "one", summary, harm: "transient", evidence } as Finding;
  expect(problemsIn(finding)).toContainEqual(expect.stringContaining(problem));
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

function problemsIn({ name, summary, evidence }: Finding): string[] {
  const untraced =
    /traced|\bcause\b[^.]*\b(unknown|unclear|unconfirmed|not (yet )?(known|found))|unknown cause/i;
  const problems = {
    "its summary must give the cause. Trace it first: see CONTRIBUTING.md": untraced.test(summary),
    // That would bring in a seed past the rules for its evidence.
    "its summary mentions a seed, so it needs the evidence of a seed or a test": evidence.kind === "code" &&
      /\bseeds?\b|\b\d{8,}\b/i.test(summary),
    "its place is in a simulator, which shows only the symptom": evidence.kind === "code" &&
      /^tests\/(world|sim|regions)\//.test(evidence.file),
    ...problemsOf(name, evidence),
  };
  return Object.entries(problems).flatMap(([problem, holds]) => holds ? [`${name}: ${problem}`] : []);
}

/** Whether each possible problem holds. */
function problemsOf(name: string, evidence: Evidence): Record<string, boolean> {
  if (evidence.kind === "seed") {
    const { message, counted, seen, cause, test } = evidence;
    // Bun does not check types.
    if (!cause || !test) return { "trace the seed, and give its `cause` and a `test` that fails": true };
    return {
      ...problemsOf(name, { kind: "code", ...cause }),
      ...problemsOf(name, { kind: "test", file: test }),
      "its cause is in a test, so mend the oracle instead of listing it": cause.file.startsWith("tests/"),
      "it names no count that its defect needs": counted.length === 0,
      "it counts a feature or a mark that does not exist": counted.some((count) =>
        /^(feature|mark)/.test(count) && !knownCounts.includes(count)
      ),
      "commit first, and replay the seed": !/^[0-9a-f]{8,}$/.test(seen.commit),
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
