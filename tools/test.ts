/** `bun tools/test.ts SUITE [FILE or FOLDER…] [flags of bun test]` runs one of the suites, and prints its slowest files. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve, sep } from "node:path";
import { commandArguments, exit } from "../edge/runtime/system.ts";
import { isAheadOfTime } from "./compiler.ts";
import { isIn, type Suite, suites } from "./suites.ts";

/** Rough durations of the files that start first, because they would keep one worker busy after the others. */
const slowSeconds: Readonly<Record<string, number>> = {
  "tests/package/installers.release.test.ts": 300,
  "tests/release/installed.release.test.ts": 150,
  "tests/upgrade/sustained_controls.release.test.ts": 120,
  "tests/upgrade/sustained_programs.long.test.ts": 120,
  "tests/contract/contract.long.test.ts": 70,
  "tests/world/world.long.test.ts": 70,
  "tests/upgrade/older_programs.long.test.ts": 70,
  "tests/upgrade/rolling_upgrade.long.test.ts": 70,
  "tests/chaos/drivers.long.test.ts": 70,
  "tests/edge/cli/deploy/systemd.long.test.ts": 60,
  "tests/package/installed.long.test.ts": 50,
  "tests/edge/cluster/shard_repair.test.ts": 20,
  "tests/edge/cluster/balancer.test.ts": 20,
  "tests/gathering/real_time.test.ts": 15,
};

const [name = "", ...given] = commandArguments();
const flagsAt = [...given, "-"].findIndex((word) => word.startsWith("-"));
const [places, givenFlags] = [given.slice(0, flagsAt), given.slice(flagsAt)];
const suite = suites[name] ??
  refuse(
    `the suites are ${
      Object.keys(suites).join(", ")
    }. Files or folders may follow, and then flags of bun test`,
  );
const all = [...new Bun.Glob("tests/**/*.test.ts").scanSync()].map((path) => path.replaceAll("\\", "/"))
  .filter((path) => isIn(suite, path, readFileSync(path, "utf8"))).sort();
if (all.length === 0) refuse("it has no files here. Run it in the root of the checkout");
const paths = places.length === 0 ? all : [...new Set(places.flatMap(filesAt))];

const folder = mkdtempSync(join(tmpdir(), "carillon-suite-"));
const [list, timings] = [join(folder, "files"), join(folder, "timings.json")];
writeFileSync(list, paths.map((path) => `./${path}\n`).join(""));
// Every file is listed, because Bun starts with those whose duration it does not know.
const expectedMs = Object.fromEntries(paths.map((path) => [path, 1_000 * (slowSeconds[path] ?? 10)]));
writeFileSync(timings, JSON.stringify({ version: 1, files: expectedMs }));
const { status } = spawnSync(process.execPath, ["test", ...flagsOf(suite), ...givenFlags], {
  stdio: "inherit",
  env: environmentOf(suite),
});
printSlowest(JSON.parse(readFileSync(timings, "utf8")).files);
rmSync(folder, { recursive: true });
exit(status ?? 1);

function filesAt(place: string): string[] {
  const found = all.filter((path) => `${resolve(path)}${sep}`.startsWith(`${resolve(place)}${sep}`));
  return found.length > 0
    ? found
    : refuse(`it has no file at "${place}". A file's name decides its suite: see tools/suites.ts`);
}

function flagsOf({ workers, loading, timeoutMs = 60_000 }: Suite): string[] {
  return [
    `--timeout=${timeoutMs}`,
    "--preload=./tests/harness/seed_properties.ts",
    `--files-from=${list}`,
    `--timings=${timings}`,
    "--update-timings",
    ...workers > 1 ? [`--parallel=${workers}`] : [],
    ...loading === "shared" ? ["--no-isolate"] : [],
    // The libraries of earlier releases are loaded from disk.
    ...loading === "compiled" && isAheadOfTime() ? ["--aot", "--aot-allow-code-from-disk"] : [],
  ];
}

function environmentOf({ loading, usesBinary, omitsSlow }: Suite): NodeJS.ProcessEnv {
  return {
    // Short tests end before the last tier of the JIT compiler has repaid its CPU time.
    ...loading === "shared" && { BUN_JSC_useFTLJIT: "0" },
    ...usesBinary && { TEST_BINARY: resolve("dist/carillon") },
    ...process.env,
    TEST_OMIT_SLOW: omitsSlow ? "1" : "",
  };
}

/** .ci/steps.sh collects these lines. A file that has not run still has its expected duration. */
function printSlowest(tookMs: Readonly<Record<string, number>>): void {
  const measured = Object.entries(tookMs).filter(([path, ms]) => ms !== expectedMs[path]);
  for (const [path, ms] of measured.sort(([, a], [, b]) => b - a).slice(0, 15)) {
    console.log(`(slow) ${(ms / 1_000).toFixed(1).padStart(6)} s  ${path}`);
  }
}

function refuse(reason: string): never {
  console.error(`Cannot run the suite "${name}": ${reason}`);
  return exit(2);
}
