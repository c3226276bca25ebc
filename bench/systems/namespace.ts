/**
 * A network namespace whose loopback has Ethernet's MTU. Loopback's own 64 KB packets would hide most of what a link costs.
 * The namespace has no name and ends with its processes, so the machine's network is never changed.
 */
import { spawnSync } from "node:child_process";
import process from "node:process";

const ethernetMtu = 1_500;
const variable = "CARILLON_BENCH_ISOLATED";

export function isIsolated(): boolean {
  return process.env[variable] !== undefined;
}

/** Replaces this process with the same command in a new namespace. Returns only there, or after saying why it cannot. */
export function enterNamespace(): void {
  if (isIsolated()) return;
  const setUp = ["--net", "sh", "-c", `ip link set lo up mtu ${ethernetMtu} && exec "$@"`, "sh"];
  // Only root can do without a user namespace.
  const unshare = [["unshare", ...setUp], ["unshare", "--map-root-user", ...setUp]]
    .find((words) => spawnSync("env", [...words, "true"]).status === 0);
  if (unshare !== undefined && process.execve !== undefined) {
    const command = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
    // No proxy can be reached from there.
    const environment = { ...process.env, [variable]: "1", no_proxy: "*", NO_PROXY: "*" };
    process.execve("/usr/bin/env", ["env", ...unshare, ...command], environment);
  }
  console.error(
    "Measuring on the machine's own loopback, whose large packets make links look cheaper than on Ethernet. A network " +
      "namespace needs Bun, Linux with user namespaces, and the programs ip (Debian: iproute2) and unshare (util-linux).",
  );
}

/** NaN if it is unknown. /sys would show the interface of the namespace that mounted it. */
export function loopbackMtu(): number {
  return Number(/ mtu (\d+)/.exec(String(spawnSync("ip", ["link", "show", "lo"]).stdout))?.[1]);
}
