/**
 * Compiles test files ahead of time, once for all trials. From source, a process spends most of its CPU time on loading
 * and compiling the product, and each trial needs its own.
 *
 * `bun test --aot` compiles into memory, and starts itself again with that file descriptor. It cannot save the result, so
 * the compiled program does. The flag for the descriptor is not documented: after an update of Bun, run `npm run planted`.
 */
import { mkdtempSync, openSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { run } from "../../tools/release/run.ts";
import { write } from "./tree.ts";

/** The libraries of earlier releases are loaded from disk. */
const fromDisk = "--aot-allow-code-from-disk";

/** How `bun test` loads one file. */
export interface Loading {
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** What the process inherits after standard error. */
  readonly descriptors: readonly number[];
}

/** `files` are relative to `folder`. The program stays open until this process ends. */
export async function compileTests(
  folder: string,
  files: readonly string[],
): Promise<(file: string) => Loading> {
  const entry = `./trial-${process.pid}.test.js`;
  // Bun checks that it exists, also when it runs the compiled program.
  process.once("exit", () => rmSync(join(folder, entry), { force: true }));
  const work = mkdtempSync(join(tmpdir(), "carillon-planted-"));
  const saved = join(work, "program");
  let descriptor: number;
  try {
    write(join(folder, entry), entryText(files, saved));
    await run([process.execPath, "test", "--aot", fromDisk, "--timeout=60000", entry], { cwd: folder });
    descriptor = openSync(saved, "r");
  } finally {
    rmSync(work, { recursive: true });
  }
  return (file) => ({
    args: ["--aot-graph-fd=3", fromDisk, entry],
    env: { PLANTED_TEST_FILE: file },
    descriptors: [descriptor],
  });
}

/** A compiled program runs every test file that it was given. So it gets only this one, which imports another. */
function entryText(files: readonly string[], saved: string): string {
  const imports = files.map((file) =>
    `${JSON.stringify(file)}: () => import(${JSON.stringify(`./${file}`)})`
  );
  return `import { test } from "bun:test";
    import { readFileSync, writeFileSync } from "node:fs";
    const file = process.env.PLANTED_TEST_FILE;
    if (file !== undefined) await { ${imports.join(",\n")} }[file]();
    else test("saves the program", () => {
      const [, descriptor] = /--aot-graph-fd=(\\d+)/.exec(readFileSync("/proc/self/cmdline", "utf8"));
      writeFileSync(${JSON.stringify(saved)}, readFileSync("/proc/self/fd/" + descriptor));
    });`;
}
