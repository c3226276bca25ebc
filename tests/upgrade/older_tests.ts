/** Runs test files of an earlier release with the current source. */
import { expect } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");

const entryPoints = ["mod", "client", "browser", "server", "mirror", "sqlite", "state-machine"];
const source = ["core", "services", "edge", ...entryPoints.map((name) => `${name}.ts`)];

interface OlderTests {
  readonly commit: string;
  /** Paths below `tests`, without `.test.ts`. */
  readonly tests: readonly string[];
  /** Expected failures by name, with their causes. */
  readonly different: Readonly<Record<string, string>>;
}

const movedModules: Readonly<Record<string, string>> = {
  "edge/cluster/document": "edge/cluster/document/document",
  "edge/library/warnings": "edge/library/checked",
  "edge/node/host": "edge/node/host/host",
  "edge/node/markers": "edge/node/disk/markers",
  "edge/node/option_warnings": "edge/node/check_options",
  "edge/node/partition_goals": "edge/node/goals/partition_goals",
  "edge/node/partitions": "edge/node/goals/partitions",
  "services/call/command_levels": "services/call/levels/command_levels",
  "services/call/duration": "services/call/arguments/duration",
};

/** Fails if fewer than `passesMin` tests pass, or if one fails that is not a known difference. */
export function runTestsOf({ commit, tests, different }: OlderTests, passesMin: number): void {
  const files = tests.map((name) => `tests/${name}.test.ts`);
  const folder = mkdtempSync(join(tmpdir(), "carillon-older-tests-"));
  try {
    const archive = Bun.spawnSync(["git", "archive", commit, ...source.map((name) => `:!${name}`)], {
      cwd: root,
    });
    expect(archive.exitCode, archive.stderr.toString()).toBe(0);
    expect(Bun.spawnSync(["tar", "-x", "-C", folder], { stdin: archive.stdout }).exitCode).toBe(0);
    if (tests.includes("chaos/watch")) pinWriter(join(folder, "tests/chaos/watch.test.ts"));
    followMovedModules(folder);
    for (const name of [...source, "node_modules"]) {
      symlinkSync(join(root, name), join(folder, name));
    }
    const { stderr } = Bun.spawnSync([process.execPath, "test", "--timeout", "60000", ...files], {
      cwd: folder,
      env: { ...process.env, TEST_EXHAUSTIVE: "0" },
    });
    const output = stderr.toString();
    const names = (result: string): string[] =>
      [...output.matchAll(new RegExp(`^\\(${result}\\) (.*?)(?: \\[[\\d.]+ms\\])?$`, "gm"))].map(([, name]) =>
        name!
      );
    // A file that cannot be loaded, because a module has moved, reports no failed test.
    expect(output).not.toContain("Unhandled error between tests");
    // Nor does a runner that crashes halfway.
    expect(output).toMatch(new RegExp(` tests? across ${files.length} files?\\.`));
    expect([...new Set(names("fail"))].filter((name) => !(name in different)), output).toEqual([]);
    expect(names("pass").length, output).toBeGreaterThanOrEqual(passesMin);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** The tests and their harness import some internal modules. */
function followMovedModules(folder: string): void {
  for (const file of new Bun.Glob("tests/**/*.ts").scanSync({ cwd: folder, absolute: true })) {
    const source = readFileSync(file, "utf8");
    const moved = Object.entries(movedModules).reduce(
      (text, [from, to]) => text.replaceAll(`/${from}.ts"`, `/${to}.ts"`),
      source,
    );
    if (moved !== source) writeFileSync(file, moved);
  }
}

/** That test awaits a write that it never repeats, so its writer must not move to the node that it kills. */
function pinWriter(file: string): void {
  const [source, urls] = [readFileSync(file, "utf8"), "[urls[1]!, urls[2]!, urls[0]!]"];
  expect(source).toContain(`open(${urls})`);
  writeFileSync(file, source.replace(`open(${urls})`, `open(${urls}, { nearest: false })`));
}
