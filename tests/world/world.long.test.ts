/** The whole-node simulator is deterministic in all three runtimes. */
import { describe as suite, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { digestLines } from "./digest.ts";
import { runSeed } from "./run.ts";

suite("determinism", () => {
  test("run twice", async () => {
    const run = (seed: number) => runSeed(seed, { only: ["crash"], seconds: 1 });
    const first = await run(1);
    expect(await run(1)).toEqual(first);
    expect((await run(2)).digest).not.toBe(first.digest);
  }, 120_000);

  test("whatever the stack of a failed job contains", async () => {
    const run = () => runSeed(1, { only: ["jobs"], seconds: 3 });
    const first = await run();
    const { stackTraceLimit } = Error;
    Error.stackTraceLimit = 1;
    try {
      expect((await run()).digest).toBe(first.digest);
    } finally {
      Error.stackTraceLimit = stackTraceLimit;
    }
  }, 120_000);

  test("in Bun, Deno and Node", async () => {
    const here = await digestLines();
    for (const line of here) expect(line, "a run without a violation").toEndWith(" events");
    const folder = mkdtempSync(join(tmpdir(), "carillon-world-"));
    try {
      const script = Bun.fileURLToPath(new URL("digest.ts", import.meta.url));
      const bundle = await Bun.build({ entrypoints: [script], target: "node" });
      const file = join(folder, "digest.mjs");
      writeFileSync(file, await bundle.outputs[0]!.text());
      const deno = Bun.fileURLToPath(new URL("../../node_modules/.bin/deno", import.meta.url));
      expect(await linesOf([deno, "run", "-A", script]), "Deno").toEqual(here);
      expect(await linesOf(["node", file]), "Node").toEqual(here);
    } finally {
      rmSync(folder, { recursive: true });
    }
  });

  async function linesOf(command: string[]): Promise<string[]> {
    const child = Bun.spawn(command, { stdout: "pipe", stderr: "pipe" });
    const [output, errors] = await Promise.all([
      new Response(child.stdout).text(),
      new Response(child.stderr).text(),
    ]);
    expect(await child.exited, errors).toBe(0);
    return output.trimEnd().split("\n");
  }
});
