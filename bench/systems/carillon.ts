/** A Carillon cluster as a system under test. */
import { rmSync } from "node:fs";
import { dirname } from "node:path";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { open } from "../../edge/open.ts";
import { testAuthority } from "../../tests/harness/certificates.ts";
import { fastestCommand, RealCluster } from "../../tests/harness/real_cluster.ts";
import type { Contender } from "./contender.ts";
import { freePorts, onExit, type System } from "./processes.ts";

export type Storage = "sync" | "async" | "memory";

export interface Security {
  readonly tls?: boolean;
  /** Clients use a stored token whose grants cover only the benchmark's keys and log. */
  readonly token?: boolean;
  /** Clients use the etcd port. */
  readonly etcd?: boolean;
}

export const carillon: Contender = {
  name: "carillon",
  debian: null,
  installed: () => true,
  start: (directory) => startCarillon(directory, "sync"),
  dialect: "carillon",
  transport: "h2",
  notes: {
    durability: "a majority has synced the write to disk",
    reads: "linearizable",
  },
};

/** Starts a cluster and creates a log named `bench`. */
export async function startCarillon(
  parent: string,
  durability: Storage,
  link: LinkDriver = "auto",
  nodes = 3,
  security: Security = {},
  env: Readonly<Record<string, string>> = {},
  command: readonly string[] = fastestCommand(),
): Promise<System> {
  const tls = security.tls ? await testAuthority() : undefined;
  const root = security.token ? crypto.randomUUID() : undefined;
  let etcdPorts: readonly number[] = [];
  const cluster = await RealCluster.start({
    ...{ parent, durability, link, nodes, command },
    ...tls && { tls },
    async beforeStart(all) {
      all.forEach((node) => node.env = { ...env, ...root && { CARILLON_LISTEN_TOKEN: root } });
      if (!security.etcd) return;
      etcdPorts = await freePorts(nodes);
      all.forEach((node, at) =>
        node.env = { ...node.env, CARILLON_LISTEN_ETCD: `127.0.0.1:${etcdPorts[at]}` }
      );
    },
  });
  const cancelCleanup = onExit(() => {
    // A running node would recreate its files.
    for (const node of cluster.nodes) if (node.running) process.kill(node.pid, "SIGKILL");
    rmSync(dirname(cluster.nodes[0]!.directory), { recursive: true, force: true });
  });
  await using client = await open(cluster.nodes[0]!.url, { ca: tls?.ca, ...root && { token: root } });
  await client.log("bench").create();
  const token = root && (await client.admin.createToken("bench", {
    grants: [{ kind: "keys", prefix: "key-", rights: ["write"] }, {
      kind: "logs",
      name: "bench",
      rights: ["append"],
    }],
  })).token;
  return {
    name: "carillon",
    pids: cluster.nodes.map((node) => node.pid),
    endpoints: cluster.nodes.map((node, at) => ({
      host: "127.0.0.1",
      port: etcdPorts[at] ?? node.httpPort,
      ...tls && { ca: tls.ca },
      ...token && { token },
    })),
    stop: async () => {
      await cluster[Symbol.asyncDispose]();
      cancelCleanup();
    },
  };
}
