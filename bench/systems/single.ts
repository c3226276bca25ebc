/** One node of etcd or Carillon, which serves etcd's protocol. */
import { join } from "node:path";
import type { Endpoint } from "../protocols/client.ts";
import { etcdCommand, isEtcdReady } from "./etcd.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

/** `carillon`: the command of its executable, which gets the `flags`. `http` is where it serves its own API. */
export async function startSingle(
  name: "etcd" | "carillon",
  parent: string,
  carillon: readonly string[],
  flags: readonly string[] = [],
): Promise<System & { readonly http: Endpoint }> {
  const directory = await scratchDirectory(parent);
  const ports = await freePorts(3);
  const [client, peer, http] = ports.map((port) => `127.0.0.1:${port}`) as [string, string, string];
  // deno-fmt-ignore
  const command = name === "etcd"
    ? etcdCommand(directory, 0, { client: `http://${client}`, peer: `http://${peer}` }, [`http://${peer}`])
    : [
      ...carillon, "start",
      "--node.data", join(directory, "data"), "--listen.etcd", client, "--listen.link", peer, "--listen.http", http,
      ...flags,
    ];
  const endpoints = [{ host: "127.0.0.1", port: ports[0]! }];
  const system = await startServers({ name, directory, commands: [command], endpoints, ready: isEtcdReady });
  return { ...system, http: { host: "127.0.0.1", port: ports[2]! } };
}
