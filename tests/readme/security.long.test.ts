/** Types the commands of docs/operating/security.md, and compares its table of rights with the code. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { rightsByKind } from "../../edge/security/credentials/grants.ts";
import { needs } from "../harness/prerequisite.ts";
import { freePorts } from "../harness/real_cluster.ts";
import { pathWith } from "./commands.ts";
import { blocksOf, examplesOf, Reader, runInShell } from "./console.ts";

const page = readFileSync(join(import.meta.dir, "../../docs/operating/security.md"), "utf8");
const folder = mkdtempSync(join(tmpdir(), "carillon-security-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

needs("openssl", Bun.which("openssl") !== null)(
  "docs/operating/security.md shows what the commands print",
  async () => {
    const [port] = await freePorts(1);
    const [certify, ...others] = examplesOf(page);
    expect(others.length).toBeGreaterThan(5);
    const unseen = (command: string) => ({ line: 0, command, shown: [] });
    const start = blocksOf(page, "sh")[0]!.replace(" &\n", " > node.log 2>&1 &\n");
    // With --public-key instead of --jwks, so that nothing is fetched from the example's host.
    const issuerKey = "--public-key tls/fra-1.crt";
    const examples = [
      unseen(`cd ${folder}; trap 'kill $!; wait' EXIT`),
      certify!,
      unseen(`${start}until carillon status --quiet 2> /dev/null; do kill -0 $! || exit; sleep 0.1; done`),
      ...others,
    ];
    const printed = await runInShell(
      examples,
      new Map([["localhost:4100", `localhost:${port}`], ["--jwks https://id.example/keys", issuerKey]]),
      { PATH: pathWith(folder), CARILLON_LISTEN_HTTP: `127.0.0.1:${port}` },
    );
    const reader = new Reader();
    expect(examples.flatMap((example, at) => reader.compare(example, printed[at] ?? "not run") ?? []))
      .toEqual([]);
  },
);

test("docs/operating/security.md lists every right", () => {
  const rows = page.slice(page.indexOf("| Flag | Right |")).split("\n\n")[0]!.split("\n").slice(2);
  const listed: Record<string, string[]> = {};
  let rights: string[] = [];
  for (const row of rows) {
    const [, flag = "", names = ""] = row.split("|").map((cell) => cell.replace(/[`\s-]/g, ""));
    if (flag !== "") rights = listed[flag] = [];
    rights.push(...names.split(","));
  }
  expect<unknown>(listed).toEqual(rightsByKind);
});
