/** The inputs of `npm run release`. Whole releases are tested in installed.release.test.ts. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { compilerFlags, isAheadOfTime } from "../../tools/compiler.ts";
import { runProgram } from "../harness/program.ts";
import { slow } from "../harness/slow.ts";

const root = join(import.meta.dir, "../..");

slow.test("an unknown platform is refused", async () => {
  const { code, stderr } = await runProgram(["--only", "amiga"], {
    command: [process.execPath, join(root, "tools/release.ts")],
  });
  expect([code, stderr]).toEqual([
    2,
    expect.stringMatching(/^Cannot release for "amiga": the platforms are linux-x64, /),
  ]);
});

test("the notices are for this Bun, and name every library that its documentation lists", () => {
  const notices = readFileSync(join(root, "tools/release/BUN_NOTICES.md"), "utf8").toLowerCase();
  const page = readFileSync(join(root, "node_modules/bun-types/docs/project/license.mdx"), "utf8");
  const listed = [...page.matchAll(/^\|[^|]*\[`([^`]+)`\]/gm)].map(([, name]) => name!.toLowerCase());
  expect(listed.length).toBeGreaterThan(40);
  expect([`bun ${Bun.version}`, ...listed].filter((name) => !notices.includes(name))).toEqual([]);
});

slow.test("machine code is hardened, and other builds do not get the flag, which needs --aot", () => {
  expect(compilerFlags().includes("--aot-harden=bounds-checks")).toBe(isAheadOfTime());
  expect(compilerFlags({ jit: true }).join()).not.toContain("--aot");
});
