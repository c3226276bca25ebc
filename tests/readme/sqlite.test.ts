/** The program of docs/building/sqlite.md, as it is printed. */
import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { guides } from "./guides.ts";

test("the guide to SQLite prints what its comments show", async () => {
  const folder = mkdtempSync(join(tmpdir(), "carillon-sqlite-"));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true, force: true }) };
  const { blocks } = guides.find(({ path }) => path === "docs/building/sqlite.md")!;
  const source = blocks.map(({ code }) => code).join("")
    .replace(
      /"@carillon\/carillon\/?(.*)"/g,
      (_, name) => JSON.stringify(join(import.meta.dir, `../../${name || "mod"}.ts`)),
    )
    .replace(/"(\w+\.db)"/g, (_, name) => JSON.stringify(join(folder, name)));
  writeFileSync(join(folder, "guide.js"), source);
  using log = spyOn(console, "log").mockImplementation(() => {});
  await import(join(folder, "guide.js"));
  expect(log.mock.calls.map(String)).toEqual(
    Array.from(source.matchAll(/console\.log.*; \/\/ (.*)/g), ([, shown]) => shown!),
  );
});
