/** Compares the adapter with Deno's local KV, in a process of Deno. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { storedRange } from "../../../../../edge/protocols/facades/deno/keys.ts";
import { open } from "../../../../../mod.ts";
import { deno, output } from "./kit.ts";

const http = { host: "127.0.0.1", port: 0 };

test("random calls give the same results, errors and events as Deno's local KV, in one group and in two", async () => {
  const { from, to } = storedRange("split/eu");
  const groups = [{ name: "main", keys: [{ to: from }, { from: to }] }, { name: "eu", keys: [{ from, to }] }];
  await using node = await open({ http, topology: { nodes: [{ name: "n1" }], groups } });
  const [seed = "1", steps = "200"] = process.env["DENO_KV_RUN"]?.split(",") ?? [];
  const urls = ["whole", "split"].map((name) => `${node.url}/v1/deno/${name}`);
  const program = join(import.meta.dir, "differential.js");
  const seen = JSON.parse(
    await output([
      deno,
      "run",
      "-A",
      "--no-config",
      "--no-lock",
      "--unstable-kv",
      program,
      seed,
      steps,
      ...urls,
    ]),
  );
  for (const kind of ["committed", "failed", "errors", "entries", "events"]) {
    expect([kind, seen[kind] > 2]).toEqual([kind, true]);
  }
  expect((await node.kv.count({ start: from, end: to })).count).toBeGreaterThan(0);
});
