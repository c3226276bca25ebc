/** A region with two groups that were split by hand, and clients whose requests are recorded. */
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { type ClientOptions, connect } from "../../../edge/client.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { passByFetch, type Send, sendBy } from "../../../edge/requests/send.ts";
import type { Platform } from "../../../edge/util/timer.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";

export const [low, high] = [["a1", "a2", "a3"], ["b1", "b2", "b3"]];

/** The group `low` has the keys before "m", and `high` the others. */
export async function twoShards(more: Partial<TopologyInput> = {}, options: ClusterOptions = {}) {
  const cluster = await Cluster.start(
    withMeta(parseTopology({
      nodes: [...low, ...high].map((name) => ({ name, region: "fra" })),
      groups: [
        { name: "low", acceptors: low, learners: low, keys: [{ from: "", to: "m" }] },
        { name: "high", acceptors: high, learners: high, keys: [{ from: "m" }] },
      ],
      ...more,
    })),
    options,
  );
  await cluster.settled();
  return cluster;
}

export interface Sent {
  readonly node: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
}

/** `around` may delay or change a request. */
export function recordedClient(
  cluster: Cluster,
  nodes: readonly string[],
  options: ClientOptions = {},
  around: (send: Send) => Send = (send) => send,
  platform: Platform = globalPlatform,
) {
  const sent: Sent[] = [];
  const real = around(sendBy(passByFetch()));
  const send: Send = (url, outgoing) => {
    const { origin, pathname } = new URL(url);
    const node = cluster.names.find((name) => cluster.url(name) === origin) ?? origin;
    sent.push({ node, path: pathname, headers: outgoing.headers });
    return real(url, outgoing);
  };
  const urls = nodes.map((node) => cluster.names.includes(node) ? cluster.url(node) : node);
  const client = connect(urls, { send, batch: true, nearest: true, ...options }, undefined, { platform });
  /** The nodes that get requests for data while `act` runs. */
  const nodesOf = async (act: () => Promise<unknown>): Promise<string[]> => {
    const from = sent.length;
    await act();
    return [
      ...new Set(sent.slice(from).filter(({ path }) => path.startsWith("/v1/")).map(({ node }) => node)),
    ];
  };
  /** Lets it measure its nodes, and learn where these keys are. */
  const warm = async (...keys: string[]): Promise<void> => {
    for (let round = 0; round < 3; round++) {
      for (const key of keys) await client.kv.get(key);
      await cluster.sleep(100);
    }
  };
  return { client, sent, nodesOf, warm, [Symbol.asyncDispose]: () => client.close() };
}
