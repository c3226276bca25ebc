/**
 * Processes in namespaces of their own, for the stand-ins of a kubelet and of Fly, on a machine of the test
 * (machine.ts). Their image is the one that docker.ts has built there.
 */
import { execFileSync, spawn, spawnSync, type StdioOptions } from "node:child_process";
import { appendFileSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { until } from "../../../harness/until.ts";

export const home = "/var/lib/sandboxes";

export interface Sandbox {
  readonly name: string;
  /** Its DNS name. */
  readonly host: string;
  /** The last byte of its address. */
  readonly number: number;
  readonly user: number;
  readonly mounts: readonly { readonly from: string; readonly to: string; readonly isReadOnly?: boolean }[];
  readonly env: Readonly<Record<string, string>>;
  /** Default: the image's. */
  readonly command?: readonly string[] | undefined;
}

/** Null if the sandbox's process has ended. */
export function processOf(name: string): { pid: number; user: number; env: Record<string, string> } | null {
  if (!existsSync(`${home}/${name}.json`)) return null;
  const found = JSON.parse(readFileSync(`${home}/${name}.json`, "utf8"));
  return existsSync(`/proc/${found.pid}/root/etc`) ? found : null;
}

/** Runs the command to its end, and returns whether it has succeeded. */
export function runOnce(sandbox: Sandbox): boolean {
  const { command: [program, ...args], options } = launchOf(sandbox);
  return spawnSync(program!, args, options).status === 0;
}

/** Every start is a line in the file `starts`. */
export function start(sandbox: Sandbox): void {
  const { command: [program, ...args], options } = launchOf(sandbox);
  const child = spawn(program!, args, { ...options, cwd: "/", detached: true });
  child.unref();
  writeFileSync(
    `${home}/${sandbox.name}.json`,
    JSON.stringify({ ...sandbox, pid: child.pid, env: options.env }),
  );
  appendFileSync(`${home}/starts`, `${sandbox.name}\n`);
}

export async function stop(name: string): Promise<void> {
  const running = processOf(name);
  if (running !== null) process.kill(running.pid);
  await until(`${name} has stopped`, () => processOf(name) === null);
}

/** Runs a command beside the sandbox's process, and returns its exit code. */
export function enter(name: string, command: readonly string[], stdio: StdioOptions): number {
  const running = processOf(name);
  if (running === null) return 1;
  const { pid, user, env } = running;
  const target = `--target ${pid} --mount --net --root --wd --setuid ${user} --setgid ${user}`.split(" ");
  return spawnSync("nsenter", [...target, ...command], { stdio, env }).status ?? 1;
}

function launchOf({ name, host, number, user, mounts, env, command }: Sandbox): {
  command: string[];
  options: { env: Record<string, string>; stdio: StdioOptions };
} {
  mkdirSync(home, { recursive: true });
  if (!existsSync(`/run/netns/${name}`)) {
    execFileSync("sh", [
      "-ec",
      `ip netns add ${name}; ip link add s${number} type veth peer name eth0 netns ${name}
      ip link set s${number} master br0 up; ip -n ${name} addr add 10.99.0.${number}/24 dev eth0
      ip -n ${name} link set eth0 up; ip -n ${name} link set lo up`,
    ]);
    appendFileSync("/etc/hosts", `10.99.0.${number} ${host}\n`);
  }
  const image = JSON.parse(readFileSync("/var/lib/docker-of-the-test/image.json", "utf8"));
  const binds = mounts.map(({ from, to, isReadOnly }) =>
    `mkdir -p ${to} && mount --bind -o ${isReadOnly ? "ro" : "rw"} ${from} ${to} && `
  );
  const script = `${binds.join("")}exec setpriv --reuid ${user} --regid ${user} --clear-groups "$@"`;
  const log = openSync(`/var/log/${name}.log`, "a");
  return {
    command: [
      ...["ip", "netns", "exec", name, "unshare", "--mount", "sh", "-c", script, "sh"],
      ...command ?? [...image.entrypoint, ...image.cmd],
    ],
    options: { env: { ...image.env, ...env }, stdio: ["ignore", log, log] },
  };
}
