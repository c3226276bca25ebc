/** Identifies a program by its code, so that a search has the same seeds on every machine. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Simulator } from "./target.ts";

/** A hash of the script and all that it imports, except packages. Comments, types and the checkout's path do not count. */
export function contentHash(script: string, ignored: readonly RegExp[] = []): string {
  const codes = [...modulesOf(script)].filter(([file]) => !ignored.some((pattern) => pattern.test(file)));
  return createHash("sha256").update(codes.map(([, code]) => code).sort().join("")).digest("hex");
}

/** By file, the JavaScript of the script and of all that it imports, except other packages. */
export function modulesOf(script: string): Map<string, string> {
  const transpiler = new Bun.Transpiler({ loader: "ts", target: "bun" });
  const modules = new Map<string, string>();
  const files = new Set([script]);
  for (const file of files) {
    const code = transpiler.transformSync(readFileSync(file, "utf8"));
    modules.set(file, code);
    for (const { path } of transpiler.scanImports(code)) {
      if (/^([.#]|@carillon\/)/.test(path)) files.add(Bun.resolveSync(path, dirname(file)));
    }
  }
  return modules;
}

const entries: Readonly<Record<Simulator, string>> = {
  world: "../world/run.ts",
  sim: "../sim/run.ts",
  regions: "../regions/run.ts",
  leases: "../regions/run.ts",
  bank: "../world/bank/run.ts",
};

/** A corrected oracle must face the seeds that it failed on. The clients in `work` and `bank` are mostly oracles too. */
const oracles =
  /\/tests\/((world\/(bank|check|work)|sim\/oracle)\/[^/]+|sim\/oracles\.ts|search\/excus(es|ing)\.ts)$/;

/** The command line imports these, but no simulator runs them. */
const deployment = /\/edge\/cli\/(commands\/)?(deploy|rollout)[./]/;

/** The first seed for this state of a simulator, and of the code that it runs. */
export function contentSeed(simulator: Simulator = "world"): number {
  const hash = contentHash(join(import.meta.dir, entries[simulator]), [oracles, deployment]);
  return parseInt(hash.slice(0, 12), 16) % 1_000_000_000;
}
