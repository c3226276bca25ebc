/** Generates one copy of the checkout in which every planted bug is a switch. Only files that have changed are written. */
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, relative } from "node:path";
import process from "node:process";
import type { Bug } from "./bugs.ts";
import { type Change, change } from "./patch.ts";
import { merge, type Piece, split, splitVersion } from "./switches.ts";

export const root: string = join(import.meta.dir, "../..");
/** The environment variable that names the bug to switch on. */
export const switchVariable = "CARILLON_PLANTED";

export interface Tree {
  readonly folder: string;
  /** The error of each bug that could not be planted. The others are usable. */
  readonly errors: ReadonlyMap<string, string>;
}

/** What a file of the tree was generated from. */
interface Stamp {
  readonly hash: string;
  readonly errors: readonly (readonly [rule: string, message: string])[];
}

type RuleChange = Change & { readonly rule: string };

const notCopied = /^(\.|(dist|docs|data)$)|(^|\/)node_modules$/;
const switchFile = "planted.ts";

export function updateTree(bugs: readonly Bug[], checkout: string = root): Tree {
  // `bun test` does not look for tests in a hidden folder.
  const folder = join(checkout, "dist/.planted");
  const stampsFile = join(folder, "stamps.json");
  const before: Record<string, Stamp> = existsSync(stampsFile)
    ? JSON.parse(readFileSync(stampsFile, "utf8"))
    : {};
  // After an interrupted update, the stamps would not describe the files.
  rmSync(stampsFile, { force: true });
  const stamps: Record<string, Stamp> = {};
  const allChanges = bugs.flatMap(({ rule, changes }) => changes.map((each) => ({ rule, ...each })));
  const changesByPath = Map.groupBy(allChanges, ({ path }) => path);
  const generator = Bun.hash(
    ["tree.ts", "switches.ts", "syntax.ts", "patch.ts"].map((name) =>
      readFileSync(join(import.meta.dir, name))
    ).join(),
  );
  for (const path of filesIn(checkout, "")) {
    const original = readFileSync(join(checkout, path));
    const changes = changesByPath.get(path) ?? [];
    const hash = Bun.hash(original, Bun.hash(JSON.stringify(changes), generator)).toString(16);
    if (before[path]?.hash === hash) {
      stamps[path] = before[path];
      continue;
    }
    const switched = changes.length === 0 ? null : withSwitches(path, original.toString(), changes);
    write(join(folder, path), switched?.text ?? original);
    stamps[path] = { hash, errors: switched?.errors ?? [] };
  }
  for (const path of Object.keys(before)) if (!(path in stamps)) rmSync(join(folder, path), { force: true });
  write(join(folder, switchFile), `export const planted: string = process.env["${switchVariable}"] ?? "";\n`);
  if (!existsSync(join(folder, "node_modules"))) {
    symlinkSync("../../node_modules", join(folder, "node_modules"));
  }
  // Some tests read the manual. A search's copy of the checkout has none.
  if (existsSync(join(checkout, "docs")) && !existsSync(join(folder, "docs"))) {
    symlinkSync("../../docs", join(folder, "docs"));
  }
  write(stampsFile, JSON.stringify(stamps));
  const errors = new Map(Object.values(stamps).flatMap(({ errors }) => errors));
  for (const { rule, path } of allChanges) {
    if (!(path in stamps)) errors.set(rule, `Cannot patch ${path}: there is no such file`);
  }
  return { folder, errors };
}

/** The files that a copy needs, relative to the checkout. */
export function filesIn(checkout: string, folder: string): string[] {
  return readdirSync(join(checkout, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    return notCopied.test(path)
      ? []
      : entry.isDirectory()
      ? filesIn(checkout, path)
      : entry.isFile()
      ? [path]
      : [];
  });
}

function withSwitches(
  path: string,
  source: string,
  changes: readonly RuleChange[],
): { text: string; errors: Stamp["errors"] } {
  const original = split(source);
  const versions = new Map<string, Piece[]>();
  const errors: [string, string][] = [];
  for (const [rule, ofRule] of Map.groupBy(changes, ({ rule }) => rule)) {
    try {
      versions.set(rule, splitVersion(original, ofRule.reduce(change, source)));
    } catch (error) {
      errors.push([rule, (error as Error).message]);
    }
  }
  const specifier = JSON.stringify(`./${relative(dirname(path), switchFile)}`);
  // The compiler checks types, and a patch may leave a variable unused or code unreachable.
  return {
    text: `// @ts-nocheck\nimport { planted } from ${specifier}; ${merge(original, versions)}`,
    errors,
  };
}

/** Atomic, because another command may be running in the tree. */
export function write(file: string, content: string | Uint8Array): void {
  const unfinished = `${file}-${process.pid}`;
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(unfinished, content);
  renameSync(unfinished, file);
}
