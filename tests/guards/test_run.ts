/** One process of `bun test` in the copy, and what its output says. */
import { closeSync, openSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { type Copy, environmentOf, limited } from "./copy.ts";
import type { Mutant } from "./guard.ts";
import type { Hits } from "./probe.ts";

export interface Test {
  readonly file: string;
  readonly name: string;
  readonly hits: Hits;
  readonly cpuMs: number;
}

export interface TestRun {
  /** `killed`: it did not end within its CPU time, or stayed idle. `late`: a timeout in real time, which proves nothing. */
  readonly end: "passed" | "failed" | "killed" | "late";
  readonly passed: readonly Test[];
  readonly failed: readonly Pick<Test, "file" | "name">[];
  /** The files that have begun, in their order. */
  readonly files: readonly string[];
}

export interface Selection {
  readonly files: readonly string[];
  /** With names, the run ends at the first failure. */
  readonly names?: readonly string[];
  readonly expectedMs: number;
}

export async function runTests(
  copy: Copy,
  { files, names, expectedMs }: Selection,
  mutant: Mutant | null,
): Promise<TestRun> {
  // Bun prints " > " after the name of a `describe`, and matches a space there.
  const patterns = names?.map((name) =>
    name.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&").replaceAll(" > ", " (> )?")
  );
  const flags = [
    "--no-orphans",
    "--timeout=3600000",
    "--preload=./tests/harness/seed_properties.ts",
    "--preload=./tests/guards/preload.ts",
    ...patterns ? ["--bail", `--test-name-pattern=^ ?(${patterns.join("|")})$`] : [],
  ];
  const { PATH, HOME } = process.env;
  const log = openSync(join(copy.folder, "tests.log"), "w");
  const command = [process.execPath, "test", ...flags, ...files.map((file) => `./${file}`)];
  const child = Bun.spawn(limited(command, expectedMs), {
    cwd: copy.folder,
    // Other variables change what Bun prints, or which program the tests start. Every run needs the same random input.
    env: { PATH, HOME, TMPDIR: copy.temporary, TEST_SEED: "1", ...environmentOf(mutant) },
    stdio: ["ignore", "ignore", log],
  });
  const code = await child.exited;
  closeSync(log);
  copy.cpuMs += Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1_000;
  const output = copy.read("tests.log");
  const failure = /\^ .*timed out/.test(output) ? "late" : child.signalCode === null ? "failed" : "killed";
  return { end: code === 0 ? "passed" : failure, ...parse(output) };
}

function parse(output: string): Omit<TestRun, "end"> {
  const files: string[] = [];
  const passed: Test[] = [];
  const failed: Pick<Test, "file" | "name">[] = [];
  let recorded: Pick<Test, "hits" | "cpuMs"> = { hits: { remove: [], invert: [] }, cpuMs: 0 };
  // The summary repeats the failures.
  for (const line of output.split(/^\d+ tests? failed:$/m)[0]!.split("\n")) {
    if (/^tests\/\S+\.test\.ts:$/.test(line)) files.push(line.slice(0, -1));
    const [, kind, text = ""] = /^\((hits|pass|fail)\) (.*?)(?: \[[\d.]+m?s\])?$/.exec(line) ?? [];
    if (kind === "hits") recorded = JSON.parse(text);
    if (kind === "pass") passed.push({ file: files.at(-1)!, name: text, ...recorded });
    if (kind === "fail") failed.push({ file: files.at(-1)!, name: text });
  }
  return { files, passed, failed };
}
