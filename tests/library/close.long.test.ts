/** After `close()`, nothing is held and the process exits: embedded and over HTTP, on every runtime. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Running } from "../harness/program.ts";

const root = join(import.meta.dir, "../..");
const directory = mkdtempSync(join(tmpdir(), "carillon-close-"));
const source = join(import.meta.dir, "close_program.ts");
const bundle = join(directory, "close_program.mjs");
let node: Running;

beforeAll(async () => {
  const build = ["build", source, "--target=node", "--conditions=node", `--outfile=${bundle}`];
  expect(Bun.spawnSync([process.execPath, ...build], { cwd: root }).exitCode).toBe(0);
  node = await Running.start(["dev", "--port", "0", "--data", join(directory, "data")]);
}, 60_000);

afterAll(async () => {
  await node[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true, force: true });
});

describe.each([
  ["Bun", [process.execPath, source]],
  ["Deno", [join(root, "node_modules/.bin/deno"), "run", "-A", source]],
  ["Node", ["node", bundle]],
])("on %s", (runtime, command) => {
  test.each(["embedded", "over HTTP"])("close() ends everything, %s", async (way) => {
    const target = way === "embedded" ? join(directory, runtime) : node.url;
    // Whatever the program leaves running would last for ten minutes or more.
    const child = Bun.spawn([...command, target], { cwd: root, stderr: "pipe", timeout: 30_000 });
    const [stdout, stderr] = await Promise.all(
      [child.stdout, child.stderr].map((s) => new Response(s).text()),
    );
    const names = ["justAsked", "held", "afterClose", "waiter", "watch", "tail", "read", "take", "consume"];
    const ended = Object.fromEntries(names.map((name) => [name, "closed"]));
    expect([stderr, stdout && JSON.parse(stdout), await child.exited]).toEqual([
      "",
      { ended, locks: 0, nextJob: 0 },
      0,
    ]);
  });
});

test("on Deno, the timeout for an HTTP/2 connection does not outlast close()", async () => {
  const program = `
    const timeout = AbortSignal.timeout;
    AbortSignal.timeout = () => timeout.call(AbortSignal, 600_000);
    const carillon = await (await import("./mod.ts")).open("${node.url}");
    await carillon.kv.getMany(["a", "b"]);
    await carillon.close();`;
  const child = Bun.spawn([join(root, "node_modules/.bin/deno"), "eval", program], {
    cwd: root,
    timeout: 30_000,
  });
  expect(await child.exited).toBe(0);
});
