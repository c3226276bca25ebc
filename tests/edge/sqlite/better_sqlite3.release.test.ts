/** The adapter's cases on Node. It installs better-sqlite3 from the npm registry, and compiles it. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { Folder } from "../../package/kit.ts";

test("better-sqlite3 passes the adapter's cases", async () => {
  const { outputs: [built] } = await Bun.build({
    entrypoints: [join(import.meta.dir, "run.ts")],
    target: "node",
  });
  using folder = new Folder({ "package.json": "{}", "run.mjs": await built!.text() });
  await folder.must(
    "npm",
    "install",
    "--no-audit",
    "--no-fund",
    "--ignore-scripts",
    "better-sqlite3@12.11.1",
  );
  // With the installed headers, nothing else is downloaded. Without optimization, it compiles several times faster.
  const prefix = (await folder.must("node", "-p", "path.resolve(process.execPath, '../..')")).trim();
  const settings = [`npm_config_nodedir=${prefix}`, "CFLAGS=-O0", "CXXFLAGS=-O0"];
  await folder.must(
    "env",
    ...settings,
    "npm",
    "run",
    "--prefix",
    "node_modules/better-sqlite3",
    "build-release",
  );
  expect(await folder.run("node", "run.mjs", "better-sqlite3")).toEqual({ code: 0, stdout: "", stderr: "" });
}, 600_000);
