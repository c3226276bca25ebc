/**
 * Hosts in network namespaces, connected by `programs/relay.ts`. The benchmark reaches each host without delay. The
 * namespaces have no names and end with their processes, so the machine's own network is never changed.
 */
import { accessSync, constants } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { usageError } from "../command/flags.ts";
import { lines } from "../load/measure.ts";
import type { Path } from "../programs/relay.ts";
import { isIsolated } from "./namespace.ts";

export const congestionControls = ["cubic", "bbr"] as const;

export interface Host {
  /** Its address for other hosts. */
  readonly wan: string;
  /** Its address for the benchmark. */
  readonly local: string;
  /** Put before a command to run it on this host. */
  readonly enter: readonly string[];
}

export interface Network extends AsyncDisposable {
  readonly hosts: readonly Host[];
  set(path: Path): Promise<void>;
}

const needs =
  "a network with delay and loss needs Linux with glibc, user and network namespaces, access to /dev/net/tun, " +
  "and the programs ip (Debian: iproute2), unshare and nsenter (util-linux)";

/** Why `startNetwork` cannot work here, or null. */
function noNetwork(): string | null {
  try {
    accessSync("/dev/net/tun", constants.R_OK | constants.W_OK);
    run(["nsenter", "--version"]);
  } catch (error) {
    return `${needs}\n${(error as Error).message}`;
  }
  return isIsolated() ? null : `${needs}, and does not run with --host-network`;
}

/** Three hosts with an MTU of 1 500 bytes. */
export async function startNetwork(path: Path, tcp: typeof congestionControls[number]): Promise<Network> {
  const obstacle = noNetwork();
  if (obstacle !== null) usageError(obstacle);
  // Each of these processes exits when its input closes.
  const spawn = (...command: string[]) => Bun.spawn(command, { stdio: ["pipe", "pipe", "inherit"] });
  const relay = spawn(process.execPath, join(import.meta.dirname!, "../programs/relay.ts"), "3");
  const holders = [1, 2, 3].map(() => spawn("unshare", "--net", "sh", "-c", "echo; exec cat"));
  const replies = lines(relay.stdout);
  const set = async (next: Path): Promise<void> => {
    relay.stdin.write(`${JSON.stringify(next)}\n`);
    await relay.stdin.flush();
    if ((await replies.next()).done) usageError(needs);
  };
  await set(path);
  const hosts: Host[] = [];
  for (const [at, { pid, stdout }] of holders.entries()) {
    await lines(stdout).next();
    const n = at + 1;
    const host = {
      wan: `10.1.0.${n}`,
      local: `10.2.${n}.2`,
      enter: ["nsenter", `--net=/proc/${pid}/ns/net`],
    };
    ip([], [
      `link set wan${n} netns ${pid}`,
      `link add to${pid} type veth peer name near netns ${pid}`,
      `address add 10.2.${n}.1/24 dev to${pid}`,
      `link set to${pid} up`,
    ]);
    ip(host.enter, [
      "link set lo up",
      `address add ${host.local}/24 dev near`,
      "link set near up",
      `address add ${host.wan}/32 dev wan${n}`,
      `link set wan${n} up mtu 1500 txqueuelen 10000`,
      `route add 10.1.0.0/24 dev wan${n} congctl ${tcp}`,
    ]);
    hosts.push(host);
  }
  return {
    hosts,
    set,
    async [Symbol.asyncDispose]() {
      // The kernel removes a namespace some time after its last process, and the next network has the same addresses.
      ip([], holders.map(({ pid }) => `link delete to${pid}`));
      for (const child of [relay, ...holders]) child.kill();
      await Promise.all([relay, ...holders].map(({ exited }) => exited));
    },
  };
}

function ip(enter: readonly string[], commands: readonly string[]): void {
  for (const command of commands) run([...enter, "ip", ...command.split(" ")]);
}

function run(command: string[]): void {
  const { exitCode, stderr } = Bun.spawnSync(command);
  if (exitCode !== 0) throw new Error(`Cannot run "${command.join(" ")}": ${stderr.toString().trim()}`);
}
