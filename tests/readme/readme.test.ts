/** The commands and the program of the README run against real processes, and print what it shows. */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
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

describe("the README's program", () => {
  const program = blocksOf(readme, "ts").find((block) => block.includes("@carillon/carillon"));

  slow.test("prints what its comments show", async () => {
    if (program === undefined) throw new Error("Cannot find the embedded example in README.md");
    const file = join(folder, "example.ts");
    writeFileSync(file, program.replace('"@carillon/carillon"', JSON.stringify(join(root, "mod.ts"))));
    const run = Bun.spawn([process.execPath, file], {
      cwd: folder,
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
    });
    const [printed, complaints] = await Promise.all([
      new Response(run.stdout).text(),
      new Response(run.stderr).text(),
    ]);
    const shown = [...program.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)].map((match) => match[1]!);
    expect(shown.length).toBe(3);
    expect({ printed: printed.trimEnd().split("\n"), complaints, code: await run.exited }).toEqual({
      printed: shown,
      complaints: "",
      code: 0,
    });
  }, 60_000);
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
