/** The long search runs on a copy. A small script stands in for it. */
import { expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { constants, tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";

test.each([0, 1])("a search that exits with %d has had a low priority, and seen no later edit", (code) => {
  const folder = mkdtempSync(join(tmpdir(), "carillon source "));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
  const checkout = join(folder, "checkout");
  mkdirSync(join(checkout, "node_modules"), { recursive: true });
  for (const path of ["search/source.ts", "harness/rerun.ts"]) {
    cpSync(join(import.meta.dir, "..", path), join(checkout, "tests", path));
  }
  writeFileSync(join(checkout, "product.ts"), `export default "before"`);
  writeFileSync(
    join(checkout, "main.ts"),
    `import { getPriority } from "node:os";
    import { keepCopy, npmRun, rerunInCopy } from "./tests/search/source.ts";
    const code = await rerunInCopy("main.ts");
    if (code !== null) process.exit(code);
    await Bun.write(process.argv[2], "export default 'after'");
    console.log([(await import("./product.ts")).default, getPriority(), npmRun].join());
    if (${code} !== 0) keepCopy();
    process.exit(${code})`,
  );
  const { status, stdout } = spawnSync(process.execPath, ["main.ts", join(checkout, "product.ts")], {
    cwd: checkout,
    env: { ...process.env, TMPDIR: folder },
    encoding: "utf8",
  });
  const copy = / in (.*)\. You can edit/.exec(stdout)![1]!;
  expect(stdout).toEndWith(`before,${constants.priority.PRIORITY_LOW},npm --prefix "${copy}" run\n`);
  expect([status, existsSync(copy), existsSync(join(checkout, "node_modules"))]).toEqual([
    code,
    code !== 0,
    true,
  ]);
});
