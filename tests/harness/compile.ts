/** Compiles a simulator ahead of time, for searches of more than a few dozen seeds. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { isAheadOfTime } from "../../tools/compiler.ts";
import { run } from "../planted/copy.ts";

/** Calls `act` with the command that runs the script. Where Bun cannot compile ahead of time, that runs the source. */
export async function withCompiled<T>(
  script: string,
  act: (command: readonly string[]) => Promise<T>,
): Promise<T> {
  if (!isAheadOfTime()) return await act([process.execPath, script]);
  const folder = mkdtempSync(join(tmpdir(), "carillon-simulator-"));
  try {
    const executable = join(folder, "simulator");
    const build = [
      process.execPath,
      "build",
      script,
      "--compile",
      "--aot",
      "--format=esm",
      `--outfile=${executable}`,
    ];
    const { code } = await run(build, { output: "returned" });
    if (code !== 0) throw new Error(`Cannot compile ${script}: exit code ${code}`);
    return await act([executable]);
  } finally {
    rmSync(folder, { recursive: true });
  }
}
