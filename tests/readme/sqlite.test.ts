/** The program of docs/building/sqlite.md, as it is printed. */
import { Database } from "bun:sqlite";
import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { machineOn, rows } from "../edge/sqlite/cases.ts";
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

test("the guide's command works before and after the guide's migration", async () => {
  const page = readFileSync(join(import.meta.dir, "../../docs/building/sqlite.md"), "utf8");
  const [create, insert, alter] = ["CREATE TABLE", "INSERT INTO", "ALTER TABLE"]
    .map((start) => new RegExp(`"(${start} votes[^"]*)"`).exec(page)![1]!);
  using db = new Database();
  const machine = machineOn(db, {
    rulesVersion: 2,
    migrations: { 1: create!, 2: alter! },
    apply: (name) => void db.prepare(insert!).get(name),
  });
  await machine.restore(await machineOn(new Database(), { migrations: { 1: create! } }).items());
  for (const version of [1, 2]) await machine.run("ada", version);
  expect(rows(db, "SELECT * FROM votes")).toEqual(["ada,2,"]);
});
