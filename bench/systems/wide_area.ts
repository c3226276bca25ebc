/** Carillon and etcd with one node on each host of a `Network`. */
import { existsSync, mkdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import type { LinkDriver } from "../../edge/network/link/open.ts";
import { newNodeKey } from "../../mod.ts";
import { until } from "../../tests/harness/until.ts";
import type { Endpoint } from "../protocols/client.ts";
import { etcdCommand, isEtcdReady } from "./etcd.ts";
import type { Network } from "./network.ts";
import { type Restartable, scratchDirectory, startServers } from "./processes.ts";

export interface WideSystem extends Restartable {
  /** The endpoint of the coordinator, or of etcd's leader. */
  coordinator(): Promise<Endpoint>;
}

export interface WideOptions {
  readonly directory: string;
  readonly command: readonly string[];
  readonly driver: LinkDriver;
  /** The end of the configuration file. Default: one group with all nodes and keys. */
  readonly config?: string;
}

const [clientPort, peerPort] = [4100, 4101];

/** The command for an executable, or for a checkout: its executable if it is built, otherwise its source. */
export function commandAt(path: string): readonly string[] {
  if (!statSync(path).isDirectory()) return [path];
  const binary = join(path, "dist/carillon");
  return existsSync(binary) ? [binary] : [process.execPath, join(path, "edge/main.ts")];
}

export async function startWideCarillon({ hosts }: Network, options: WideOptions): Promise<WideSystem> {
  const directory = await scratchDirectory(options.directory);
  const token = crypto.randomUUID();
  const keys = hosts.map(() => newNodeKey());
  const nodes = hosts.map(({ wan }, at) =>
    `[[nodes]]\nname = "n${at + 1}"\nkey = "${keys[at]!.publicKey}"\nlink = "${wan}:${peerPort}"`
  );
  const commands = hosts.map(({ enter, local }, at) => {
    const data = join(directory, `n${at + 1}`);
    mkdirSync(data);
    writeFileSync(join(data, "node.key"), keys[at]!.privateKey, { mode: 0o600 });
    const config = [
      `[node]\nname = "n${at + 1}"\ndata = ${JSON.stringify(data)}`,
      `[listen]\nhttp = "${local}:${clientPort}"\ntoken = "${token}"`,
      `[link]\ndriver = "${options.driver}"`,
      ...nodes,
      options.config ?? `[groups.main]\nkeys = { from = "" }`,
    ];
    writeFileSync(`${data}.toml`, `${config.join("\n")}\n`, { mode: 0o600 });
    return [...enter, ...options.command, "start", "--config", `${data}.toml`];
  });
  const endpoints = hosts.map(({ local }) => ({ host: local, port: clientPort, token }));
  const ready = async (endpoint: Endpoint): Promise<boolean> => (await get(endpoint, "/readyz")).ok;
  return {
    ...await startServers({ name: "carillon", directory, commands, endpoints, ready }),
    coordinator: () =>
      until("a coordinator is elected", async () => {
        const { groups } = await (await get(endpoints[0]!, "/v1/cluster")).json() as {
          groups: { coordinator: string | null }[];
        };
        return endpoints.find((_, at) => groups[0]?.coordinator === `n${at + 1}`);
      }),
  };
}

export async function startWideEtcd({ hosts }: Network, parent: string): Promise<WideSystem> {
  const directory = await scratchDirectory(parent);
  const peers = hosts.map(({ wan }) => `http://${wan}:${peerPort}`);
  const commands = hosts.map(({ enter, local }, at) => [
    ...enter,
    ...etcdCommand(directory, at, { client: `http://${local}:${clientPort}`, peer: peers[at]! }, peers),
  ]);
  const endpoints = hosts.map(({ local }) => ({ host: local, port: clientPort }));
  return {
    ...await startServers({ name: "etcd", directory, commands, endpoints, ready: isEtcdReady }),
    coordinator: () =>
      until("a leader is elected", async () => {
        const metrics = await Promise.all(endpoints.map(async (one) => (await get(one, "/metrics")).text()));
        return endpoints.find((_, at) => metrics[at]!.includes("\netcd_server_is_leader 1"));
      }),
  };
}

export function get({ host, port, token }: Endpoint, path: string): Promise<Response> {
  return fetch(`http://${host}:${port}${path}`, {
    headers: token ? { authorization: `Bearer ${token}` } : {},
  });
}
