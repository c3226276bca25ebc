/** The services of several nodes over one sequencer, with a virtual clock. */
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { parkingService } from "../../services/machines/command.ts";
import { createServices, type Services } from "../../services/services.ts";
import type { PeerNetwork } from "./peer_network.ts";
import { Sequencer, type TestOrderer, Timers } from "./sequencer.ts";

export interface ServicesCluster {
  readonly sequencer: Sequencer;
  readonly timers: Timers;
  readonly orderers: readonly TestOrderer[];
  readonly services: readonly Services[];
}

/** Two groups that split the keys at "m", and one that spans them. */
export const twoGroups: Pick<TopologyInput, "groups"> = {
  groups: [
    { name: "eu", keys: [{ from: "", to: "m" }] },
    { name: "us", keys: [{ from: "m" }] },
    { name: "world", spans: ["eu", "us"] },
  ],
};

export function servicesCluster(options: {
  readonly topology?: Partial<TopologyInput>;
  readonly nodes?: number;
  readonly seed?: number;
  /** Without it, services call no other nodes. */
  readonly peers?: PeerNetwork;
  readonly limits?: Partial<ServiceLimits>;
} = {}): ServicesCluster {
  const names = Array.from({ length: options.nodes ?? 2 }, (_, index) => ({ name: `n${index + 1}` }));
  const topology = parseTopology({ nodes: names, ...options.topology });
  const sequencer = new Sequencer(topology, options.seed);
  const timers = new Timers();
  const orderers = topology.nodes.map(({ id }) => sequencer.node(id));
  const limits = options.limits ?? {};
  const services = orderers.map((orderer) =>
    createServices(orderer, {
      after: timers.after,
      encodeCbor,
      decodeCbor,
      limits,
      ...options.peers && { peers: options.peers.of(orderer.self) },
    })
  );
  return { sequencer, timers, orderers, services };
}

/** Commands for several groups stay parked, because no decision is logged until the returned function is called. */
export function holdDecisions({ sequencer, orderers }: ServicesCluster): () => void {
  sequencer.votes = true;
  let held: (() => void)[] | null = [];
  for (const orderer of orderers) {
    const propose = orderer.propose.bind(orderer);
    orderer.propose = (...args) =>
      held !== null && args[1][0] === parkingService
        ? void held.push(() => propose(...args))
        : propose(...args);
  }
  return () => {
    const decisions = held!;
    held = null;
    for (const propose of decisions) propose();
  };
}

/** Makes clusters for the tests of one file, and closes them after each test. `afterEach` is the runner's. */
export function closedAfterEach(afterEach: (close: () => Promise<void>) => void): typeof servicesCluster {
  const open: ServicesCluster[] = [];
  afterEach(async () => {
    for (const { services } of open.splice(0)) for (const each of services) await each.close();
  });
  return (options) => {
    const made = servicesCluster(options);
    open.push(made);
    return made;
  };
}
