/** The links from a node to the other nodes of its cluster. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import type { Topology } from "../../../core/topology.ts";
import { peersOf } from "../../cluster/document/document.ts";
import type { Identity } from "../../network/link/keys/identity.ts";
import type { LinkOptions } from "../../network/link/link.ts";
import { type OnDemandEvents, OnDemandLink } from "../../network/link/on_demand.ts";
import { type LinkDriver, openLink } from "../../network/link/open.ts";
import type { Runtime } from "../../runtime.ts";

export interface PeerOptions {
  readonly runtime: Runtime;
  readonly topology: Topology;
  /** That of the configuration file, whose addresses are tried first. */
  readonly file?: Topology;
  readonly self: NodeId;
  /** Where peers reach this node; port 0 picks one. Null for a node without peers. */
  readonly link: { readonly host: string; readonly port: number } | null;
  /** The node keys with which this node and its peers authenticate. Null for a node without peers. */
  readonly identity: Identity | null;
  /** Link settings. The default driver, `auto`, uses UDP for each peer where it works, otherwise HTTP/2. */
  readonly links?:
    & { readonly driver?: LinkDriver }
    & Pick<LinkOptions, "mtuBytesMax" | "laneBytes" | "trace">;
  /** Simulated one-way latency to a peer, in milliseconds. */
  readonly delays?: (peer: NodeId) => Millis;
}

/**
 * Listens, and connects to the peers. Null for a node without peers. Throws CarillonError `config` if the
 * address or the keys are missing, and what binding throws.
 */
export async function connectPeers(
  options: PeerOptions,
  events: OnDemandEvents,
): Promise<OnDemandLink | null> {
  const { runtime, topology, self, identity } = options;
  const peers = peersOf(topology, self);
  if (options.link === null || identity === null) {
    if (peers.size === 0) return null;
    const missing = options.link === null ? "link address" : "node keys";
    throw new CarillonError("config", `Cannot start node ${self}: it has peers and no ${missing}`);
  }
  const { driver = "auto", ...links } = options.links ?? {};
  const all = {
    ...links,
    runtime,
    topology,
    identity,
    clusterId: () => events.clusters?.own ?? "",
    listen: options.link,
    ...(options.delays === undefined ? {} : { delayMs: options.delays }),
  };
  const link = await OnDemandLink.over((given) => openLink(driver, all, given), all, events);
  openPeers(link, options);
  return link;
}

/** Applies new addresses, and drops the peers that have left. */
export function openPeers(link: OnDemandLink, { topology, file, self }: PeerOptions): void {
  const listed = new Map(file?.nodes.map(({ name, link }) => [name, link]));
  const peers = topology.nodes.filter(({ id, link }) => id !== self && link !== "");
  link.setPeers(
    new Map(peers.map(({ id, name, link }) => [id, [...new Set([listed.get(name) || link, link])]])),
  );
}
