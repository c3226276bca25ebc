/** Types docs/start/multi-region.md from top to bottom, with loopback addresses in place of host names. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { printedStart } from "../harness/operator.ts";
import { freePorts } from "../harness/ports.ts";
import { Running, runProgram } from "../harness/program.ts";
import { until } from "../harness/until.ts";
import { pathWith } from "./commands.ts";
import { blocksOf, examplesOf, Reader, runInShell } from "./console.ts";

const page = readFileSync(join(import.meta.dir, "../../docs/start/multi-region.md"), "utf8");
const cwd = mkdtempSync(join(tmpdir(), "carillon-regions-"));
afterAll(() => rmSync(cwd, { recursive: true, force: true }));

test("one node with data grows into three regions, and survives the loss of the first", async () => {
  const [fra, iad, sin, ...links] = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const addresses = new Map([
    ["--node.region fra", `--node.region fra --listen.link ${links[0]} --listen.http ${fra}`],
    ["--region iad", `--region iad --link ${links[1]} --http http://${iad}`],
    ["--region sin", `--region sin --link ${links[2]} --http http://${sin}`],
  ]);
  const alone = await Running.start(["dev", "--port", "0", "--data", "./data"], { cwd });
  for (const key of ["old", "tenant/42/old", "global/old"]) {
    expect((await fetch(`${alone.url}/v1/kv/${key}`, { method: "PUT", body: "kept" })).ok).toBe(true);
  }
  await alone.stop();

  await using stack = new AsyncDisposableStack();
  const nodes: Running[] = [];
  const environment = { CARILLON_URL: `http://${fra}`, PATH: pathWith(cwd) };
  const reader = new Reader();
  for (const example of examplesOf(page)) {
    const { command } = example;
    if (command.startsWith("carillon start")) {
      nodes.push(stack.use(await Running.start(command.split(" ").slice(1), { cwd })));
      continue;
    }
    const [printed] = await runInShell(
      [{ ...example, command: `cd ${cwd}; ${command} || echo "exit code $?"` }],
      addresses,
      environment,
    );
    expect(printed).not.toContain("exit code");
    expect(reader.compare(example, printed!)).toBeNull();
    if (!command.startsWith("carillon nodes invite")) continue;
    const { words, env } = printedStart(printed!);
    nodes.push(stack.use(await Running.start(words, { cwd, env })));
    // The new node votes in the configuration group, which accepts no change until the node has caught up.
    for (const probe of ["status --quiet", "nodes invite probe --dry-run"]) {
      await until(
        `${probe} succeeds at the new node`,
        async () =>
          (await runProgram([...probe.split(" "), "--url", nodes.at(-1)!.first["http"] as string])).code ===
            0,
      );
    }
  }
  expect(nodes).toHaveLength(3);

  await nodes[0]!.stop("SIGKILL");
  for (const key of ["old", "tenant/42/old", "global/old"]) {
    for (const node of [iad, sin]) {
      await until(
        `${node} reads ${key}`,
        async () => await (await fetch(`http://${node}/v1/kv/${key}`)).text() === "kept",
      );
    }
  }
}, 300_000);

test("the deploy commands print the commands that follow them", async () => {
  const place = mkdtempSync(join(cwd, "deploy-"));
  const blocks = blocksOf(page, "sh");
  expect(blocks).toHaveLength(2);
  for (const block of blocks) {
    const [typed, ...shown] = block.trim().split("\n");
    const { code, stdout } = await runProgram(typed!.split(" ").slice(1), { cwd: place });
    // A checkout builds the executable instead of copying it.
    const general = (line: string): string => /^(cp|npm) /.test(line) ? "the executable" : line;
    expect([code, stdout.trim().split("\n").map(general)]).toEqual([0, shown.map(general)]);
  }
});
