/**
 * What is shipped, started from an empty directory: the single binary, the bundle for Node, the library for
 * Node, the source on Deno.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { cp, mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { version } from "../../edge/version.ts";
import { isAheadOfTime } from "../../tools/compiler.ts";
import { Running, runProgram } from "../harness/program.ts";
import { declaredMarks } from "../search/marks.ts";
import { builtCommand } from "../harness/real_cluster.ts";

const root = join(import.meta.dir, "../..");
let directory: string;
let out: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "carillon-binary-"));
  out = join(directory, "out");
  // A copy, so that nothing of this checkout is around it. Compiling it again would take half a minute.
  await cp(builtCommand().at(-1)!, join(out, "carillon"));
  for (const product of ["command", "library", "package"]) {
    const build = await runProgram(["--only", product, "--out", out], {
      command: [process.execPath, join(root, "build.ts")],
    });
    if (build.code !== 0) throw new Error(`Cannot build: ${build.stdout}${build.stderr}`);
  }
}, 300_000);

afterAll(async () => {
  await rm(directory, { recursive: true, force: true });
});

/** An empty directory to start from. */
async function empty(name: string): Promise<string> {
  const path = join(directory, name);
  await mkdir(path);
  return path;
}

/** Version, a node, a put, a get, a clean end, and the same data after a restart. */
async function smoke(name: string, command: readonly string[], runtime: string): Promise<void> {
  const cwd = await empty(name);
  const options = { command, cwd };
  const told = await runProgram(["version", "--json", "--url", "http://127.0.0.1:9"], options);
  expect(JSON.parse(told.stdout)).toEqual({
    version,
    runtime: expect.stringMatching(new RegExp(`^${runtime} `)),
    node: null,
  });
  const first = await Running.start(["dev", "--port", "0", "--data", "data"], options);
  expect((await runProgram(["kv", "put", "hello", "world", "--url", first.url], options)).stderr).toBe("");
  expect(await (await fetch(`${first.url}/v1/kv/hello`)).text()).toBe("world");
  expect((await runProgram(["kv", "get", "hello", "--url", first.url], options)).stdout).toBe("world");
  expect(await first.stop("SIGTERM")).toBe(0);
  await using second = await Running.start(["dev", "--port", "0", "--data", "data"], options);
  expect((await runProgram(["kv", "get", "hello", "--url", second.url], options)).stdout).toBe("world");
  expect(await readdir(cwd)).toEqual(["data"]);
}

test("nothing that is built has a mark", async () => {
  const marks = declaredMarks();
  expect(marks).not.toEqual([]);
  // A text from beside a mark shows that this search would find them.
  const control = "their hand-over precedes the state that was copied";
  for (const pattern of ["carillon", "carillon.mjs", "mod.mjs", "package/*.js"]) {
    const paths = [...new Bun.Glob(pattern).scanSync({ cwd: out, absolute: true })];
    const built = (await Promise.all(paths.map((path) => readFile(path, "latin1")))).join();
    // Beside its machine code, the binary has the original text of each function, for `toString`.
    const code = pattern === "carillon" ? built.replace(/MARK: mark\?\.\(\s*"[^"]+"/g, "") : built;
    const bytes = Buffer.from(code, "latin1");
    expect([pattern, ...[control, ...marks].filter((text) => bytes.includes(text))]).toEqual([
      pattern,
      control,
    ]);
  }
});

test("the binary runs alone", async () => {
  await smoke("binary", [join(out, "carillon")], "bun");
}, 60_000);

test("the binary that compiles while it runs opens what the usual one has stored", async () => {
  const cwd = await empty("jit");
  const build = await runProgram(["--only", "binary", "--jit", "--out", cwd], {
    command: [process.execPath, join(root, "build.ts")],
  });
  expect(build.code, build.stderr).toBe(0);
  const dev = ["dev", "--port", "0", "--data", "data"];
  const usual = await Running.start(dev, { command: [join(out, "carillon")], cwd });
  await fetch(`${usual.url}/v1/kv/hello`, { method: "PUT", body: "world" });
  expect(await usual.stop("SIGTERM")).toBe(0);
  await using other = await Running.start(dev, { command: [join(cwd, "carillon")], cwd });
  expect(await (await fetch(`${other.url}/v1/kv/hello`)).text()).toBe("world");
  const [usualBytes, otherBytes] = await Promise.all(
    [out, cwd].map(async (folder) => (await stat(join(folder, "carillon"))).size),
  );
  // Machine code needs no compiler beside it.
  expect(usualBytes! < otherBytes!).toBe(isAheadOfTime());
});

test("the binary ignores .env and bunfig.toml in its working directory", async () => {
  const cwd = await empty("trap");
  await writeFile(join(cwd, ".env"), "CARILLON_URL=http://127.0.0.1:9/trap\n");
  await writeFile(join(cwd, "bunfig.toml"), 'preload = ["./trap.ts"]\n');
  await writeFile(join(cwd, "trap.ts"), 'console.log("trapped");\n');
  const { stdout, stderr } = await runProgram(["kv", "get", "x", "--timeout", "1s"], {
    command: [join(out, "carillon")],
    cwd,
  });
  expect(stdout + stderr).not.toContain("trap");
});

test("the command runs on Node, as one file", async () => {
  const file = join(out, "carillon.mjs");
  expect((await stat(file)).mode & 0o111).not.toBe(0);
  await smoke("node", ["node", file], "node");
  expect((await runProgram(["--version"], { command: [file] })).stdout).toBe(`${version}\n`);
});

test("the source runs on Deno", async () => {
  await smoke(
    "deno",
    [join(root, "node_modules/.bin/deno"), "run", "-A", join(root, "edge/main.ts")],
    "deno",
  );
});

test("the library runs on Node: a node in the process, and one over HTTP", async () => {
  const cwd = await empty("library");
  const program = join(cwd, "program.mjs");
  await writeFile(
    program,
    `import { open } from ${JSON.stringify(join(out, "mod.mjs"))};
    const node = await open({ durability: "memory", http: { host: "127.0.0.1", port: 0 } });
    const remote = await open(node.url);
    const put = await node.kv.put("a", { json: { n: 1 } });
    const entry = await remote.kv.get("a");
    await remote.log("audit").create();
    await remote.log("audit").append("one");
    const records = [];
    for await (const record of remote.log("audit").tail({ from: 0 })) { records.push(record.text()); break; }
    console.log(JSON.stringify([put.ok, entry.json(), entry.version === put.version, records]));
    await remote.close();
    await node.close();`,
  );
  // It must exit: nothing of ours keeps the process alive.
  expect(await runProgram([program], { command: ["node"], cwd })).toEqual({
    code: 0,
    stdout: '[true,{"n":1},true,["one"]]\n',
    stderr: "",
  });
}, 60_000);
