/** Runs all seeds, sizes and variants of the files that the other suites only sample (exhaustive.ts). */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";

const root = join(import.meta.dir, "../..");
const files = [...new Bun.Glob("tests/**/*.test.ts").scanSync(root)]
  .filter((file) => /^import .*\/exhaustive\.ts";$/m.test(readFileSync(join(root, file), "utf8")))
  .sort();

test("some files are sampled", () => {
  expect(files).toContain("tests/edge/node/sparse.long.test.ts");
});

test.each(files)("all of %s", async (file) => {
  // Without the binary, the files stay on virtual time.
  const { TEST_BINARY: _, ...env } = process.env;
  await using run = Bun.spawn([process.execPath, "test", "--timeout=120000", `./${file}`], {
    cwd: root,
    env: { ...env, TEST_EXHAUSTIVE: "1" },
    stdout: "inherit",
    stderr: "pipe",
  });
  const report = await new Response(run.stderr).text();
  expect(await run.exited, `TEST_EXHAUSTIVE=1 bun test ./${file}\n${report}`).toBe(0);
}, 1_800_000);
