/**
 * Completion as users meet it: a real shell in a terminal, with Tab and Enter pressed. A program in place of
 * `carillon` tells which words the shell has made of the line.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { flagsOf } from "../../../edge/cli/arguments.ts";
import { commands } from "../../../edge/cli/commands.ts";
import { namesOf } from "../../../edge/cli/completion/names.ts";
import { placeholders, typedOf, wantedAfter } from "../../../edge/cli/completion/wanted.ts";
import { needs } from "../../harness/prerequisite.ts";
import { fromSource, Running, runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";

const folder = mkdtempSync(join(tmpdir(), "carillon-completion-"));
const heard = join(folder, "heard");
const keys = [
  "user/ada lovelace",
  "user/ada's cat",
  'quoted "name"',
  "price $5 `now` \\ 100%!",
  "time:12:30",
  "time:12:45 sharp",
  "übung/straße",
  "日本/東京",
  "a=b&c",
  "*",
  "line\nbreak",
  // More than one completion offers.
  ...Array.from({ length: 120 }, (_, at) => `many/a${at}`),
  "many/z",
];
let node: Running;

beforeAll(async () => {
  node = await Running.start(["dev", "--port", "0"]);
  for (const key of keys) {
    const response = await fetch(`${node.url}/v1/kv/${encodeURIComponent(key)}`, {
      method: "PUT",
      body: "x",
    });
    expect([key, response.status]).toEqual([key, 201]);
  }
  for (const log of ["audit", "app-log"]) {
    expect((await fetch(`${node.url}/v1/logs/${log}`, { method: "PUT" })).status).toBe(201);
  }
  const program = join(folder, "bin/carillon");
  mkdirSync(join(folder, "bin"));
  writeFileSync(
    program,
    `#!/bin/sh
[ "$1" = completion ] && exec ${fromSource.map((word) => `"${word}"`).join(" ")} "$@"
{ printf '%s\\037' "$@"; echo; } >> "${heard}"
`,
  );
  chmodSync(program, 0o755);
  writeFileSync(join(folder, "carillon test.toml"), "");
});

afterAll(async () => {
  await node[Symbol.asyncDispose]();
  rmSync(folder, { recursive: true, force: true });
});

/** How to start each shell without the user's files, and with our script loaded. */
const shells: Readonly<Record<string, (script: string) => readonly string[]>> = {
  bash: (script) => {
    writeFileSync(join(folder, "bashrc"), `PS1='> '\n${script}`);
    return ["--noprofile", "--rcfile", join(folder, "bashrc"), "-i"];
  },
  zsh: (script) => {
    writeFileSync(join(folder, ".zshrc"), `PS1='> '\nautoload -Uz compinit && compinit -D -u\n${script}`);
    return ["-i"];
  },
  fish: (script) => {
    writeFileSync(join(folder, "config.fish"), script);
    return ["--no-config", "-i", "-C", `source ${join(folder, "config.fish")}`];
  },
};

/** A shell in a terminal. */
class Terminal implements AsyncDisposable {
  readonly #shell: Bun.Subprocess;
  readonly #screen: { text: string };

  private constructor(shell: Bun.Subprocess, screen: { text: string }) {
    this.#shell = shell;
    this.#screen = screen;
  }

  static async open(name: string, url: string): Promise<Terminal> {
    const script = (await runProgram(["completion", name])).stdout;
    const screen = { text: "" };
    const decoder = new TextDecoder();
    writeFileSync(heard, "");
    const shell = Bun.spawn([name, ...shells[name]!(script)], {
      cwd: folder,
      env: {
        PATH: `${join(folder, "bin")}:${process.env["PATH"]}`,
        HOME: folder,
        ZDOTDIR: folder,
        LANG: "C.UTF-8",
        TERM: "xterm",
        CARILLON_URL: url,
      },
      terminal: {
        cols: 200,
        rows: 50,
        data: (_terminal, bytes) => void (screen.text += decoder.decode(bytes, { stream: true })),
      },
    });
    const terminal = new Terminal(shell, screen);
    await terminal.run("carillon ready\r");
    return terminal;
  }

  /** What the shell has shown since something was typed last. */
  get shown(): string {
    return this.#screen.text;
  }

  /** Types something, and waits until the shell shows what is expected. */
  async type(keys: string, expected: RegExp): Promise<void> {
    this.#screen.text = "";
    this.#shell.terminal!.write(keys);
    await this.#until(() => expected.test(this.shown));
  }

  /** Types a line, and resolves to the words that the shell has passed to `carillon`. */
  async run(line: string): Promise<string[]> {
    const before = readFileSync(heard, "utf8").length;
    const after = (): string => readFileSync(heard, "utf8").slice(before);
    this.#screen.text = "";
    this.#shell.terminal!.write(line);
    await this.#until(() => after().endsWith("\n"));
    return after().slice(0, -1).split("\x1f").slice(0, -1);
  }

  async #until(done: () => boolean): Promise<void> {
    await until(() => `the shell, which shows only\n${this.shown}`, done);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#shell.kill("SIGKILL");
    await this.#shell.exited;
  }
}

for (const name of Object.keys(shells)) {
  const inShell = needs(name, Bun.which(name) !== null);
  describe(name, () => {
    /** What is typed, and the words that have to come of it. */
    const lines: readonly (readonly [typed: string, words: readonly string[]])[] = [
      ["carillon kv ge\tx", ["kv", "get", "x"]],
      ["carillon stat\t--qu\t", ["status", "--quiet"]],
      ["carillon kv get x --consistency=li\t", ["kv", "get", "x", "--consistency=linearizable"]],
      ["carillon kv get x --consistency li\t", ["kv", "get", "x", "--consistency", "linearizable"]],
      ["carillon kv get user/ada\\ \t", ["kv", "get", "user/ada lovelace"]],
      ["carillon kv get 'user/ada l\t", ["kv", "get", "user/ada lovelace"]],
      ['carillon kv get "user/ada l\t', ["kv", "get", "user/ada lovelace"]],
      ["carillon kv get user/ada\\'\t", ["kv", "get", "user/ada's cat"]],
      ["carillon kv get qu\t", ["kv", "get", 'quoted "name"']],
      ["carillon kv get pr\t", ["kv", "get", "price $5 `now` \\ 100%!"]],
      ["carillon kv get time:12:3\t", ["kv", "get", "time:12:30"]],
      ["carillon kv get time:12:4\t", ["kv", "get", "time:12:45 sharp"]],
      ["carillon kv get üb\t", ["kv", "get", "übung/straße"]],
      ["carillon kv get 日\t", ["kv", "get", "日本/東京"]],
      ["carillon kv get a=\t", ["kv", "get", "a=b&c"]],
      ["carillon kv ls --start qu\t--end x", ["kv", "ls", "--start", 'quoted "name"', "--end", "x"]],
      ["carillon log read au\t", ["log", "read", "audit"]],
      ["carillon log append app\tx --also=au\t", ["log", "append", "app-log", "x", "--also=audit"]],
      ["carillon multicast send main,ma\tx", ["multicast", "send", "main,main", "x"]],
      ["carillon config check --config car\t", ["config", "check", "--config", "carillon test.toml"]],
      ["carillon kv get ma\tz\t", ["kv", "get", "many/z"]],
      ["carillon kv get nobody\t", ["kv", "get", "nobody"]],
    ];
    inShell("makes the right words of what is typed", async () => {
      await using terminal = await Terminal.open(name, node.url);
      const found: unknown[] = [];
      for (const [typed] of lines) found.push([typed, await terminal.run(`${typed}\r`)]);
      expect(found).toEqual(lines.map(([typed, words]) => [typed, words]));
    }, 120_000);

    inShell("inserts what several names have in common, and lists them", async () => {
      await using terminal = await Terminal.open(name, node.url);
      // The first Tab inserts "me:12:". Only fish lists the rest immediately.
      const tabs = { bash: 3, zsh: 2, fish: 1 }[name];
      await terminal.type(`carillon kv get ti${"\t".repeat(tabs!)}`, /30[^]*45/);
      expect(await terminal.run("3\t\r")).toEqual(["kv", "get", "time:12:30"]);
    });

    inShell("prints nothing and does not hang if no node responds", async () => {
      const connections: unknown[] = [];
      using mute = Bun.listen({
        hostname: "127.0.0.1",
        port: 0,
        socket: { data() {}, open: (socket) => void connections.push(socket) },
      });
      for (const url of ["http://127.0.0.1:1", `http://127.0.0.1:${mute.port}`, "nonsense://"]) {
        await using terminal = await Terminal.open(name, url);
        expect(await terminal.run("carillon kv get a\tb\r")).toEqual(["kv", "get", "ab"]);
        expect(terminal.shown).not.toMatch(/cannot|error|✗/i);
      }
      expect(connections.length).toBeGreaterThan(0);
    }, 60_000);
  });
}

test("every request for names times out after half a second", async () => {
  const timeouts: unknown[] = [];
  const recording = (result: unknown) => ({ timeoutMs }: { readonly timeoutMs?: number }) => {
    timeouts.push(timeoutMs);
    return Promise.resolve(result);
  };
  const client = {
    kv: { scan: recording({ entries: [] }) },
    logs: recording([]),
    status: recording({ groups: [] }),
  };
  for (const kind of ["keys", "logs", "groups"] as const) await namesOf(client as never, kind, "");
  expect(timeouts).toEqual([500, 500, 500, 500]);
});

describe("the table of commands specifies", () => {
  /** The candidates for the last word of a line, or who knows them. */
  const after = (line: string): unknown => {
    const words = line.split(" ");
    const wanted = wantedAfter(commands, typedOf(commands, words.slice(0, -1)), words.at(-1)!);
    return wanted.kind === "words" ? wanted.candidates.map(({ text }) => text) : wanted;
  };

  test("which word comes next", () => {
    expect(after("ver")).toEqual(["version"]);
    expect(after("")).toEqual(expect.arrayContaining(["dev", "kv", "help", "completion"]));
    expect(after("--json kv u")).toEqual(["update"]);
    expect(after("help log t")).toEqual(["tail", "trim"]);
    expect(after("kv nonsense ")).toEqual([]);
    expect(after("status ")).toEqual([]);
  });

  test("which flags there are, without those that are given", () => {
    expect(after("--v")).toEqual(["--version"]);
    expect(after("log tail audit --")).toEqual([
      "--from",
      "--generation",
      "--count",
      "--url",
      "--token",
      "--allow-http",
      "--ca",
      "--timeout",
      "--help",
      "--json",
      "--ndjson",
      "--color",
    ]);
    expect(after("log tail -n 5 --json --c")).toEqual(["--ca", "--color"]);
    expect(after("log append audit --also a --als")).toEqual(["--also"]);
    expect(after("kv get -- --")).toEqual({ kind: "keys", prefix: "--", before: "" });
  });

  test("what a value can be", () => {
    expect(after("kv get a --color ")).toEqual(["auto", "always", "never"]);
    expect(after("start --durability.ack=m")).toEqual(["--durability.ack=memory"]);
    expect(after("kv watch --key=us")).toEqual({ kind: "keys", prefix: "us", before: "--key=" });
    expect(after("multicast send fra,i")).toEqual({ kind: "groups", prefix: "i", before: "fra," });
    expect(after("journal verify ")).toEqual({ kind: "files" });
    expect(after("kv put a ")).toEqual([]);
    expect(after("kv put a b --idempotency-key ")).toEqual([]);
  });

  test("nothing of a placeholder that no command has", () => {
    const there = new Set(commands.flatMap((command) => [
      ...(command.operands ?? []).map(({ name }) => name),
      ...flagsOf(command).map(({ value }) => value),
    ]));
    expect(Object.keys(placeholders).filter((placeholder) => !there.has(placeholder))).toEqual([]);
  });
});
