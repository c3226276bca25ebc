/** The examples of docs/building/transactions.md are typed here as they are printed. */
import { afterAll, expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { needs } from "../../harness/prerequisite.ts";
import { pathWith } from "../../readme/commands.ts";
import { blocksOf, examplesOf, Reader, runInShell } from "../../readme/console.ts";
import { Running } from "../../harness/program.ts";

const root = join(import.meta.dir, "../../..");
const page = await Bun.file(join(root, "docs/building/transactions.md")).text();

const folder = await mkdtemp(join(tmpdir(), "carillon-txn-"));
afterAll(() => rm(folder, { recursive: true }));

test("the program runs, and moves the money", async () => {
  const program = blocksOf(page, "ts")[0]!.replace(
    '"@carillon/carillon"',
    JSON.stringify(join(root, "mod.ts")),
  );
  await Bun.write(join(folder, "program.ts"), program);
  const run = Bun.spawn([process.execPath, "program.ts"], { cwd: folder, stdout: "pipe", stderr: "pipe" });
  const printed = await new Response(run.stdout).text();
  expect([await run.exited, await new Response(run.stderr).text()]).toEqual([0, ""]);
  expect(printed).toContain("value: 10");
  expect(printed).toContain("offset: 0");
});

const withCurl = needs("curl", Bun.which("curl") !== null);

withCurl("the commands print what the page shows", async () => {
  await using node = await Running.start(["dev", "--port", "0"]);
  const examples = examplesOf(page).map((example) => ({
    ...example,
    command: example.command.replace(/^curl /, "curl -s "),
  }));
  const environment = { PATH: pathWith(folder), CARILLON_URL: node.url };
  const printed = await runInShell(
    examples,
    new Map([["localhost:4100", new URL(node.url).host]]),
    environment,
  );
  const reader = new Reader();
  expect(examples.length).toBe(2);
  expect(examples.flatMap((example, at) => reader.compare(example, printed[at]!) ?? [])).toEqual([]);
}, 60_000);
