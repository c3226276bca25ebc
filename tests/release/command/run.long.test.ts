/** The release command runs what is stale, and never lets an old pass stand for other inputs. */
import { afterAll, expect, test } from "bun:test";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { Checkout } from "./inputs.ts";
import { Passes } from "./passes.ts";
import { execute, ReleaseRun, type Step } from "./run.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-steps-"));
afterAll(() => rmSync(folder, { recursive: true }));

const files = {
  ".gitignore": ".checks\ndist",
  "core/node.ts": 'console.log("See docs/other.md");',
  "core/link.ts": "",
  "docs/guide.md": "",
  "docs/other.md": "",
  "tests/a.test.ts": 'import "./kit.ts"; // Unlike b.test.ts',
  "tests/b.test.ts": 'read("../docs/guide.md"); start(`${here}/programs/${name}.ts`);',
  "tests/kit.ts": 'start(join(root, "tests", "server.ts"));',
  "tests/server.ts": 'await import("./routes.ts");',
  "tests/routes.ts": "",
  "tests/programs/one.ts": "",
  "tests/fuzz.ts": 'import "../core/link.ts";',
};
const steps: Step[] = [
  { name: "a", command: [], entries: ["tests/a.test.ts"], needsBuild: true },
  { name: "b", command: [], entries: ["tests/b.test.ts"], needsBuild: true },
  { name: "fuzz", command: [], entries: ["tests/fuzz.ts"], isStandalone: true, isSingleCore: true },
];
const all = ["a", "b", "fuzz"];

class Project {
  readonly root = mkdtempSync(join(folder, "a checkout-"));
  environment = "";
  #writes = 0;

  constructor() {
    execFileSync("git", ["init", "-q"], { cwd: this.root });
    for (const [path, text] of Object.entries(files)) this.write(path, text);
  }

  write(path: string, text = "edited();") {
    const file = join(this.root, path);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, text);
    // Writes within one tick of the kernel's clock would have the same time.
    utimesSync(file, 0, ++this.#writes);
  }

  /** A step fails if `act` returns false. */
  open(act: (name: string) => unknown = () => {}) {
    return new ReleaseRun(new Checkout(this.root), {
      steps: () => steps,
      build: { name: "build", command: [], entries: [] },
      environment: () => this.environment,
      execute: ({ name }) => Promise.resolve(act(name) !== false),
      cores: 2,
    });
  }

  /** Returns the steps that have run. */
  async run(acts: Record<string, () => unknown> = {}) {
    const ran: string[] = [];
    await this.open((name) => ran.push(name) && acts[name]?.()).run(all);
    return ran;
  }

  stale() {
    return this.open().statuses().filter(({ state }) => state !== "passed").map(({ name }) => name);
  }
}

test("a failure stops no other step, and only it runs again", async () => {
  const project = new Project();
  expect(await project.run({ a: () => false })).toEqual(["build", ...all]);
  expect(await project.run()).toEqual(["build", "a"]);
  expect(await project.run()).toEqual([]);
});

test.each([
  ["tests/a.test.ts", ["a"]],
  ["tests/b.test.ts", ["b"]],
  ["tests/routes.ts", ["a"]],
  ["tests/programs/new.ts", ["b"]],
  ["docs/guide.md", ["b"]],
  ["core/node.ts", ["a", "b"]],
  ["core/link.ts", all],
  ["tests/data/fixture", all],
  ["unknown.toml", all],
  ["tests/c.test.ts", []],
  ["docs/other.md", []],
  ["dist/carillon", []],
])("after a write of %s, %j are stale", async (path, stale) => {
  const project = new Project();
  await project.run();
  project.write(path);
  expect(project.stale()).toEqual(stale);
});

test("a pass counts again when a deleted or unparsable file is restored", async () => {
  const project = new Project();
  await project.run();
  rmSync(join(project.root, "tests/kit.ts"));
  expect(project.stale()).toEqual(["a"]);
  project.write("tests/kit.ts", "start(");
  expect(project.stale()).toEqual(["a"]);
  project.write("tests/kit.ts", files["tests/kit.ts"]);
  expect(project.stale()).toEqual([]);
});

test("a damaged or forgotten record, or another runtime, makes a step stale", async () => {
  const project = new Project();
  await project.run();
  project.write(`.checks/release/a/${readdirSync(join(project.root, ".checks/release/a"))}`, '{"sec');
  project.open().forget(["b"]);
  expect(project.stale()).toEqual(["a", "b"]);
  project.environment = "Node 30";
  expect(project.stale()).toEqual(all);
});

test("a file in place of a step's record is replaced by its next pass", async () => {
  const project = new Project();
  project.write(".checks/release/a");
  project.open().forget(all);
  expect(project.stale()).toEqual(all);
  await project.run();
  expect(project.stale()).toEqual([]);
});

test(
  "an edit during a step voids its pass even if it is undone, and the next step gets a new build",
  async () => {
    const project = new Project();
    const a = () => {
      project.write("core/node.ts");
      project.write("core/node.ts", files["core/node.ts"]);
    };
    expect(await project.run({ a })).toEqual(["build", "a", "build", "b", "fuzz"]);
    expect(project.stale()).toEqual(["a"]);
  },
);

test.if(process.platform === "linux")("a checkout has one run at a time", () => {
  const passes = new Passes(new Project().root);
  {
    using _first = passes.lock();
    using _elsewhere = new Passes(new Project().root).lock();
    expect(() => passes.lock()).toThrow("already running");
  }
  using _next = passes.lock();
});

test("no step runs an older binary when the build has failed", async () => {
  const project = new Project();
  const run = project.open((name) => name !== "build");
  await run.run(all);
  expect(run.statuses().map(({ state }) => state)).toEqual(["failed", "failed", "passed"]);
});

test.each([
  ["exit 0", false, true],
  ["exit 1", false, false],
  ["echo '1 passed, 0 failed'", true, true],
  ["exit 0", true, false],
])("a step that runs `%s` (as a suite: %p) passes: %p", async (script, isSuite, passes) => {
  const step = { name: "example", command: ["sh", "-c", script], entries: [], isSuite };
  expect(await execute(step, "ignore")).toBe(passes);
});
