/** A three-node etcd cluster on loopback. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Contender } from "./contender.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

const binary = "/usr/bin/etcd";

export const etcd: Contender = {
  name: "etcd",
  debian: "etcd-server",
  installed: etcdInstalled,
  start: startEtcd,
  dialect: "etcd",
  transport: "h2",
  notes: {
    durability: "a majority has synced the write to disk",
    reads: "linearizable",
  },
};

export function etcdInstalled(): boolean {
  return existsSync(binary);
}

/** Stores its data below `directory`. `advertise` maps the members' peer ports to those that the others dial. */
export async function startEtcd(
  directory: string,
  advertise: (ports: readonly number[]) => Promise<readonly number[]> = (ports) => Promise.resolve(ports),
): Promise<System> {
  const data = await scratchDirectory(directory);
  const ports = await freePorts(6);
  const names = ["e1", "e2", "e3"];
  const advertised = (await advertise(ports.slice(3))).map((port) => `http://127.0.0.1:${port}`);
  const cluster = names.map((name, index) => `${name}=${advertised[index]}`).join(",");
  const commands = names.map((name, index) => {
    const client = `http://127.0.0.1:${ports[index]}`;
    const peer = `http://127.0.0.1:${ports[index + 3]}`;
    // deno-fmt-ignore
    const flags = [
      "--name", name, "--data-dir", join(data, name), "--log-level", "error",
      "--listen-client-urls", client, "--advertise-client-urls", client,
      "--listen-peer-urls", peer, "--initial-advertise-peer-urls", advertised[index]!,
      "--initial-cluster", cluster, "--initial-cluster-state", "new",
      // A long run exceeds the default quota of 2 GB.
      "--quota-backend-bytes", String(8 * 2 ** 30),
    ];
    return [binary, ...flags];
  });
  return await startServers({
    name: "etcd",
    directory: data,
    commands,
    endpoints: ports.slice(0, 3).map((port) => ({ host: "127.0.0.1", port })),
    ready: async ({ host, port }) => {
      const response = await fetch(`http://${host}:${port}/health`);
      return response.ok && (await response.text()).includes("true");
    },
  });
}
