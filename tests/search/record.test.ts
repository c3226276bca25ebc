/** The search resumes from its record. A scripted worker stands in for the simulators. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { programKey } from "../harness/compile.ts";
import { allRules } from "../planted/bugs.ts";
import { readOptions } from "./command.ts";
import { drawSeeds } from "./draw.ts";
import type { Finding } from "./finding.ts";
import { recordsMax, SeedRecord } from "./record.ts";
import { scripted } from "./scripted.ts";
import { judge, type Search } from "./verdict.ts";
import type { Result } from "./workers.ts";

let folder: string;
let record: SeedRecord;
let printed: string[];
let log: { mockRestore(): void };
beforeEach(() => {
  folder = realpathSync(mkdtempSync(join(tmpdir(), "carillon-record-")));
  record = new SeedRecord(folder, "key");
  printed = [];
  log = spyOn(console, "log").mockImplementation((line) => void printed.push(line));
});
afterEach(() => {
  log.mockRestore();
  rmSync(folder, { recursive: true });
});

function resultOf(seed: number, check?: string): Result {
  const failure = check === undefined ? null : { check, message: "it went wrong", stack: "" };
  return { task: { target: { simulator: "world" }, seed }, failure, counts: { calls: 1 }, cpuMs: 1 };
}

/** The checks that fail in a part of a release. By default, no seed may run. */
async function failedChecks(seeds: number, more: Partial<Search> = {}): Promise<string[]> {
  const verdict = await judge({
    quotas: [{ simulator: "world", from: 1, seeds, countsAll: true, repeated: 1, least: { calls: 4 } }],
    compile: () => Promise.reject(new Error("Cannot compile: every seed should be on record")),
    source: scripted(),
    marks: [],
    record,
    isPart: true,
    ...more,
  });
  return [...verdict].filter(([, problems]) => problems.length > 0).map(([check]) => check);
}

const running = (change = ""): Partial<Search> => ({
  compile: () => Promise.resolve({ ...scripted(change), workers: 1 }),
});
const violation = ["world finds no violation"];

test("parts run each seed once, and the whole verdict repeats recorded seeds from source", async () => {
  expect(await failedChecks(2, running())).toEqual([]);
  expect(await failedChecks(2, { isPart: false })).toEqual(["world covers enough"]);
  expect(await failedChecks(4, running("if (seed <= 2) process.exit(1)"))).toEqual([]);
  expect(await failedChecks(4, { isPart: false, source: scripted(`result.digest = "1"`) })).toEqual([
    "world runs the same from source",
  ]);
});

test("a release counts every recorded seed, and another search only its own", () => {
  const onRecord = [resultOf(2), resultOf(70), resultOf(80, "hang")];
  expect(drawSeeds({ from: 1, seeds: 5, countsAll: true }, onRecord).missing).toEqual([80, 1, 3]);
  expect(drawSeeds({ from: 1, seeds: 1, countsAll: true }, onRecord).missing).toEqual([80]);
  expect(drawSeeds({ from: 1, seeds: 4 }, onRecord)).toEqual({
    recorded: [resultOf(2)],
    unfinished: [],
    missing: [1, 3, 4],
  });
});

test("a recorded violation fails, also beyond the quota, until it is a finding", async () => {
  for (const result of [resultOf(1), resultOf(70, "durable")]) record.add(result);
  expect(await failedChecks(1)).toEqual(violation);
  expect(printed).toContain("replay: npm run world -- --seed 70");
  const finding: Finding = {
    name: "wrong",
    summary: "It goes wrong.",
    harm: "transient",
    evidence: {
      kind: "seed",
      oracle: "durable",
      message: /went wrong/,
      counted: [],
      seen: { ...resultOf(9).task, commit: "00000000", message: "" },
      cause: { file: "", quote: "" },
      test: "",
    },
  };
  expect(await failedChecks(1, { findings: [finding] })).toEqual([]);
});

test("a seed that has crashed fails its search, and runs again in the next", async () => {
  expect(await failedChecks(1, running("process.exit(3)"))).toEqual(violation);
  expect(await failedChecks(1, running())).toEqual([]);
  expect(printed).toContain("Seed 1 runs again after a crash: its process ended with 3");
  expect(await failedChecks(1)).toEqual([]);
});

test("a torn line or a concurrent search hides no result, and counts none twice", () => {
  const other = new SeedRecord(folder, "key");
  record.add(resultOf(1));
  appendFileSync(record.file, `\n{"task":{"tar`);
  other.add(resultOf(2, "durable"));
  other.add(resultOf(1, "hang"));
  record.add(resultOf(2));
  expect(record.read("world")).toEqual([resultOf(1), resultOf(2, "durable")]);
  expect([record.read("sim"), new SeedRecord(folder, "another").read("world")]).toEqual([[], []]);
});

test("only the records that were used last are kept", () => {
  utimesSync(record.file, 0, 0);
  for (let key = 1; key < recordsMax; key++) utimesSync(new SeedRecord(folder, `${key}`).file, key, key);
  for (const key of ["key", "new"]) new SeedRecord(folder, key);
  expect([readdirSync(folder).length, existsSync(join(folder, "1.jsonl"))]).toEqual([recordsMax, false]);
});

test("the key depends on the imported files, the packages and the flags, and not on the folder", () => {
  const keyWith = (edited: string, flags: readonly string[] = []): string => {
    const checkout = mkdtempSync(join(folder, "checkout"));
    for (const path of ["node_modules", "tests/search"]) mkdirSync(join(checkout, path), { recursive: true });
    writeFileSync(join(checkout, "worker.ts"), `import "./tests/search/excuses.ts";`);
    for (const path of ["tests/search/excuses.ts", edited]) appendFileSync(join(checkout, path), "{}");
    return programKey(join(checkout, "worker.ts"), flags, checkout);
  };
  const key = keyWith("README.md");
  expect(keyWith("tests/search/findings.ts")).toBe(key);
  expect(keyWith("README.md", ["--aot"])).not.toBe(key);
  expect(
    ["tests/search/excuses.ts", "package-lock.json", "node_modules/.package-lock.json"].map((path) =>
      keyWith(path)
    ),
  ).not
    .toContain(key);
});

test("neither the gate nor a search with a planted bug uses the record", () => {
  expect(readOptions("search", "", ["--release", "--part", "2/8"])).toMatchObject({
    usesRecord: true,
    part: 0.25,
  });
  expect(readOptions("search", "", ["--planted", allRules[0]!]).usesRecord).toBe(false);
  expect(readOptions("gate", "", ["--times", "1"]).usesRecord).toBe(false);
});
