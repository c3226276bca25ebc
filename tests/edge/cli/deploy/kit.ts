/** What the tests of written files share: the command that writes them, and users that must not notice an upgrade. */
import { mkdtempSync, readdirSync, readFileSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { builtCommand } from "../../../harness/real_cluster.ts";
import { runProgram } from "../../../harness/program.ts";
import type { Done, Machine } from "./machine.ts";

/** The program `docker` of a machine. Containers get their addresses one at a time. */
export const dockerOfTheTest = `#!/bin/sh
if [ "$1 $2" = "compose up" ]; then turn="flock --close /run/docker.lock"; fi
exec $turn "${process.execPath}" "${join(import.meta.dir, "docker.ts")}" "$@"
`;

export function newFolder(): string {
  return mkdtempSync(join(tmpdir(), "carillon-deploy-"));
}

/** Texts by path, without directories. */
export function filesIn(folder: string): Record<string, string> {
  const names = readdirSync(folder, { recursive: true, encoding: "utf8" });
  const files = names.filter((name) => statSync(join(folder, name)).isFile());
  return Object.fromEntries(files.sort().map((name) => [name, readFileSync(join(folder, name), "utf8")]));
}

/** Runs `carillon deploy` in a folder, and returns its machine-readable output. */
export async function deployment(
  folder: string,
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Promise<Readonly<Record<"commands" | "notes" | "urls", readonly string[]>>> {
  const { code, stdout, stderr } = await runProgram(["deploy", ...args, "--json"], { cwd: folder, env });
  if (code !== 0) throw new Error(`Cannot deploy: ${stderr}`);
  return JSON.parse(stdout);
}

/** Runs `carillon deploy` in a folder, and returns the commands that it prints. */
export async function deployed(folder: string, args: readonly string[]): Promise<readonly string[]> {
  return (await deployment(folder, args)).commands;
}

/** Runs a command to its end, with programs of the test in `bin` before all others. Throws if it fails. */
export function runHere(
  command: readonly string[],
  { cwd, bin, env = {}, input = "" }: {
    readonly cwd: string;
    readonly bin?: string;
    readonly env?: Readonly<Record<string, string>>;
    readonly input?: string;
  },
): string {
  const path = process.env["PATH"] ?? "";
  const { exitCode, stdout, stderr } = Bun.spawnSync([...command], {
    cwd,
    env: { ...process.env, PATH: bin === undefined ? path : `${bin}:${path}`, ...env },
    stdin: new TextEncoder().encode(input),
    stdout: "pipe",
    stderr: "pipe",
  });
  if (exitCode !== 0) throw new Error(`${command.join(" ")}: ${stdout}${stderr}`);
  return stdout.toString();
}

/** Copies the written files and the executable to the machine, with their rights. */
export function bring(machine: Machine, folder: string, to: string): void {
  const [executable, ...more] = builtCommand();
  if (more.length > 0) throw new Error("Cannot go on without an executable");
  machine.copy(executable!, join(to, "carillon"));
  bringFiles(machine, folder, to);
}

export function bringFiles(machine: Machine, folder: string, to: string): void {
  for (const name of readdirSync(folder, { recursive: true, encoding: "utf8" })) {
    const from = join(folder, name);
    if (statSync(from).isFile()) machine.copy(from, join(to, name));
  }
}

/**
 * Users that write and read through any of the nodes while `script` runs. Returns what the script has printed, and
 * how often they have written. Throws if a single request has failed.
 */
export async function underLoad(
  machine: Machine,
  { urls, token, script, directory }: {
    readonly urls: readonly string[];
    readonly token: string;
    readonly script: string;
    readonly directory: string;
  },
): Promise<{ readonly done: Done; readonly writes: number }> {
  const trust = urls[0]!.startsWith("https:") ? { CARILLON_CA: `${directory}/secrets/tls/ca.crt` } : {};
  const users = machine.run(
    `count=0; while [ ! -e /tmp/enough ]; do
      count=$((count + 1))
      carillon kv put counter $count >/dev/null && [ "$(carillon kv get counter)" = $count ] || exit 1
    done; echo $count`,
    { env: { CARILLON_URL: urls.join(), CARILLON_TOKEN: token, ...trust } },
  );
  const done = await machine.run(`${script}; code=$?; touch /tmp/enough; exit $code`, { directory });
  const { code, stdout, stderr } = await users;
  if (code !== 0) throw new Error(`Users were disturbed: ${stderr}`);
  return { done, writes: Number(stdout) };
}

/** The nodes that up.sh has restarted, in this order. */
export function restarts({ stdout }: Done): string[] {
  return [...stdout.matchAll(/^restarting ([\w.-]+)/gm)].map(([, name]) => name!);
}

/** The configuration of three nodes on one machine, as First steps has it, and where users reach them. */
export function severalOnLoopback(
  ports: readonly number[],
): { readonly text: string; readonly urls: string[] } {
  const urls = ports.slice(3).map((port) => `http://127.0.0.1:${port}`);
  const nodes = ["a", "b", "c"].map((name, index) =>
    `[[nodes]]\nname = "${name}"\nlink = "127.0.0.1:${ports[index]}"\nhttp = "${urls[index]}"\n`
  );
  return { text: nodes.join(""), urls };
}
