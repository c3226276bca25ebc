/** Reads from the source which marks exist, and which of them a scenario requires. */
import { readFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");

export function declaredMarks(): string[] {
  return [...markPlaces().keys()].sort();
}

/** The files that declare each mark. */
export function markPlaces(): Map<string, string[]> {
  const all = captures("{core,services,edge}/**/*.ts", /^\s*MARK: mark\?\.\(\s*"([^"]+)"/gm);
  return new Map(
    Array.from(Map.groupBy(all, ({ text }) => text), ([name, some]) => [name, some.map(({ path }) => path)]),
  );
}

/** Each of these has a test in CI that fails unless it reaches the mark. */
export function scenarioMarks(): Set<string> {
  const lists = captures("tests/**/*.test.ts", /\breaching\(\s*\[([^\]]*)\]/g);
  return new Set(lists.flatMap(({ text }) => Array.from(text.matchAll(/"([^"]+)"/g), ([, name]) => name!)));
}

function captures(files: string, pattern: RegExp): { path: string; text: string }[] {
  return [...new Bun.Glob(files).scanSync(root)].filter((path) => !path.endsWith(".release.test.ts")).flatMap(
    (path) =>
      Array.from(
        readFileSync(join(root, path), "utf8").matchAll(pattern),
        ([, text]) => ({ path, text: text! }),
      ),
  );
}
