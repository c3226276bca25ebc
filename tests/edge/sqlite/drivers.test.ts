/** The adapter's cases with the drivers of Bun and Deno. */
import { Database } from "bun:sqlite";
import { expect, test } from "bun:test";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { slow } from "../../harness/slow.ts";
import { cases, runCase } from "./cases.ts";

class WithBigints extends Database {
  constructor(path: string) {
    super(path, { safeIntegers: true, strict: true });
  }
}

for (const Driver of [Database, WithBigints, DatabaseSync]) {
  for (const [name, body] of Object.entries(cases)) {
    test(`${Driver.name}: ${name}`, () => runCase(Driver, body));
  }
}

slow.test("Deno's node:sqlite passes the same cases", async () => {
  const deno = join(import.meta.dir, "../../../node_modules/.bin/deno");
  await using child = Bun.spawn([deno, "run", "-A", join(import.meta.dir, "run.ts"), "node:sqlite"]);
  expect([await new Response(child.stdout).text(), await child.exited]).toEqual(["", 0]);
});
