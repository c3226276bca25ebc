/**
 * Whole nodes with their links and services on the simulator's virtual clock (tests/world). Only the distances between them take
 * time: CPUs and disks are infinitely fast.
 */
import type { NodeId } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { LinkDriver } from "../../edge/link/open.ts";
import { ClusterAgent } from "../../edge/node/cluster_agent.ts";
import { type RunningNode, startNode } from "../../edge/node/start_node.ts";
import type { ServiceLimits } from "../../services/limits.ts";
import { createServices, type Services } from "../../services/services.ts";
import { testIdentity } from "./identity.ts";
import { NodeClock } from "../sim/clocks.ts";
import { Prng } from "../sim/prng.ts";
import { Buggify } from "../world/buggify.ts";
import { harmless } from "../world/datagrams.ts";
import { SimDisk } from "../world/disk.ts";
import { Loop } from "../world/loop.ts";
import { Machine } from "../world/machine.ts";
import { Network } from "../world/network.ts";
import { simulatedRuntime } from "../world/runtime.ts";

export { addressOf } from "../world/network.ts";

class NoFaults extends Buggify {
  override strikes(): null {
    return null;
  }
}

export class VirtualCluster {
  /** Called for every packet, or part of a stream, that arrives. */
  onArrival: (from: NodeId, to: NodeId, bytes: number) => void = () => {};
  readonly #nodes = new Map<NodeId, RunningNode>();
  readonly #loop = new Loop();
  readonly #services = new Map<NodeId, Services>();
  readonly #agents = new Map<NodeId, ClusterAgent>();

  #network!: Network;
  #machines!: ReadonlyMap<NodeId, Machine>;
  #boot!: (self: NodeId) => Promise<void>;

  /** The nodes' links must be those of `addressOf`. `delayMs`: one way. `isGoverned`: the configuration can change. */
  static async start(
    founding: Topology,
    delayMs: (from: NodeId, to: NodeId) => number,
    limits: Partial<ServiceLimits> = {},
    driver: LinkDriver = "udp",
    isGoverned = false,
    mtuBytes?: number,
    durability: "memory" | "sync" = "memory",
  ): Promise<VirtualCluster> {
    const cluster = new VirtualCluster();
    const [loop, prng] = [cluster.#loop, new Prng(1)];
    const buggify = new NoFaults(prng);
    const machines = new Map(founding.nodes.map(({ id }) => {
      const clock = new NodeClock({ offsetMs: 0, drift: 0, stepMs: 0, stepEveryMs: Infinity }, prng);
      const faults = { syncMinMs: 0, syncTypicalMs: 0, torn: 0, whole: 1 };
      const disk = new SimDisk(`n${id}`, faults, prng, buggify, { onSafe: () => {} });
      return [id, new Machine({ id, loop, clock, disk, prng: prng.split(`node ${id}`) })];
    }));
    const datagrams = { ...harmless, bytesMax: mtuBytes ?? harmless.bytesMax };
    const faults = { delayMinMs: 0, delayTypicalMs: 0, loss: 0, bytesPerMs: 1e9, datagrams };
    const events = {
      onArrival: (from: NodeId, to: NodeId, bytes: number) => cluster.onArrival(from, to, bytes),
    };
    const network = new Network({ loop, prng, faults, machines, buggify, events });
    for (const from of machines.keys()) {
      for (const to of machines.keys()) network.slow(from, to, delayMs(from, to));
    }
    cluster.#network = network;
    cluster.#machines = machines;
    cluster.#boot = async (self) => {
      const machine = machines.get(self)!;
      const runtime = simulatedRuntime(machine.begin(), network, { tickMs: 0, sealing: "cheap" }, buggify);
      const { clock } = runtime;
      const topology = isGoverned ? { ...founding } : founding;
      const node = await startNode({
        runtime,
        topology,
        self,
        durability,
        ...durability !== "memory" && { data: `n${self}`, hasRegistry: isGoverned },
        link: { host: `10.0.0.${self}`, port: 4000 },
        links: { driver, ...mtuBytes !== undefined && { mtuBytesMax: mtuBytes } },
        identity: testIdentity(runtime.cryptography, topology, self),
        log: () => {},
        onFatal: (error) => loop.fail(error),
      });
      cluster.#nodes.set(self, node);
      const after = (ms: number, callback: () => void): () => void =>
        clock.wakeAt(clock.now().mono + ms, callback);
      cluster.#services.set(
        self,
        createServices(node.orderer, { after, encodeCbor, decodeCbor, limits, peers: node.peers }),
      );
      if (!isGoverned) return;
      const agent = new ClusterAgent({
        runtime,
        resolved: {
          topology,
          document: null,
          self,
          advertised: {},
          durability,
          origins: [],
          serviceLimits: {},
        },
        identity: null,
        node,
        services: cluster.at(self),
        checkpoints: { makeAll: () => Promise.resolve(), forgetOthers: () => Promise.resolve() },
        keys: {},
        log: () => {},
        onRemoved: () => {},
      });
      cluster.#agents.set(self, agent);
      agent.start();
    };
    await cluster.run(() => Promise.all([...machines.keys()].map(cluster.#boot)));
    return cluster;
  }

  /** Kills the nodes, and starts them again after `meanwhile`. Call it within `run`. */
  async restart(nodes: readonly NodeId[], meanwhile: (machine: Machine) => unknown): Promise<void> {
    const machines = nodes.map((node) => this.#machines.get(node)!);
    for (const machine of machines) machine.end();
    await Promise.all(machines.map(meanwhile));
    await Promise.all(nodes.map(this.#boot));
  }

  at(node: NodeId): Services {
    return this.#services.get(node)!;
  }

  control(node: NodeId): ClusterControl {
    return this.#agents.get(node)!.control;
  }

  node(id: NodeId): RunningNode {
    return this.#nodes.get(id)!;
  }

  get ids(): readonly NodeId[] {
    return [...this.#nodes.keys()].sort((a, b) => a - b);
  }

  /** Nothing passes between these nodes and the others, until the returned function is called. */
  partition(nodes: readonly NodeId[]): () => void {
    return this.cut(nodes, this.ids.filter((node) => !nodes.includes(node)));
  }

  /** Nothing reaches these nodes or leaves them, until the returned function is called. */
  isolate(nodes: readonly NodeId[]): () => void {
    return this.cut(nodes, this.ids);
  }

  /** Nothing passes between the two sets, until the returned function is called. */
  cut(nodes: readonly NodeId[], others: readonly NodeId[]): () => void {
    const paths = nodes.flatMap((node) => others.flatMap((other) => [[node, other], [other, node]] as const));
    for (const [from, to] of paths) this.#network.cut(from, to);
    return () => paths.forEach(([from, to]) => this.#network.mend(from, to));
  }

  /** Lets virtual time pass until `act` has ended. `sleep` and `time` work only within it. */
  async run<T>(act: () => Promise<T>): Promise<T> {
    let isDone = false;
    const result = act().finally(() => isDone = true);
    result.catch(() => {});
    await this.#loop.run(Infinity, () => isDone);
    return await result;
  }

  sleep(ms: number): Promise<void> {
    return this.#loop.sleep(ms);
  }

  /** How many milliseconds `act` takes. */
  async time(act: () => Promise<unknown>): Promise<number> {
    const began = this.#loop.queue.now;
    await act();
    return this.#loop.queue.now - began;
  }
}
