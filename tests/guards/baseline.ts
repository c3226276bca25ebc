/** Records which guards each test hits without a mutation. A file's record is kept until it or the code changes. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { write } from "../planted/tree.ts";
import type { Copy } from "./copy.ts";
import { runTests, type Test } from "./test_run.ts";

export interface Baseline {
  readonly passed: readonly Test[];
  /** The tests and files that fail without a mutation, and so can detect nothing. */
  readonly broken: readonly string[];
}

interface Stored {
  readonly stamp: string;
  readonly probed: readonly string[];
  readonly passed: readonly Test[];
}

const expectedMsPerFile = 30_000;

export async function recordBaseline(copy: Copy, files: readonly string[]): Promise<Baseline> {
  const passed: Test[] = [];
  const broken: string[] = [];
  let left: string[] = [];
  for (const file of files) {
    const stored = load(copy, file);
    if (stored === null) left.push(file);
    else passed.push(...stored);
  }
  // If a file ends the process, the next process continues after it.
  while (left.length > 0) {
    const run = await runTests(copy, { files: left, expectedMs: left.length * expectedMsPerFile }, null);
    const begun = run.end === "passed" || run.files.length === 0 ? left : run.files;
    for (const file of begun) {
      const own = run.passed.filter((test) => test.file === file);
      const failed = run.failed.filter((test) => test.file === file);
      passed.push(...own);
      if (failed.length > 0) broken.push(...failed.map(({ name }) => `${file} "${name}"`));
      else if (own.length === 0 || run.end === "killed" && file === begun.at(-1)) broken.push(file);
      else store(copy, file, own);
    }
    left = left.filter((file) => !begun.includes(file));
  }
  return { passed, broken };
}

function load(copy: Copy, file: string): readonly Test[] | null {
  if (!existsSync(pathOf(copy, file))) return null;
  const { stamp, probed, passed }: Stored = JSON.parse(readFileSync(pathOf(copy, file), "utf8"));
  return stamp === stampOf(copy, file) && copy.probed.every((path) => probed.includes(path)) ? passed : null;
}

function store(copy: Copy, file: string, passed: readonly Test[]): void {
  const stored: Stored = { stamp: stampOf(copy, file), probed: copy.probed, passed };
  write(pathOf(copy, file), JSON.stringify(stored));
}

function pathOf(copy: Copy, file: string): string {
  return join(copy.folder, "../baseline", `${file}.json`);
}

function stampOf(copy: Copy, file: string): string {
  return Bun.hash.wyhash(copy.read(file), copy.stamp).toString(16);
}
