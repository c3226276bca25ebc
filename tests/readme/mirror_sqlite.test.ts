/** The SQLite sink of docs/building/mirrors.md, as it is printed. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mirror } from "../../mirror.ts";
import { open } from "../../mod.ts";
import { guides } from "./guides.ts";

test("the SQLite sink loads, resumes, and keeps its copy through an unfinished load", async () => {
  const folder = mkdtempSync(join(tmpdir(), "carillon-mirror-"));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true, force: true }) };
  const { blocks } = guides.find(({ path }) => path === "docs/building/mirrors.md")!;
  writeFileSync(join(folder, "sink.js"), blocks.find(({ test }) => test?.endsWith(import.meta.file))!.code);
  const { sqliteSink } = await import(join(folder, "sink.js"));
  await using carillon = await open();
  const { kv } = carillon;

  /** One run of a program. Returns how it has ended, and the table. */
  const run = async (prefix: string, load: "loads" | "resumes" | "dies") => {
    const sink = sqliteSink(join(folder, "copy.db"));
    const { beginLoad, db } = sink;
    const fail = () => Promise.reject(new Error("failed"));
    if (load !== "loads") sink.beginLoad = load === "dies" ? () => ({ ...beginLoad(), commit: fail }) : fail;
    const copy = mirror(carillon, { prefix }, sink, { onStatus: () => {} });
    const end = await copy.ready.then(() => "live", ({ message }) => message);
    await copy.close();
    const rows = db.prepare(
      "SELECT CAST(key AS TEXT), CAST(value AS TEXT), expires FROM entries ORDER BY key",
    ).values();
    db.close();
    return [end, ...rows];
  };

  await carillon.txn().put("a/1", "one").put("b/1", "other").commit();
  const put = await kv.put("a/2", "two", { ttlMs: 60_000 });
  expect(await run("a/", "loads")).toEqual(["live", ["a/1", "one", null], [
    "a/2",
    "two",
    expect.any(Number),
  ]]);
  await kv.delete("a/1");
  const renewed = await kv.renew("a/2", put.ok ? put.version : "", 600_000);
  const row = ["a/2", "two", renewed.ok && renewed.expiresAtMs];
  expect(await run("a/", "resumes")).toEqual(["live", row]);
  expect(await run("b/", "dies")).toEqual(["failed", row]);
  expect(await run("b/", "loads")).toEqual(["live", ["b/1", "other", null]]);
});
