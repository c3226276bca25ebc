/** `carillon lock` and the processes of its command, on every runtime, with and without a terminal. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Carillon, open } from "../../../mod.ts";
import { needs } from "../../harness/prerequisite.ts";
import { testedBinary } from "../../harness/tested_binary.ts";
import { fromSource, Running } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { isRunning } from "./processes.ts";

const root = join(import.meta.dir, "../../..");
const directory = mkdtempSync(join(tmpdir(), "carillon-lock-"));
const bundle = join(directory, "carillon.mjs");
const started: Bun.Subprocess[] = [];
let node: Running;
let client: Carillon;

beforeAll(async () => {
  const build = ["build", "edge/main.ts", "--target=node", "--conditions=node", `--outfile=${bundle}`];
  expect(Bun.spawnSync([process.execPath, ...build], { cwd: root }).exitCode).toBe(0);
  node = await Running.start(["dev", "--port", "0", "--data", join(directory, "data")]);
  client = await open(node.url);
}, 60_000);

afterAll(async () => {
  for (const child of started) child.kill("SIGKILL");
  await client.close();
  await node[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true, force: true });
});

/** One `carillon lock` with a lock and a working directory of its own. */
class Holder {
  readonly directory = mkdtempSync(join(directory, "run-"));
  readonly name = `lock${started.length}`;
  readonly child: Bun.Subprocess;
  screen = "";

  constructor(command: readonly string[], args: readonly string[], onTerminal = false) {
    const options = { cwd: this.directory, env: { ...process.env, CARILLON_URL: node.url } };
    const words = [...command, "lock", this.name, ...args];
    const data = (_: unknown, bytes: Uint8Array): void => void (this.screen += Buffer.from(bytes).toString());
    // As in an interactive shell, something else leads the session, and outlives the command.
    const shell = ["sh", "-c", 'trap : INT; "$@"; echo "status $?"; read -r end', "sh"];
    this.child = onTerminal
      ? Bun.spawn([...shell, ...words], { ...options, terminal: { data } })
      : Bun.spawn(words, { ...options, detached: true, stdio: ["ignore", "ignore", "pipe"] });
    started.push(this.child);
  }

  /** The process id that the command writes into this file. */
  async pid(file: string): Promise<number> {
    const path = join(this.directory, file);
    await until(
      `the command has written ${file}`,
      () => existsSync(path) && readFileSync(path, "utf8").endsWith("\n"),
    );
    return Number(readFileSync(path, "utf8"));
  }

  async entries(): Promise<readonly { text(): string; expiresAtMs?: number }[]> {
    return (await client.kv.scan({ prefix: `${this.name}.lock/` })).entries;
  }

  /** Takes the lock as the next holder, and returns those of the processes that run beside it. */
  async runningBesideNext(pids: readonly number[]): Promise<number[]> {
    await using _ = await client.kv.lock(this.name);
    return pids.filter(isRunning);
  }

  async status(): Promise<number> {
    await until("the shell prints the exit status", () => /status \d+\r/.test(this.screen));
    return Number(/status (\d+)/.exec(this.screen)![1]);
  }
}

/** A child, an orphan, and a process that ignores every request to stop. */
const family = `
  sleep 60 & echo $! > child
  (sleep 60 & echo $! > orphan)
  sh -c 'trap "" TERM HUP INT; echo $$ > stubborn; exec sleep 60' &
  echo $PPID > carillon
  wait`;
const familyOf = (holder: Holder): Promise<number[]> =>
  Promise.all(["child", "orphan", "stubborn"].map((file) => holder.pid(file)));
const withFamily = ["--kill-after", "200ms", "--", "sh", "-c", family];

describe.each([
  ["Bun", testedBinary ?? fromSource],
  ["Deno", [join(root, "node_modules/.bin/deno"), "run", "-A", join(root, "edge/main.ts")]],
  ["Node", ["node", bundle]],
])("on %s", (_, command) => {
  test.each([["SIGTERM", 143], ["SIGHUP", 129], ["SIGINT", 130]] as const)(
    "after %s, all processes end before the lock is released",
    async (signal, status) => {
      const holder = new Holder(command, withFamily);
      const pids = await familyOf(holder);
      process.kill(await holder.pid("carillon"), signal);
      expect(await holder.runningBesideNext(pids)).toEqual([]);
      expect(await holder.child.exited).toBe(status);
    },
  );

  test("when the lock is lost, all processes end", async () => {
    const holder = new Holder(command, ["--ttl", "3s", ...withFamily]);
    const pids = await familyOf(holder);
    await client.kv.deleteRange({ prefix: `${holder.name}.lock/` });
    expect([await holder.child.exited, pids.filter(isRunning)]).toEqual([1, []]);
  });

  test("when carillon is killed, all processes end", async () => {
    const holder = new Holder(command, ["--ttl", "3s", ...withFamily]);
    const pids = await familyOf(holder);
    // A renewal shows that carillon has finished starting the command.
    const expiry = async () => (await holder.entries())[0]!.expiresAtMs;
    const first = await expiry();
    await until("the lock is renewed", async () => await expiry() !== first);
    process.kill(await holder.pid("carillon"), "SIGKILL");
    await until("all processes have exited", () => !pids.some(isRunning));
    expect(await holder.child.exited).toBe(137);
  });

  test("exit codes are those of a shell, and a long TTL does not keep the lock", async () => {
    writeFileSync(join(directory, "plain"), "exit 9\n", { mode: 0o755 });
    writeFileSync(join(directory, "text"), "exit 9\n", { mode: 0o644 });
    const cases = [
      [["no-such-program"], 127],
      [[join(directory, "text")], 126],
      [[join(directory, "plain")], 9],
      [["sh", "-c", "kill -USR1 $$"], process.platform === "linux" ? 138 : 158],
    ] as const;
    for (const [words, status] of cases) {
      const holder = new Holder(command, ["--ttl", "30d", "--wait", "30d", "--", ...words]);
      expect([words, await holder.child.exited, await holder.entries()]).toEqual([words, status, []]);
    }
  });

  test("on a terminal, the command can prompt and handle Ctrl-C, and SIGTERM ends all processes", async () => {
    // `wait` would miss a Ctrl-C that arrives just before it.
    const script = `trap 'echo interrupted; seen=1' INT; echo name?; read -r name < /dev/tty
      echo "hello $name"; sleep 60 & echo ready; until [ "$seen" ]; do sleep 0.05; done; ${family}`;
    const holder = new Holder(command, ["--kill-after", "200ms", "--", "sh", "-c", script], true);
    await until("the command prompts", () => holder.screen.includes("name?"));
    holder.child.terminal!.write("ada\n");
    await until("the command is ready", () => holder.screen.includes("ready"));
    holder.child.terminal!.write("\x03");
    const pids = await familyOf(holder);
    process.kill(await holder.pid("carillon"), "SIGTERM");
    expect(await holder.runningBesideNext(pids)).toEqual([]);
    expect(await holder.status()).toBe(143);
    expect(holder.screen.match(/hello ada|interrupted/g)).toEqual(["hello ada", "interrupted"]);
  });
});

const command = testedBinary ?? fromSource;
const onLinux = needs("Linux", process.platform === "linux");

test("Ctrl-C ends background processes too, which ignore it", async () => {
  const holder = new Holder(command, withFamily, true);
  const pids = await familyOf(holder);
  holder.child.terminal!.write("\x03");
  expect(await holder.runningBesideNext(pids)).toEqual([]);
  expect(await holder.status()).toBe(130);
});

onLinux("processes left behind end, except daemons", async () => {
  const script = `sleep 60 & echo $! > child
    timeout 60 sleep 60 & echo $! > group
    setsid sh -c 'echo $$ > daemon; exec sleep 60' 2> /dev/null &
    until [ -s daemon ]; do sleep 0.01; done; exit 3`;
  const holder = new Holder(command, ["--", "sh", "-c", script]);
  const pids = await Promise.all(["child", "group", "daemon"].map((file) => holder.pid(file)));
  const running = await holder.runningBesideNext(pids);
  process.kill(pids[2]!, "SIGKILL");
  expect([running, await holder.child.exited]).toEqual([[pids[2]!], 3]);
  expect(await new Response(holder.child.stderr as ReadableStream).text()).toContain(
    "left processes running",
  );
});

onLinux("under nohup, SIGHUP stays ignored", async () => {
  const holder = new Holder(["nohup", ...command], withFamily);
  await familyOf(holder);
  holder.child.kill("SIGHUP");
  holder.child.kill("SIGTERM");
  expect(await holder.child.exited).toBe(143);
});

test("the entry has the whole TTL and nothing of the command, and a waiter that is stopped leaves the queue", async () => {
  const holder = new Holder(command, ["--ttl", "1h", ...withFamily, "sh", "--password=secret"]);
  await familyOf(holder);
  const [entry] = await holder.entries();
  expect(entry!.text()).toMatch(/^process \d+ on \S+$/);
  expect(entry!.expiresAtMs! - Date.now()).toBeGreaterThan(3_000_000);
  const waiter = Bun.spawn(
    [...command, "lock", holder.name, "--url", node.url, "--ttl", "1h", "--", "true"],
    {
      stderr: "ignore",
    },
  );
  started.push(waiter);
  await until("the waiter is queued", async () => (await holder.entries()).length === 2);
  waiter.kill("SIGHUP");
  expect([await waiter.exited, (await holder.entries()).length]).toEqual([129, 1]);
  holder.child.kill("SIGTERM");
  expect([await holder.child.exited, await holder.entries()]).toEqual([143, []]);
});
