/**
 * `bun test` for whole suites, with the same arguments. The slowest files start first. Files that run in isolation are
 * compiled ahead of time where the binary is, which spares each the loading and JIT compilation of the source.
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
  "tests/edge/node/genuine.long.test.ts": 250,
  "tests/services/commit/many_regions.long.test.ts": 150,
  "tests/release/installed.long.test.ts": 150,
  "tests/planted/search.long.test.ts": 150,
  "tests/harness/exhaustive.long.test.ts": 120,
  "tests/upgrade/older_programs.long.test.ts": 90,
  "tests/edge/node/sparse.test.ts": 15,
  "tests/gathering/real_time.test.ts": 15,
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
const isIsolated = !commandArguments().includes("--no-isolate");
const isCompiled = isAheadOfTime() && isIsolated;
const flags = ["--timeout=60000", `--timings=${file}`, ...isCompiled ? ["--aot"] : []];
// Short tests end before the last tier of the JIT compiler has repaid its CPU time.
const env = isIsolated ? process.env : { BUN_JSC_useFTLJIT: "0", ...process.env };
const { status } = spawnSync(process.execPath, ["test", ...flags, ...commandArguments()], {
  stdio: "inherit",
  env,
});
rmSync(folder, { recursive: true });
exit(status ?? 1);
