/** Identifies a program by its code, so that a search has the same seeds on every machine. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";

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

/** The first seed for this state of the product and the simulators. */
export function contentSeed(): number {
  return parseInt(contentHash(join(import.meta.dir, "worker.ts")).slice(0, 12), 16) % 1_000_000_000;
}
