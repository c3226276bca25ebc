/** Nine nodes in this process and in memory: three regions, each with a group that only its own three nodes store. */
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import { type Carillon, newNodeKey, open } from "@carillon/carillon";

export const regions = ["fra", "iad", "sin"] as const;
export type Region = typeof regions[number];

/** One node of each region. */
export interface Cluster extends Readonly<Record<Region, Carillon>>, AsyncDisposable {
  /** Drops all packets between the region and the others. Returns the function that reconnects it. */
  cutOff(region: Region): () => void;
}

const host = "127.0.0.1";
/** Simulated, one way, in milliseconds. */
const delays = new Map([["fra-iad", 44], ["fra-sin", 79], ["iad-sin", 110]]);

export async function startCluster(): Promise<Cluster> {
  // Peers reach a node through its relay, where the network can be cut.
  const members = await Promise.all(regions.flatMap((region) =>
    [1, 2, 3].map(async (number) => {
      const [relay, own] = [await bind(), await bind()];
      return { name: `${region}-${number}`, region, relay, own, port: own.address().port, ...newNodeKey() };
    })
  ));
  let cut: Region | null = null;
  for (const to of members) {
    to.relay.on("message", (packet, { port }) => {
      const from = members.find((member) => member.port === port);
      if (from && (from.region === cut) === (to.region === cut)) from.relay.send(packet, to.port, host);
    });
  }
  const topology = {
    nodes: members.map(({ name, region, relay }) => ({
      name,
      region,
      link: `${host}:${relay.address().port}`,
    })),
    regions: regions.map((name) => ({ name })),
  };
  const keys = Object.fromEntries(members.map(({ name, publicKey }) => [name, publicKey]));
  const common = { topology, keys, delays, links: { driver: "udp" }, readyWithinMs: 30_000 } as const;
  const nodes = await Promise.all(members.map(async ({ name, privateKey, own, port }) => {
    await once(own.close(), "close");
    // The outage is intended, so the nodes need not report it.
    return await open({ ...common, self: name, privateKey, link: { host, port }, onNotice: () => {} });
  }));
  return {
    fra: nodes[0]!,
    iad: nodes[3]!,
    sin: nodes[6]!,
    cutOff(region) {
      cut = region;
      return () => cut = null;
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(nodes.map((node) => node.close()));
      for (const { relay } of members) relay.close();
    },
  };
}

async function bind(): Promise<Socket> {
  const socket = createSocket({ type: "udp4", recvBufferSize: 1 << 20 }).bind(0, host);
  await once(socket, "listening");
  // A node that is starting or has closed refuses packets.
  return socket.on("error", () => {});
}
