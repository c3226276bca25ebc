/** Paths of the manual that a release shows to its users keep leading somewhere. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

const root = join(import.meta.dir, "../..");

/**
 * What `grep -r docs/` finds in each release's package, and in the strings of its source, which become messages and
 * deployment files. Add the paths of a new release. If one of them moves, leave a pointer.
 */
const shown: readonly (readonly [path: string, where: string])[] = [
  ["docs/clocks.md", "the types of 0.2.0"],
  ["docs/design/transactions.md", "the types of 0.3.0"],
  ["docs/operating/monitoring.md", "the alert rules of 0.3.0"],
  ["docs/building/state-machines.md", "the types of 0.4.0"],
  ...["disaster-recovery", "manual-recovery", "scheduled-backups", "sizing", "troubleshooting"]
    .map((page) => [`docs/operating/${page}.md`, "the messages of 0.4.0"] as const),
];

test.each(shown)("%s, which %s name, is a page or points to one", (path) => {
  const text = readFileSync(join(root, path), "utf8");
  if (text.trim().split("\n").length > 2) return expect(text).toStartWith("# ");
  const [, target] = /has moved to \[.*\]\(([^#]*).*\)/.exec(text)!;
  expect(existsSync(join(root, dirname(path), target!))).toBe(true);
});
