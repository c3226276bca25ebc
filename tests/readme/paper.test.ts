/** docs/start/paper.md shows the source of its example, and what its command prints. */
import { expect, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { commonOrder } from "../../examples/paper/order.ts";
import { slow } from "../harness/slow.ts";
import { guides } from "./guides.ts";

const root = join(import.meta.dir, "../..");
const { blocks } = guides.find(({ path }) => path === "docs/start/paper.md")!;
const codeIn = (language: string): string[] =>
  blocks.filter((block) => block.language === language).map(({ code }) => code);

test("the page's code is the example's", () => {
  const unindented = (text: string): string => text.replace(/^ +/gm, "");
  const source = ["order.ts", "bank.ts", "outage.ts"]
    .map((file) => unindented(readFileSync(join(root, "examples/paper", file), "utf8"))).join("");
  expect(codeIn("ts")).toHaveLength(4);
  expect(codeIn("ts").filter((code) => !source.includes(unindented(code)))).toEqual([]);
});

test("the example's check finds a cycle, also where no two listeners disagree", () => {
  expect(commonOrder([["b", "c"], ["a", "b"], ["a", "c"]])).toEqual(["a", "b", "c"]);
  expect(() => commonOrder([["a", "b"], ["b", "c"], ["c", "a"]])).toThrow("has a cycle");
  expect(() => commonOrder([["a", "b"], ["b", "a"]])).toThrow("has a cycle");
});

slow.test("the page's command prints what the page shows, and leaves no file", async () => {
  const [install, command] = codeIn("sh")[0]!.trim().split("\n");
  expect([install, command]).toEqual(["npm ci", "npm run example:paper"]);
  const temporary = mkdtempSync(join(tmpdir(), "carillon-paper-"));
  try {
    // Without these, npm prints the script and caches its own code in the directory.
    const quiet = { npm_config_loglevel: "silent", NODE_DISABLE_COMPILE_CACHE: "1" };
    const env = { ...process.env, ...quiet, TMPDIR: temporary };
    await using example = Bun.spawn(command!.split(" "), { cwd: root, env, stderr: "pipe" });
    const [printed, errors] = await Promise.all([
      new Response(example.stdout).text(),
      new Response(example.stderr).text(),
    ]);
    expect([await example.exited, errors, readdirSync(temporary)]).toEqual([0, "", []]);
    expect(sameInEveryRun(printed)).toBe(sameInEveryRun(codeIn("text").join("\n")));
    expect(printed).not.toMatch(/^three separate messages: +600( 600){5}$/m);
    const row = (label: string): string => RegExp(`^${label} +(.*)`, "m").exec(printed)![1]!;
    expect(row("balance")).toBe(row("by the messages"));
    // After the first second of the outage, only fra and iad commit.
    const outage = printed.slice(printed.indexOf("sin is cut off"), printed.indexOf("sin is back"));
    expect(outage).toMatch(/ [1-9]\d* +0 +0$/m);
  } finally {
    rmSync(temporary, { recursive: true });
  }
}, 120_000);

/** Removes the order of the concurrent messages, and the figures that depend on timing. */
function sameInEveryRun(output: string): string {
  return output
    .replace(/(^( *\w+>\w+)+\n)+/m, (rows) => `${rows.trimEnd().split("\n").sort().join("\n")}\n`)
    .replace(/( {2,}-?\d+){3}$/gm, " figures")
    .replace(/took [\d.]+ s/, "took a while")
    .replace(/of [1-9]\d* payments/, "of some payments")
    .replace(/during [1-9]\d* transfers/, "during some transfers")
    .replace(/(?<=^three separate messages: +)\d+( \d+){5}$/m, "any");
}
