/** What `npm ci` installs is what package.json appears to name, from whichever registry the user has configured. */
import { expect, test } from "bun:test";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");
const installed = Object.entries<{ readonly name?: string; readonly resolved?: string }>(
  JSON.parse(readFileSync(join(root, "package-lock.json"), "utf8")).packages,
).filter(([path]) => path.startsWith("node_modules/"));

test("no package is an alias of another one in the registry", () => {
  expect(installed.filter(([, { name }]) => name !== undefined)).toEqual([]);
});

// npm resolves a `file:` in `overrides` from the dependent package, and links to a folder that does not exist.
test("the lock file names no registry, and links only to packages of this repository", () => {
  const isOurs = (path: string): boolean =>
    path.startsWith("compat/") && existsSync(join(root, path, "package.json"));
  expect(installed.filter(([, { resolved }]) => resolved !== undefined && !isOurs(resolved))).toEqual([]);
});

test("the empty package has no code", () => {
  expect(readdirSync(join(root, "compat/empty-package"))).toEqual(["package.json"]);
});
