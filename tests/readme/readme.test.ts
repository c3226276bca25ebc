/** The README is short, its figures are the measured ones, and its examples print what it shows. */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runToEnd } from "../../tools/release/run.ts";
import { slow } from "../harness/slow.ts";
import { pathWith } from "./commands.ts";
import { blocksOf, examplesOf, Reader, runInShell } from "./console.ts";
import { expectReadmeOutput, readme } from "./demo.ts";
import { exhaustiveTest } from "../harness/exhaustive.ts";

const root = join(import.meta.dir, "../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-readme-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

// It starts a process for each command. The demo itself is tested in tests/edge/cli/demo.
exhaustiveTest(
  "the README shows what three regions respond, typed with our stand-in for curl",
  () => expectReadmeOutput(folder, { PATH: pathWith(folder) }),
  120_000,
);

slow.test("the README's program prints what its comment shows, with each of its commands", async () => {
  const [program, ...others] = blocksOf(readme, "ts");
  const commands = readme.match(/(?<=`)(bun|deno) [^`]*example\.ts(?=`)/g)!;
  expect([others.length, commands.length]).toEqual([0, 2]);
  symlinkSync(root, join(folder, "carillon"));
  const PATH = `${join(root, "node_modules/.bin")}:${process.env["PATH"]}`;
  for (const command of commands) {
    const cwd = mkdtempSync(join(folder, "project-"));
    writeFileSync(join(cwd, "example.ts"), program!);
    expect(await runToEnd(["sh", "-c", command], { cwd, environment: { ...process.env, PATH } })).toEqual({
      code: 0,
      stdout: `${/; \/\/ (.*)$/m.exec(program!)![1]}\n`,
      stderr: "",
    });
  }
}, 60_000);

test("the README has at most 1 000 words", () => {
  expect(readme.match(/\S+/g)!.length).toBeLessThanOrEqual(1_000);
});

test("the README's npm commands are scripts of the package", () => {
  const { scripts } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const named = blocksOf(readme, "sh").join("").match(/(?<=npm (run )?)(?!ci |run )\S+/g)!;
  expect(named).toEqual(["start", "demo", "test", "example:paper"]);
  expect(named.filter((name) => !(name in scripts))).toEqual([]);
});

// tests/bench/report.test.ts checks these pages against the saved results.
describe("the README repeats from the generated pages", () => {
  const generated = ["reference/performance", "design/experiments"]
    .map((name) => readFileSync(join(root, `docs/${name}.md`), "utf8")).join("\n\n");
  const section = readme.split(/^## /m).find((text) => text.startsWith("Performance"))!;
  const version = /\b(\w+) (\d+\.\d+\.\d+)\b/g;

  test("each figure, to two digits", () => {
    /** The median, the lowest and the highest round. */
    const figure = (row: string, column: string): number[] =>
      numbersIn(cellOf(generated, row, column)).map((value) => Number(value.toPrecision(2)));
    const median = (row: string, column: string): number => figure(row, column)[0]!;
    const shown = tablesOf(section)[0]!.slice(2).map((
      [load, text],
    ) => [load, numbersIn(text!.replace(version, ""))]);
    expect(Object.fromEntries(shown)).toEqual({
      "A put in Frankfurt, stored there": [median("Carillon, acceptors at home", "put in fra")],
      "A put there that survives losing the region": [
        median("Carillon, acceptors in all regions", "put in fra"),
        ...figure("etcd", "put in fra").slice(1),
      ],
      "Four regions with local commands": [median("our merge, 0 %", "4 regions")],
      "The same with 1 % across regions": [median("our merge, 1 %", "4 regions")],
      "Puts of 256 callers": [median("rate of single puts of 256 callers", "÷ etcd")],
      "Puts through our etcd port": [median("rate of puts through the etcd port, 64 callers", "÷ etcd")],
      "One caller's appends": [median("rate of appends, one caller", "÷ NATS")],
      "Short scans": [median("rate of YCSB E: short scans", "÷ MariaDB")],
    });
  });

  test("each peer's version", () => {
    const measured = tablesOf(generated).find(([head]) => head![1] === "acknowledges a write when")!;
    const shown = [...section.matchAll(version)];
    expect(shown.length).toBeGreaterThanOrEqual(3);
    expect(shown.map(([whole]) => whole)).toEqual(
      shown.map(([, name]) => measured.find(([system]) => system!.startsWith(`${name} `))?.[0] ?? "none"),
    );
  });
});

test("a page that shows something else is noticed", async () => {
  const text =
    "```console\n$ v=00000000000000000123; echo $v\n00000000000000000001\n$ echo $v 00000000000000000456 tail\n00000000000000000001 00000000000000000002 …\n$ printf 'X-A: 1\\r\\n\\r\\nb'\n…\nb\n```\n";
  const examples = examplesOf(text);
  const printed = await runInShell(examples, new Map(), {});
  const reader = new Reader();
  expect(examples.map((example, at) => reader.compare(example, printed[at]!))).toEqual([null, null, null]);

  const wrong = (shown: readonly string[], output: string): boolean =>
    reader.compare({ line: 1, command: "x", shown }, output) !== null;
  expect([
    wrong(["a"], "b\n"),
    wrong(["a"], "a\nb\n"),
    wrong(["a", "b"], "a\n"),
    // Known as …123, shown again as something else.
    wrong(["00000000000000000001"], "00000000000000000456\n"),
    // Two names for one position.
    wrong(["00000000000000000003"], "00000000000000000123\n"),
  ]).toEqual([true, true, true, true, true]);
});

/** The cells of each table, without the targets of links. */
function tablesOf(page: string): string[][][] {
  return page.replace(/\[([^\]]*)\]\([^)]*\)/g, "$1").match(/(^\|.*\n)+/gm)!.map((table) =>
    table.trimEnd().split("\n").map((row) => row.split("|").slice(1, -1).map((cell) => cell.trim()))
  );
}

function cellOf(page: string, row: string, column: string): string {
  const cells = tablesOf(page).flatMap(([head, ...rows]) =>
    rows.find(([label]) => label === row)?.[head!.indexOf(column)] || []
  );
  if (cells.length === 1) return cells[0]!;
  throw new Error(
    `Cannot check the README: ${cells.length} tables have the row "${row}" and the column "${column}"`,
  );
}

function numbersIn(text: string): number[] {
  return (text.match(/\d+(\s\d{3})*(\.\d+)?/g) ?? []).map((digits) => Number(digits.replace(/\s/g, "")));
}
