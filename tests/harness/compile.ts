/** Compiles a simulator as the binary is compiled, for searches of more than a few dozen seeds. */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { compilerFlags, isAheadOfTime } from "../../tools/compiler.ts";
import { run } from "../../tools/release/run.ts";
import { contentHash } from "../search/content.ts";

const root = join(import.meta.dir, "../..");
const cache = join(root, "node_modules/.cache/carillon-simulators");
/** An executable has about 100 MB. */
const cachedMax = 20;

/** The command that runs the script compiled. Where Bun cannot compile ahead of time, it runs the source. */
export async function compiled(script: string): Promise<readonly string[]> {
  if (!isAheadOfTime()) return [process.execPath, script];
  const flags = compilerFlags();
  const inputs = [contentHash(script), Bun.version, flags, readFileSync(join(root, "package-lock.json"))];
  const executable = join(cache, Bun.hash(inputs.join()).toString(16));
  if (!existsSync(executable)) {
    mkdirSync(cache, { recursive: true });
    evictOldest();
    const unfinished = `${executable}-${process.pid}`;
    await run([process.execPath, "build", script, ...flags, `--outfile=${unfinished}`]);
    renameSync(unfinished, executable);
  }
  return [executable];
}

function evictOldest(): void {
  const writtenAt = (file: string): number => statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const files = readdirSync(cache).map((name) => join(cache, name)).sort((a, b) =>
    writtenAt(b) - writtenAt(a)
  );
  for (const file of files.slice(cachedMax - 1)) rmSync(file, { force: true });
}
