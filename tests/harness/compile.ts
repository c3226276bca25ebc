/** Compiles a simulator as the binary is compiled, for searches of more than a few dozen seeds. */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync } from "node:fs";
import { join, relative } from "node:path";
import process from "node:process";
import { compilerFlags, isAheadOfTime } from "../../tools/compiler.ts";
import { run } from "../../tools/release/run.ts";
import { modulesOf } from "../search/content.ts";
import { keepNewest } from "./cache.ts";

const root = join(import.meta.dir, "../..");
const cache = join(root, "node_modules/.cache/carillon-simulators");
/** An executable has about 100 MB. */
const cachedMax = 20;
/** The last one lists what npm has really installed. */
const settings = ["tsconfig.json", "package-lock.json", "node_modules/.package-lock.json"];

/** The command that runs the script compiled. Where Bun cannot compile ahead of time, it runs the source. */
export async function compiled(script: string): Promise<readonly string[]> {
  if (!isAheadOfTime()) return [process.execPath, script];
  const flags = compilerFlags();
  const executable = join(cache, programKey(script, flags));
  if (!existsSync(executable)) {
    console.log("Compiling the simulators, which takes about a minute.");
    mkdirSync(cache, { recursive: true });
    keepNewest(cache, cachedMax - 1);
    const unfinished = `${executable}-${process.pid}`;
    await run([process.execPath, "build", script, ...flags, `--outfile=${unfinished}`]);
    renameSync(unfinished, executable);
  }
  return [executable];
}

/**
 * A hash of all that decides what the compiled script does, provided that it reads no file of the checkout at run time.
 * A copy of the checkout has the same key.
 */
export function programKey(
  script: string,
  flags: readonly string[] = compilerFlags(),
  checkout: string = root,
): string {
  const hash = createHash("sha256");
  hash.update(JSON.stringify([Bun.version, Bun.revision, process.platform, process.arch, flags]));
  const files = [
    ...modulesOf(script).keys(),
    ...settings.map((path) => join(checkout, path)).filter(existsSync),
  ];
  for (const file of files) hash.update(`\0${relative(checkout, file)}\0`).update(readFileSync(file));
  return hash.digest("hex").slice(0, 24);
}
