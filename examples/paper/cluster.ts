/** Nine nodes in this process and in memory: three regions, each with a group that only its own three nodes store. */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { type Carillon, newNodeKey, open } from "@carillon/carillon";

export const regions = ["fra", "iad", "sin"] as const;
export type Region = typeof regions[number];

/** One node of each region. */
export type Cluster = Readonly<Record<Region, Carillon>> & AsyncDisposable;

/** Simulated, one way, in milliseconds. */
const delays = new Map([["fra-iad", 44], ["fra-sin", 79], ["iad-sin", 110]]);

export async function startCluster(): Promise<Cluster> {
  const links = await freeAddresses(3 * regions.length);
  const members = regions.flatMap((region) =>
    [1, 2, 3].map((number) => ({ name: `${region}-${number}`, region, link: links.pop()!, ...newNodeKey() }))
  );
  const topology = {
    nodes: members.map(({ name, region, link }) => ({ name, region, link })),
    regions: regions.map((name) => ({ name })),
  };
  const keys = Object.fromEntries(members.map(({ name, publicKey }) => [name, publicKey]));
  const nodes = await Promise.all(
    members.map(({ name, privateKey }) =>
      open({ topology, keys, self: name, privateKey, delays, readyWithinMs: 30_000 })
    ),
  );
  const close = async (): Promise<void> => void await Promise.all(nodes.map((node) => node.close()));
  return { fra: nodes[0]!, iad: nodes[3]!, sin: nodes[6]!, [Symbol.asyncDispose]: close };
}

async function freeAddresses(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}
