/**
 * `bun test` for whole suites, with the same arguments. Where the binary is compiled ahead of time, so are the tests,
 * which spares every file the loading and JIT compilation of the source. The slowest files start first.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { commandArguments, exit } from "../edge/runtime/system.ts";
import { isAheadOfTime } from "./compiler.ts";

/** Rough durations of the files that would keep one worker busy after the others have finished. */
const slowSeconds: Readonly<Record<string, number>> = {
  "tests/sim/sim.long.test.ts": 400,
  "tests/package/installed.long.test.ts": 400,
  "tests/world/world.long.test.ts": 300,
  "tests/release/installed.long.test.ts": 150,
  "tests/planted/search.long.test.ts": 150,
  "tests/upgrade/older_programs.long.test.ts": 90,
  "tests/edge/cli/cli.test.ts": 80,
  "tests/edge/checkpoints/checkpoints.test.ts": 40,
  "tests/backup/cli.test.ts": 40,
};

/** Every file is listed, because Bun starts with those whose duration it does not know. */
function timings(): string {
  const paths = [...new Bun.Glob("tests/**/*.test.ts").scanSync()];
  const files = Object.fromEntries(paths.map((path) => [path, 1_000 * (slowSeconds[path] ?? 10)]));
  return JSON.stringify({ version: 1, files });
}

const folder = mkdtempSync(join(tmpdir(), "carillon-timings-"));
const file = join(folder, "timings.json");
writeFileSync(file, timings());
const flags = ["--timeout=60000", `--timings=${file}`, ...isAheadOfTime() ? ["--aot"] : []];
const { status } = spawnSync(process.execPath, ["test", ...flags, ...commandArguments()], {
  stdio: "inherit",
});
rmSync(folder, { recursive: true });
exit(status ?? 1);
