/** A three-node etcd cluster on loopback. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint } from "../protocols/client.ts";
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
  const urlOf = (port: number): string => `http://127.0.0.1:${port}`;
  const advertised = (await advertise(ports.slice(3))).map(urlOf);
  return await startServers({
    name: "etcd",
    directory: data,
    commands: advertised.map((_, index) =>
      etcdCommand(data, index, { client: urlOf(ports[index]!), peer: urlOf(ports[index + 3]!) }, advertised)
    ),
    endpoints: ports.slice(0, 3).map((port) => ({ host: "127.0.0.1", port })),
    ready: isEtcdReady,
  });
}

/** The command that starts one member. `advertised` has the peer URLs of all members. */
export function etcdCommand(
  data: string,
  index: number,
  listen: { readonly client: string; readonly peer: string },
  advertised: readonly string[],
): string[] {
  const name = `e${index + 1}`;
  const cluster = advertised.map((url, at) => `e${at + 1}=${url}`).join(",");
  // deno-fmt-ignore
  return [
    binary, "--name", name, "--data-dir", join(data, name), "--log-level", "error",
    "--listen-client-urls", listen.client, "--advertise-client-urls", listen.client,
    "--listen-peer-urls", listen.peer, "--initial-advertise-peer-urls", advertised[index]!,
    "--initial-cluster", cluster, "--initial-cluster-state", "new",
    // A long run exceeds the default quota of 2 GB.
    "--quota-backend-bytes", String(8 * 2 ** 30),
  ];
}

export async function isEtcdReady({ host, port }: Endpoint): Promise<boolean> {
  const response = await fetch(`http://${host}:${port}/health`);
  return response.ok && (await response.text()).includes("true");
}
