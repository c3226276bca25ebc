/**
 * A cluster of whole nodes in a simulation, each on its own machine. It joins the simulation that the test runs in, or
 * has its own. Methods take a node's id or name.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Millis, NodeId } from "../../core/ids.ts";
import { groupById, type NodeSpec, type Topology } from "../../core/topology.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import { type Internals, openNode } from "../../edge/node/open.ts";
import { isRemoval } from "../../edge/node/resolve.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { sleep } from "../../edge/util/timer.ts";
import { type CarillonHandle, type CarillonWithAdmin, type NodeOptions, open } from "../../mod.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import type { PeerTransport } from "../../services/call/peers/transport.ts";
import { catalogGroup } from "../../services/log/catalog_calls.ts";
import { isWorthwhile } from "../../services/log/catalog_move.ts";
import type { Services } from "../../services/services.ts";
import { type Machine, runningProcess } from "../world/machine.ts";
import { onMark } from "./marks.ts";
import { newKeyRing, type NodeKeyRing } from "./node_keys.ts";
import type { PeerNetwork } from "./peer_network.ts";
import { freePorts } from "./ports.ts";
import { type Ended, type RunOptions, runProgram } from "./program.ts";
import { Simulation, type SimulationOptions } from "./simulation/simulation.ts";
import { until } from "./until.ts";

export type Node = NodeId | string;
type Send = PeerTransport["send"];

export interface Paused {
  readonly node: NodeId;
  resume(): void;
}

/** In virtual time. */
const markTimeoutMs: Millis = 60_000;

export interface ClusterOptions
  extends Pick<Internals, "balance" | "limits" | "serviceLimits" | "segmentBytes"> {
  /** One way. With it, only distances take time in the cluster's own simulation: CPUs and disks are infinitely fast. */
  readonly delayMs?: (from: NodeId, to: NodeId) => Millis;
  /** Default `memory`. Otherwise each node has a `directory`. */
  readonly durability?: NodeOptions["durability"];
  /** The nodes' files are in their machines' simulated disks instead of a `directory`, for `cutPower`. */
  readonly hasPageCache?: boolean;
  readonly options?: (name: string) => Partial<NodeOptions>;
  /** Wraps each node's runtime, to observe what passes through it. */
  readonly runtime?: (runtime: Runtime) => Runtime;
  /** Carries peer calls in place of the links, to record them and fail them one by one. */
  readonly peers?: PeerNetwork | undefined;
  /** For the cluster's own simulation. With false, nodes use real time and real sockets, and there are no faults. */
  readonly simulation?: SimulationOptions | false;
}

export class Cluster implements AsyncDisposable {
  /** As it was founded. */
  readonly topology: Topology;
  /** The log messages of all nodes, each after its node's name. */
  readonly notices: string[] = [];
  readonly #options: ClusterOptions;
  readonly #ring: NodeKeyRing;
  readonly #root = mkdtempSync(join(tmpdir(), "carillon-cluster-"));
  readonly #nodes = new Map<NodeId, LocalNode>();
  readonly #machines = new Map<NodeId, Machine>();
  readonly #senders = new Map<NodeId, Send>();
  readonly #clients: CarillonWithAdmin[] = [];
  readonly #markListeners: (() => void)[] = [];
  readonly #simulation: Simulation | null = Simulation.current;
  readonly #ownsSimulation: boolean;

  private constructor(topology: Topology, options: ClusterOptions, ownsSimulation: boolean) {
    this.topology = topology;
    this.#options = options;
    this.#ownsSimulation = ownsSimulation;
    this.#ring = newKeyRing(this.names);
    if (this.#simulation === null) return;
    for (const id of this.ids) this.#machines.set(id, this.#simulation.machine());
    for (const [from, a] of this.#machines) {
      for (const [to, b] of this.#machines) {
        this.#simulation.network.slow(a.id, b.id, options.delayMs?.(from, to) ?? 0);
      }
    }
  }

  /** Gives the nodes their addresses. Resolves when all listen, which is before they are `ready`. */
  static async start(founding: Topology, options: ClusterOptions = {}): Promise<Cluster> {
    const ownsSimulation = Simulation.current === null && options.simulation !== false;
    if (ownsSimulation) new Simulation({ ...options.delayMs && { stepMs: 0 }, ...options.simulation });
    const ports = await freePorts(2 * founding.nodes.length);
    const nodes = founding.nodes.map((node, at) => ({
      ...node,
      link: `127.0.0.1:${ports[2 * at]}`,
      http: `http://127.0.0.1:${ports[2 * at + 1]}`,
    }));
    const cluster = new Cluster({ ...founding, nodes }, options, ownsSimulation);
    try {
      await cluster.open(...cluster.ids);
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
    return cluster;
  }

  get ids(): readonly NodeId[] {
    return this.topology.nodes.map(({ id }) => id);
  }

  get names(): readonly string[] {
    return this.topology.nodes.map(({ name }) => name);
  }

  // ── Calling a node ───────────────────────────────────────────────────────────────────────────────────────

  /** The embedded interface. */
  node(node: Node): LocalNode {
    return this.#nodes.get(this.#spec(node).id)!;
  }

  at(node: Node): Services {
    return this.node(node).components.services;
  }

  /** The core with its journal and links. */
  running(node: Node): RunningNode {
    return this.node(node).components.node;
  }

  control(node: Node): ClusterControl {
    return this.node(node).components.agent.control;
  }

  /** For `fetch` and `open`. */
  url(node: Node): string {
    return this.#spec(node).http;
  }

  /** An HTTP client of this node alone. It is closed with the cluster. */
  async client(node: Node, token?: string): Promise<CarillonHandle> {
    const client = await open(this.url(node), token === undefined ? {} : { token });
    this.#clients.push(client);
    return client;
  }

  /** Runs a command against the node. */
  carillon(node: Node, args: readonly string[], options: RunOptions = {}): Promise<Ended> {
    return runProgram(args, { ...options, env: { CARILLON_URL: this.url(node), ...options.env } });
  }

  // ── Starting and stopping ────────────────────────────────────────────────────────────────────────────────

  /** Starts nodes that have been stopped or killed. */
  async open(...nodes: readonly Node[]): Promise<void> {
    await Promise.all(nodes.map((node) => this.#open(this.#spec(node))));
  }

  /** Resolves when each of the nodes has a coordinator for all its groups. Default: all nodes. */
  async ready(...nodes: readonly Node[]): Promise<void> {
    await Promise.all((nodes.length > 0 ? nodes : this.ids).map((node) => this.node(node).ready(45_000)));
  }

  /** Resolves when all nodes are ready, and know that all have this command level, and have moved the catalog if that is due. */
  async settled(level: number = currentLevel): Promise<void> {
    await this.ready();
    await until(
      `all nodes have command level ${level}`,
      () => this.ids.every((node) => this.at(node).commandLevel() === level),
    );
    await until(
      "the catalog has moved, if that is due",
      () => this.ids.every((node) => !awaitsCatalog(this.at(node))),
    );
  }

  /** Stops nodes in an orderly way. */
  async stop(...nodes: readonly Node[]): Promise<void> {
    await Promise.all(nodes.map((node) => this.node(node)?.close()));
  }

  /** Like `kill -9`. Calls of their embedded interfaces never settle. */
  kill(...nodes: readonly Node[]): void {
    for (const node of nodes) this.#simulation!.kill(this.machine(node));
  }

  /** Kills the nodes, which lose everything that they have not synced. Needs `hasPageCache`. */
  cutPower(...nodes: readonly Node[]): void {
    this.kill(...nodes);
    for (const { disk } of nodes.map((node) => this.machine(node))) {
      disk.faults = { ...disk.faults, torn: 0, whole: 0 };
      disk.losePower();
    }
  }

  /** Kills the nodes, and starts them again after `meanwhile`. */
  async restart(nodes: readonly Node[], meanwhile: (directory: string) => unknown = () => {}): Promise<void> {
    this.kill(...nodes);
    await Promise.all(nodes.map((node) => meanwhile(this.directory(node))));
    await this.open(...nodes);
  }

  /** Like SIGSTOP, until the returned function is called. */
  pause(node: Node): () => void {
    this.machine(node).pause();
    return () => this.machine(node).resume();
  }

  /**
   * Pauses the first of these nodes (default: all) that reaches the mark, at the end of its current event. The caller can
   * then kill it, or cut or slow its network or disk, before it does anything else.
   */
  pauseAt(mark: string, nodes: readonly Node[] = this.ids): Promise<Paused> {
    const { loop, loop: { queue } } = this.#simulation!.time;
    return new Promise((resolve, reject) => {
      const timeout = queue.after(markTimeoutMs, () => {
        stop();
        reject(new Error(`No node has reached "${mark}" within ${markTimeoutMs} ms`));
      });
      const unlisten = onMark((name) => {
        const node = nodes.find((one) => this.machine(one) === runningProcess(loop)?.machine);
        if (name !== mark || node === undefined) return;
        stop();
        const resume = this.pause(node);
        queue.after(0, () => resolve({ node: this.#spec(node).id, resume }));
      });
      const stop = (): void => {
        unlisten();
        queue.cancel(timeout);
      };
      this.#markListeners.push(stop);
    });
  }

  /** A real directory. */
  directory(node: Node): string {
    return join(this.#root, this.#spec(node).name);
  }

  /** Its `clock` can be stepped, and its `disk` made `full` or slow. */
  machine(node: Node): Machine {
    return this.#machines.get(this.#spec(node).id)!;
  }

  // ── The network ──────────────────────────────────────────────────────────────────────────────────────────

  /** Nothing passes between these nodes and the others, until the returned function is called. */
  partition(nodes: readonly Node[]): () => void {
    const inside = nodes.map((node) => this.#spec(node).id);
    return this.cut(inside, this.ids.filter((node) => !inside.includes(node)));
  }

  /** The same, but they do not reach each other either. Clients still reach them. */
  isolate(nodes: readonly Node[]): () => void {
    return this.cut(nodes, this.ids);
  }

  /** Nothing passes between the two sets, until the returned function is called. */
  cut(nodes: readonly Node[], others: readonly Node[]): () => void {
    const repairs = [this.cutOneWay(nodes, others), this.cutOneWay(others, nodes)];
    return () => repairs.forEach((repair) => repair());
  }

  /** Adds to the delay of all packets from `senders` to `receiver`. */
  slow(senders: readonly Node[], receiver: Node, byMs: Millis): void {
    const to = this.machine(receiver).id;
    for (const node of senders) this.#simulation!.network.slow(this.machine(node).id, to, byMs);
  }

  cutOneWay(senders: readonly Node[], receivers: readonly Node[]): () => void {
    const { network } = this.#simulation!;
    const [near, far] = [senders, receivers].map((side) => side.map((node) => this.machine(node).id));
    const paths = near!.flatMap((a) => far!.map((b) => [a, b] as const));
    for (const [from, to] of paths) network.cut(from, to);
    return () => paths.forEach(([from, to]) => network.mend(from, to));
  }

  /** From now on, calls back for every packet, or part of a stream, that one node receives from another. */
  onArrival(callback: (from: NodeId, to: NodeId, bytes: number) => void): void {
    const nodes = new Map([...this.#machines].map(([node, { id }]) => [id, node]));
    this.#simulation!.onArrival = (from, to, bytes) => {
      if (nodes.has(from) && nodes.has(to)) callback(nodes.get(from)!, nodes.get(to)!, bytes);
    };
  }

  /** Passes the node's peer calls through `wrap`, until it restarts or the returned function is called. */
  interceptPeerCalls(node: Node, wrap: (send: Send) => Send): () => void {
    const { id } = this.#spec(node);
    const send = this.#senders.get(id)!;
    this.#senders.set(id, wrap(send));
    return () => void this.#senders.set(id, send);
  }

  // ── Time ─────────────────────────────────────────────────────────────────────────────────────────────────

  sleep(ms: Millis): Promise<void> {
    return this.#simulation?.time.loop.sleep(ms) ?? sleep(runtime.clock, ms);
  }

  /** How many milliseconds `act` takes, to the microsecond. */
  async time(act: () => Promise<unknown>): Promise<Millis> {
    const { time } = this.#simulation!;
    const began = time.now;
    await act();
    return Math.round(1_000 * (time.now - began)) / 1_000;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const stop of this.#markListeners) stop();
    await Promise.all(this.#clients.map((client) => client.close()));
    if (this.#simulation === null) await this.stop(...this.ids);
    else this.kill(...this.ids);
    if (this.#ownsSimulation) this.#simulation![Symbol.dispose]();
    wipe(this.#root);
  }

  async #open({ id, name, http }: NodeSpec): Promise<void> {
    const {
      delayMs: _,
      durability = "memory",
      hasPageCache,
      options,
      runtime: wrap,
      simulation: __,
      peers: network,
      ...internals
    } = this.#options;
    const given: NodeOptions = {
      self: name,
      keys: this.#ring.keys,
      privateKey: this.#ring.privateKeyOf(name),
      http: { host: "127.0.0.1", port: Number(new URL(http).port) },
      ...durability !== "memory" && { durability, data: this.directory(id) },
      readyWithinMs: 0,
      onNotice: (message) => this.notices.push(`${name}: ${message}`),
      onCrash: (error) => {
        if (!isRemoval(error)) throw error;
      },
      ...options?.(name),
    };
    let on = runtime;
    if (this.#simulation !== null) {
      const process = this.machine(id).begin();
      on = this.#simulation.runtimeOf(process);
      if (hasPageCache) on = { ...on, openDisk: () => Promise.resolve(process.machine.disk.open(process)) };
    }
    const onRecovered = ({ peers }: RunningNode): void => {
      Object.assign(peers, network?.of(id));
      this.#senders.set(id, peers.send);
      peers.send = (...request) => this.#senders.get(id)!(...request);
    };
    this.#nodes.set(
      id,
      await openNode(given, wrap?.(on) ?? on, { ...internals, topology: this.topology, onRecovered }),
    );
  }

  #spec(node: Node): NodeSpec {
    return this.topology.nodes.find(({ id, name }) => node === id || node === name)!;
  }
}

function awaitsCatalog({ context }: Services): boolean {
  const { orderer: { topology }, replicas: { firstGroup } } = context;
  return topology.meta !== undefined && firstGroup !== undefined && catalogGroup(context) !== undefined &&
    isWorthwhile(topology, groupById(topology, firstGroup));
}

/** Removes a node's data, as if its disk had been replaced. */
export function wipe(directory: string): void {
  rmSync(directory, { recursive: true, force: true });
}
