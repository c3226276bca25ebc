/** Three servers of which one orders the writes: Carillon, etcd, and bare servers that only copy and sync. */
import { join } from "node:path";
import { RealCluster } from "../../tests/harness/real_cluster.ts";
import type { Endpoint } from "../protocols/client.ts";
import type { Dialect } from "../protocols/request.ts";
import { startEtcd } from "./etcd.ts";
import { freePorts, scratchDirectory, startServers, type System } from "./processes.ts";

export interface Led extends System {
  readonly dialect: Dialect;
  /** The current coordinator or leader. */
  leader(): Promise<Endpoint>;
}

const local = (port: number): Endpoint => ({ host: "127.0.0.1", port });

export async function ledCarillon(parent: string, command: readonly string[]): Promise<Led> {
  const cluster = await RealCluster.start({ parent, command });
  return {
    name: "carillon",
    dialect: "carillon",
    pids: cluster.nodes.map(({ pid }) => pid),
    endpoints: cluster.nodes.map(({ httpPort }) => local(httpPort)),
    leader: async () => local((await cluster.coordinator()).httpPort),
    stop: () => cluster[Symbol.asyncDispose](),
  };
}

export async function ledEtcd(parent: string): Promise<Led> {
  const system = await startEtcd(parent);
  return {
    ...system,
    dialect: "etcd",
    async leader() {
      for (const endpoint of system.endpoints) {
        const metrics = await (await fetch(`http://${endpoint.host}:${endpoint.port}/metrics`)).text();
        if (metrics.includes("\netcd_server_is_leader 1")) return endpoint;
      }
      throw new Error("Cannot measure etcd: no member is the leader");
    },
  };
}

/** Only the leader takes requests, and it takes each for a put. */
export async function ledBare(parent: string): Promise<Led> {
  const directory = await scratchDirectory(parent);
  const ports = await freePorts(3);
  const program = join(import.meta.dirname!, "../programs/bare_replica.ts");
  const leader = local(ports[0]!);
  const servers = await startServers({
    name: "bare",
    directory,
    commands: ports.map((port, at) =>
      [process.execPath, program, join(directory, `journal-${at}`), ...at === 0 ? ports : [port]].map(String)
    ),
    endpoints: [leader],
    ready: async ({ host, port }) =>
      (await fetch(`http://${host}:${port}/`, { method: "PUT", body: "x" })).ok,
  });
  return { ...servers, dialect: "carillon", leader: () => Promise.resolve(leader) };
}
