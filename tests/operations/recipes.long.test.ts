/**
 * docs/operating/cluster-changes.md and manual-recovery.md, typed from top to bottom: three real nodes get a fourth, lose one, and
 * are moved and removed until one is left. Between the commands, machines start and fail as the pages describe.
 */
import { afterAll, expect, test } from "bun:test";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Running, runProgram } from "../harness/program.ts";
import { printedStart } from "../harness/operator.ts";
import { freePorts } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { pathWith } from "../readme/commands.ts";
import { type Example, examplesOf, Reader, runInShell } from "../readme/console.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-operations-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const read = (name: string): string =>
  readFileSync(join(import.meta.dir, `../../docs/operating/${name}.md`), "utf8");
const page = read("cluster-changes") + read("manual-recovery");
const nodes = ["fra-1", "iad-1", "sin-1", "fra-2"] as const;

test("the recipes for machines and groups work, one after the other", async () => {
  const ports = await freePorts(2 * nodes.length);
  const addresses = new Map(nodes.flatMap((name, at) => [
    [`${name}.internal:4101`, `127.0.0.1:${ports[2 * at]}`],
    [`${name}.internal:4100`, `127.0.0.1:${ports[2 * at + 1]}`],
  ]));
  const urlOf = (name: string): string => `http://${addresses.get(`${name}.internal:4100`)}`;
  const file = join(folder, "carillon.toml");
  const own = (name: string): string[] => ["--node.name", name, "--node.data", join(folder, name)];
  for (const name of nodes.slice(0, 3)) {
    const { stdout } = await runProgram(["init", ...own(name), "--node.region", name.slice(0, 3)], {
      env: {
        CARILLON_LISTEN_LINK: addresses.get(`${name}.internal:4101`)!,
        CARILLON_LISTEN_HTTP: addresses.get(`${name}.internal:4100`)!,
      },
      cwd: folder,
    });
    appendFileSync(file, stdout);
  }
  const running = new Map<string, Running>();
  await using _ = {
    async [Symbol.asyncDispose]() {
      await Promise.all([...running.values()].map((node) => node.stop("SIGKILL")));
    },
  };
  for (const name of nodes.slice(0, 3)) {
    running.set(name, await Running.start(["start", "--config", file, ...own(name)]));
  }

  const env = { CARILLON_URL: urlOf("fra-1") };
  const untilExit = async (args: readonly string[], code: number): Promise<void> => {
    await until(
      `${args.join(" ")} exits with ${code}`,
      async () => (await runProgram(args, { env })).code === code,
    );
  };
  const kill = async (name: string): Promise<void> => {
    await running.get(name)!.stop("SIGKILL");
    running.delete(name);
    await untilExit(["status", "--quiet"], 5);
  };
  const reader = new Reader();
  const examples = examplesOf(page);
  /** Types the page's commands up to the one that begins with `last`. */
  const type = async (last: string): Promise<string> => {
    const end = examples.findIndex(({ command }) => command.startsWith(last));
    expect([last, end]).not.toEqual([last, -1]);
    const typed: Example[] = examples.splice(0, end + 1);
    const printed = await runInShell(typed, addresses, { ...env, PATH: pathWith(folder) });
    expect(typed.flatMap((example, at) => reader.compare(example, printed[at]!) ?? [])).toEqual([]);
    return printed.at(-1)!;
  };

  await untilExit(["status", "--quiet"], 0);
  const invited = await type("carillon nodes invite");
  const pasted = printedStart(invited);
  running.set("fra-2", await Running.start(pasted.words, { cwd: folder, env: pasted.env }));
  await untilExit(["status", "--quiet", "--url", urlOf("fra-2")], 0);
  await type("carillon nodes ls");
  const exported = join(folder, "exported.toml");
  writeFileSync(exported, (await runProgram(["config", "export"], { env })).stdout);
  for (const name of nodes) {
    const { code } = await runProgram(["config", "check", "--config", exported, ...own(name)]);
    expect([name, code]).toEqual([name, 0]);
  }

  await kill("sin-1");
  await type("carillon nodes replace");
  await type("carillon nodes drain iad-1");
  // The command went to another node, so this one learns of the drain a moment later.
  await until(
    "iad-1 is not ready",
    async () => (await fetch(`${urlOf("iad-1")}/readyz`)).status === 503,
  );
  await type("carillon nodes remove");
  await running.get("iad-1")!.ended();
  running.delete("iad-1");
  await type("carillon groups remove");

  await runProgram(["kv", "put", "kept", "value"], { env });
  await kill("fra-2");
  await type("carillon recover --lose");
  await type("carillon recover --repair");
  expect(examples).toEqual([]);
  expect((await runProgram(["kv", "get", "kept"], { env })).stdout).toBe("value");
  expect((await runProgram(["kv", "put", "kept", "changed"], { env })).code).toBe(0);
}, 120_000);

test("a single node that has another group already can grow, and keeps its name", async () => {
  const [link, http, secondLink, secondHttp] = await freePorts(4);
  const cwd = mkdtempSync(join(folder, "grouped-"));
  const env = { CARILLON_URL: `http://127.0.0.1:${http}` };
  const own = ["--node.data", "./data"];
  const alone = await Running.start(["dev", "--port", String(http), "--data", "./data"], { cwd });
  expect((await runProgram(["groups", "add", "asia", "--acceptors", "dev"], { env })).code).toBe(0);
  const early = await runProgram(["nodes", "invite", "iad-1"], { env });
  expect(early.stderr).toContain("carillon start --node.name dev ");
  await alone.stop("SIGTERM");
  await (await Running.start(["start", ...own, "--listen.http", "127.0.0.1:0"], { cwd })).stop("SIGTERM");

  const at = ["--listen.link", `127.0.0.1:${link}`, "--listen.http", `127.0.0.1:${http}`];
  writeFileSync(join(cwd, "carillon.toml"), (await runProgram(["init", ...own, ...at], { cwd })).stdout);
  await using _first = await Running.start(["start", "--node.name", "dev", ...own], { cwd });
  const reached = ["--link", `127.0.0.1:${secondLink}`, "--http", `http://127.0.0.1:${secondHttp}`];
  const invited = await runProgram(["nodes", "invite", "iad-1", ...reached], { env });
  expect(invited.stderr).toContain("On the new machine");
  const pasted = printedStart(invited.stdout);
  await using _second = await Running.start(pasted.words, { cwd, env: pasted.env });
  expect((await runProgram(["groups", "set", "asia", "--acceptors", "iad-1"], { env })).code).toBe(0);
}, 60_000);
