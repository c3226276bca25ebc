/** Identifies a program by its code, so that a search has the same seeds on every machine. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Simulator } from "./target.ts";

/** A hash of the script and all that it imports, except packages. Comments, types and the checkout's path do not count. */
export function contentHash(script: string): string {
  const transpiler = new Bun.Transpiler({ loader: "ts", target: "bun" });
  const hash = createHash("sha256");
  const files = new Set([script]);
  for (const file of files) {
    const code = transpiler.transformSync(readFileSync(file, "utf8"));
    hash.update(code);
    for (const { path } of transpiler.scanImports(code)) {
      if (/^[.#]/.test(path)) files.add(Bun.resolveSync(path, dirname(file)));
    }
  }
  return hash.digest("hex");
}

const entries: Readonly<Record<Simulator, string>> = {
  world: "../world/run.ts",
  sim: "../sim/run.ts",
  regions: "../regions/run.ts",
  leases: "../regions/run.ts",
};

/** The first seed for this state of a simulator, and of the code that it runs. */
export function contentSeed(simulator: Simulator = "world"): number {
  return parseInt(contentHash(join(import.meta.dir, entries[simulator])).slice(0, 12), 16) % 1_000_000_000;
}
