/** What the guides show, and what the program itself tells its user to paste, is typed here, line by line. */
import { afterAll, expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { checkSafety, loadConfig } from "../../../edge/config.ts";
import { needs } from "../../harness/prerequisite.ts";
import { freePorts } from "../../harness/real_cluster.ts";
import { pathWith } from "../../readme/commands.ts";
import { blocksOf, Reader, runInShell } from "../../readme/console.ts";
import { guides } from "../../readme/guides.ts";
import { fromSource, Running } from "../../harness/program.ts";

const root = join(import.meta.dir, "../../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-pages-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const withCurl = needs("curl", Bun.which("curl") !== null);
const path = (): string => pathWith(folder);

for (const guide of guides.filter(({ commands }) => commands.length > 0)) {
  withCurl(`${guide.path} shows what the commands print`, async () => {
    await using node = await Running.start(["dev", "--port", "0"]);
    const replacements = new Map([["localhost:4100", new URL(node.url).host]]);
    const environment = { PATH: path(), CARILLON_URL: node.url };
    const printed = await runInShell(guide.commands, replacements, environment);
    const reader = new Reader();
    // On a busy machine, any stream may begin with a heartbeat.
    expect(guide.commands.flatMap((one, at) => reader.compare(one, printed[at]!.replace(/^\n/, "")) ?? []))
      .toEqual([]);
  });
}

test("the guides' commands are found", () => {
  const count = (name: string): number => guides.find(({ path }) => path.endsWith(name))!.commands.length;
  expect(count("command-line.md")).toBeGreaterThan(12);
  expect(count("history.md")).toBeGreaterThan(5);
  expect(count("first-steps.md")).toBeGreaterThan(5);
  expect(count("transactions.md")).toBe(2);
});

test("docs/reference/configuration.md shows a file that works on each of its nodes", () => {
  const text = blocksOf(readFileSync(join(root, "docs/reference/configuration.md"), "utf8"), "toml")[0]!;
  for (const name of ["fra-1", "fra-2", "fra-3"]) {
    const config = loadConfig({
      file: { path: "carillon.toml", text },
      environment: {},
      flags: new Map([["node.name", name]]),
      hostName: "box",
      readSecret: () => "token",
    });
    checkSafety(config, false);
    expect([config.self, config.tokens, config.topology.groups!.map((group) => group.name)]).toEqual([name, [
      "token",
    ], [
      "accounts",
      "orders",
    ]]);
  }
});

test("three nodes from nothing, as docs/start/first-steps.md has it", async () => {
  const page = readFileSync(join(root, "docs/start/first-steps.md"), "utf8");
  const block = blocksOf(page.slice(page.indexOf("## Three nodes")), "sh").join("");
  const place = join(folder, "three");
  mkdirSync(place);
  const ports = await freePorts(6);
  const documented = ["4101", "4102", "4103", "4201", "4202", "4203"];
  const typed = documented.reduce((text, port, at) => text.replaceAll(`:${port}`, `:${ports[at]}`), block);
  // The nodes are those of the page, except that their output is kept apart.
  const script = typed.replace(" & done\n", " > $node.out 2>&1 & done\n");
  const shell = Bun.spawn(["bash", "-c", `set -e\ntrap 'kill $(jobs -p)' EXIT\n${script}`], {
    cwd: place,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, PATH: path() },
  });
  const [stdout, stderr] = await Promise.all([
    new Response(shell.stdout).text(),
    new Response(shell.stderr).text(),
  ]);
  expect(stderr.split("\n").filter((line) => !/private key|same on every node|^$/.test(line))).toEqual([]);
  expect(stdout).toContain(/status reads `(.+?)`/.exec(page)![1]!);
  expect([stdout.split("\n").at(-1), await shell.exited]).toEqual(["world", 0]);
});

withCurl("the lines dev prints can be pasted", async () => {
  const started = Bun.spawn([...fromSource, "dev", "--port", "0"], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "ignore",
  });
  try {
    const banner = await untilReady(started.stdout);
    const lines = banner.split("\n").filter((line) => line.startsWith("  curl ")).map((line) => line.trim());
    expect(lines.length).toBe(9);
    const commands = lines.map((line) => line.startsWith("curl -N") ? streamUntil(line, "caught-up") : line);
    const [, heard, ...printed] = await runInShell(
      commands.map((command) => ({ line: 0, command, shown: [] })),
      new Map(),
      { PATH: path() },
    );
    expect(heard).toContain('"groups":["main"],"type":"","text":"hello, group"');
    expect([printed[1]!.trim(), /"key":"hello"/.test(printed[2]!), /"text":"first record"/.test(printed[5]!)])
      .toEqual([
        "world",
        true,
        true,
      ]);
    expect(printed[6]!.trim().split("\n").map((line) => JSON.parse(line).kind)).toEqual(["put", "caught-up"]);
  } finally {
    started.kill();
    await started.exited;
  }
});

withCurl("the lines demo prints can be pasted, in their order", async () => {
  const started = Bun.spawn([
    ...fromSource,
    "demo",
    "--regions",
    "fra,iad",
    "--nodes-per-region",
    "1",
    "--delay",
    "all=0",
    "--port",
    "0",
    "--durability",
    "memory",
  ], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "ignore",
  });
  try {
    const banner = await untilReady(started.stdout, "stop with");
    const lines = banner.split("\n").filter((line) => line.startsWith("  curl ")).map((line) => line.trim());
    const commands = lines.map((line) => line.startsWith("curl -N") ? streamUntil(line, "from iad") : line);
    const [home, away, ...sends] = lines.slice(-4) as [string, string, string, string];
    const heard = [home, away].map((listen) => streamUntil(listen, "to both", sends.join("\n")));
    const typed = [...commands.slice(0, -4), ...heard].map((command) => ({ line: 0, command, shown: [] }));
    const printed = await runInShell(typed, new Map(), { PATH: path() });
    expect(printed.map((text, at) => expected[at]!.test(text) ? "as told" : text)).toEqual(
      expected.map(() => "as told"),
    );
  } finally {
    started.kill();
    await started.exited;
  }
});

/** A script that prints the stream of `line` up to `mark`. If given, `send` runs once the stream has caught up. */
function streamUntil(line: string, mark: string, send?: string): string {
  const file = join(folder, crypto.randomUUID());
  // The bound only turns a hang into a failure that shows the output.
  const waitFor = (text: string): string =>
    `SECONDS=0; until grep -qs '${text}' '${file}' || [ $SECONDS -ge 25 ]; do sleep 0.02; done`;
  return [
    `${line.split("   #")[0]} -s > '${file}' & stream=$!`,
    ...send === undefined ? [] : [waitFor("caught-up"), send],
    waitFor(mark),
    `kill $stream; wait $stream 2> /dev/null; cat '${file}'`,
  ].join("\n");
}

/** The expected output of each of the demo's lines. */
const expected: readonly RegExp[] = [
  /^HTTP\/1.1 201/,
  /^HTTP\/1.1 200[^]*hello/,
  /^HTTP\/1.1 412[^]*check-failed/,
  /"key":"fra\/ada"/,
  /"name":"audit"/,
  /"first":0/,
  /event: record\nid: 0\ndata: .*"from iad"/,
  /"results":\[\{"value":-10\},\{"value":10\}\]/,
  /^(?![^]*iad only)[^]*"text":"to both"/,
  /"text":"to iad only"[^]*"text":"to both"/,
];

async function untilReady(stdout: ReadableStream<Uint8Array>, mark = "ready in"): Promise<string> {
  const reader = stdout.getReader();
  const decoder = new TextDecoder();
  let text = "";
  while (!text.includes(mark)) {
    const { done, value } = await reader.read();
    if (done) throw new Error(`Cannot go on: it ended after\n${text}`);
    text += decoder.decode(value, { stream: true });
  }
  // Read on, or a full pipe would stop it.
  void (async () => {
    while (!(await reader.read()).done);
  })();
  return text;
}
