/**
 * Which files of the checkout a step of the release command can read. A file too many costs time, but a file too few
 * lets an old pass stand for new code. So every file counts for every step, except the kinds in `optional`.
 */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";

export interface Reads {
  /** The programs and test files that the step starts. */
  readonly entries: readonly string[];
  /** Files that it reads although no code names them. Their imports are not followed. */
  readonly also?: RegExp;
  /** It runs no node, and so only those modules of the product that it imports. */
  readonly isStandalone?: boolean;
}

interface File {
  /** Changes with every write, also with one that restores the content. */
  readonly stamp: string;
  readonly hash: string;
  /** Of a module, once a step has reached it. */
  references?: References;
}

interface References {
  readonly imports: readonly string[];
  readonly names: readonly string[];
}

/** These count only if a step imports or names them: the code of tests and benchmarks, planted bugs, and the manual. */
const optional =
  /^(tests\/(?!data\/|release\/command\/run\.ts).*\.(ts|patch)|bench\/.*\.(ts|md)|docs\/.*|(?!THIRD_PARTY)[A-Z]+\.md|\.github\/.*|\.ci\/run)$/;
const product = /^(core|services|edge)\//;

/** The files that git tracks or would add, as they are on disk. */
export class Checkout {
  readonly root: string;
  #files = new Map<string, File>();
  readonly #reached = new Map<string, readonly string[]>();

  constructor(root: string) {
    this.root = root;
    this.refresh();
  }

  get paths(): string[] {
    return [...this.#files.keys()];
  }

  /** Reads the files that have changed. */
  refresh(): void {
    const known = this.#files;
    this.#files = new Map();
    this.#reached.clear();
    for (const path of this.git("ls-files", "--cached", "--others", "--exclude-standard").sort()) {
      const stats = statSync(join(this.root, path), { bigint: true, throwIfNoEntry: false });
      if (!stats?.isFile()) continue;
      const stamp = `${stats.ino} ${stats.size} ${stats.mtimeNs} ${stats.mode}`;
      const file = known.get(path);
      const hash = (): string => sha256(String(stats.mode & 0o100n), readFileSync(join(this.root, path)));
      this.#files.set(path, file?.stamp === stamp ? file : { stamp, hash: hash() });
    }
  }

  read(path: string): string {
    return readFileSync(join(this.root, path), "utf8");
  }

  /** The records that a listing command of git prints. */
  git(command: string, ...args: readonly string[]): string[] {
    return execFileSync("git", [command, "-z", ...args], {
      cwd: this.root,
      encoding: "utf8",
      maxBuffer: 1 << 28,
    })
      .split("\0").filter(Boolean);
  }

  inputsOf({ entries, also, isStandalone = false }: Reads): string[] {
    const reached = new Set(entries);
    for (const path of reached) {
      if (!isStandalone && product.test(path)) continue;
      for (const other of this.#reachedFrom(path)) reached.add(other);
    }
    return this.paths.filter((path) =>
      reached.has(path) || also?.test(path) || !(optional.test(path) || isStandalone && product.test(path))
    );
  }

  /** A digest of the files' names, and of their contents or their last writes. */
  digest(paths: readonly string[], field: "hash" | "stamp"): string {
    return sha256(paths.map((path) => `${path}\0${this.#files.get(path)![field]}`).join("\0"));
  }

  #reachedFrom(path: string): readonly string[] {
    const file = this.#files.get(path);
    if (file === undefined || !/\.([mc]?[jt]sx?|sh)$/.test(path)) return [];
    let reached = this.#reached.get(path);
    if (reached === undefined) {
      const { imports, names } = file.references ??= referencesIn(path, this.read(path));
      reached = [
        ...imports.flatMap((one) =>
          // `#runtime` depends on who runs it.
          one.startsWith("#")
            ? this.paths.filter((other) => other.startsWith("edge/runtime/"))
            : join(dirname(path), one)
        ),
        ...names.flatMap((name) => this.#named(path, name)),
      ];
      this.#reached.set(path, reached);
    }
    return reached;
  }

  /** The files that a path or pattern can mean, whichever folder the code joins it to. */
  #named(from: string, name: string): string[] {
    const tail = name.replace(/^([.*]*\/)+/, "").replace(/\/$/, "");
    const pattern = tail.replaceAll(".", "\\.").replace(/(\*\*\/)?\*+/g, ".*");
    const beside = join(dirname(from), name);
    if (this.#files.has(beside)) return [beside, tail];
    // tests/ mirrors these folders.
    const isFromRoot = /^(core|services|edge|bench)\//.test(name) && name.includes("*");
    const matches = new RegExp(`${isFromRoot ? "^" : "(^|/)"}${pattern}($|/)`);
    return this.paths.filter((path) => matches.test(path));
  }
}

export function sha256(...parts: readonly (string | Uint8Array)[]): string {
  return parts.reduce((hash, part) => hash.update(part).update("\0"), createHash("sha256")).digest("hex");
}

/** These name files without opening them. */
const citing = /^(core\/|services\/|edge\/|tests\/search\/(findings|excuses)\.ts$|tools\/(test|suites)\.ts$)/;
/** Words that would match many files, but that mean none of the optional ones. */
const notPaths: Readonly<Record<string, readonly string[]>> = {
  // The product's source.
  "bench/evaluate.ts": ["/**/*.ts"],
  // Only the search's verdict asks for the marks, and that step lists the tests.
  "tests/search/marks.ts": ["/**/*.ts", "*/**/*.ts", "tests/**/*.test.ts"],
  // Messages, and an argument of `git status`.
  "tests/harness/expected_failure.ts": ["tests/search/findings.ts"],
  "tests/planted/search.ts": ["tests/planted/"],
  "tests/search/cli.ts": ["tests/planted"],
  "tests/search/command.ts": ["tests/planted"],
  "tests/search/source.ts": ["*.ts", "tests/search/findings.ts"],
  // Completed by names that the file also has.
  "bench/evaluation/page.ts": ["*.md"],
  "tests/bench/runner.release.test.ts": ["*.ts"],
  "tests/guards/trials.long.test.ts": ["tests/*"],
  // Linked into a copy, for the tests that name a page.
  "tests/guards/copy.ts": ["docs/*"],
  "tests/planted/tree.ts": ["docs/*"],
  // The tests of an earlier release, and the product's modules that they import.
  "tests/upgrade/older_tests.ts": ["tests/**/*.ts", "tests/*.test.ts", "/*.ts"],
  // Only its command lists the pages. The benchmarks import it to wrap their own text.
  "tools/markdown.ts": ["*.md"],
};
const transpilers = { ts: new Bun.Transpiler({ loader: "ts" }), tsx: new Bun.Transpiler({ loader: "tsx" }) };

function referencesIn(path: string, text: string): References {
  if (path.endsWith(".sh")) return { imports: [], names: namesIn(text.replace(/^\s*#.*/gm, "")) };
  const transpiler = transpilers[path.endsWith("x") ? "tsx" : "ts"];
  try {
    // Without comments and types, which do not run.
    const code = transpiler.transformSync(text);
    const imports = transpiler.scanImports(code).map(({ path }) => path).filter((one) => /^[.#]/.test(one));
    const known = [...imports, ...notPaths[path] ?? []];
    return { imports, names: citing.test(path) ? [] : namesIn(code).filter((name) => !known.includes(name)) };
  } catch {
    // A file that is being edited. Until it can be parsed, it may import anything.
    return { imports: [], names: ["*"] };
  }
}

/** The words that look like paths of files or folders. A computed part becomes `*`. */
function namesIn(code: string): string[] {
  const patterns = code.replace(/\$\{[^{}]*\}|\{[\w,]+\}/g, "*");
  const words = `${code} ${patterns.replace(/["/]docs\/?"/g, " docs/* ")}`.match(/[\w.*\/-]+/g) ?? [];
  return [...new Set(words)].filter((word) =>
    /[\w*]\.(tsx?|md|sh|patch|yml)$|(^|\/)(tests|bench|docs|\.github|\.ci)\/[\w*]/.test(word)
  );
}
