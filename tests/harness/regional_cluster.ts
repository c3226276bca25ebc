/**
 * Whole nodes in this process, in regions that each have one group of their name. Only a region's own nodes have a role in its
 * group, so no node has all groups. The group owns the keys from `region/` up to the next region's, and the first owns all
 * before. Nodes are named `eu1`, `eu2` and so on.
 */
import type { TopologyInput } from "../../core/topology.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import { openNode } from "../../edge/node/open.ts";
import { type CarillonWithAdmin, type NodeOptions, open } from "../../mod.ts";
import { newKeyRing, type NodeKeyRing } from "./node_keys.ts";
import { freePorts } from "./ports.ts";
import { Relay } from "./relay.ts";
import { until } from "./until.ts";
import { runtime } from "#runtime";

type Groups = NonNullable<TopologyInput["groups"]>;

export interface RegionalOptions {
  /** The number of nodes in each region. Default: one each in ap, eu and us. A group needs three to survive a failure. */
  readonly regions?: Readonly<Record<string, number>>;
  /** Adds the node `all`, in a region of its own, which replicates every group and votes in none. */
  readonly hasWitness?: boolean;
  /** Passes the links through a relay, which can cut and delay them. */
  readonly hasRelay?: boolean;
  /** Changes the groups. */
  readonly groups?: (groups: Groups) => Groups;
  readonly topology?: Pick<TopologyInput, "merge">;
  readonly options?: (name: string) => Partial<NodeOptions>;
}

export class RegionalCluster implements AsyncDisposable {
  readonly topology: TopologyInput;
  #relay: Relay | null = null;
  readonly #nodes = new Map<string, LocalNode>();
  readonly #clients: CarillonWithAdmin[] = [];
  readonly #ring: NodeKeyRing;
  readonly #options: RegionalOptions;

  private constructor(topology: TopologyInput, options: RegionalOptions) {
    this.topology = topology;
    this.#options = options;
    this.#ring = newKeyRing(this.names);
  }

  /** Resolves when all nodes know that all run this release, and can look up logs. */
  static async start(options: RegionalOptions = {}): Promise<RegionalCluster> {
    const { regions: sizes = { ap: 1, eu: 1, us: 1 }, hasWitness = false } = options;
    const regions = Object.keys(sizes).sort();
    const namesIn = (region: string): string[] =>
      Array.from({ length: sizes[region]! }, (_, at) => region + (at + 1));
    const witness = hasWitness ? ["all"] : [];
    const placed = [
      ...regions.flatMap((region) => namesIn(region).map((name) => ({ name, region }))),
      ...witness.map((name) => ({ name, region: name })),
    ];
    const ports = await freePorts(2 * placed.length);
    const nodes = placed.map((node, at) => ({
      ...node,
      link: `127.0.0.1:${ports[2 * at]}`,
      http: `http://127.0.0.1:${ports[2 * at + 1]}`,
    }));
    const groups = regions.map((name, at) => ({
      name,
      acceptors: namesIn(name),
      learners: [...namesIn(name), ...witness],
      proposers: [...namesIn(name), ...witness],
      keys: [{
        from: at === 0 ? "" : `${name}/`,
        to: at + 1 < regions.length ? `${regions[at + 1]}/` : null,
      }],
    }));
    const topology = { ...options.topology, nodes, groups: options.groups?.(groups) ?? groups };
    const cluster = new RegionalCluster(topology, options);
    try {
      if (options.hasRelay) {
        cluster.#relay = await Relay.start(new Map(nodes.map(({ name }, at) => [name, ports[2 * at]!])));
      }
      await Promise.all(cluster.names.map((name) => cluster.open(name)));
      await Promise.all(cluster.names.map((name) => cluster.ready(name)));
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
    return cluster;
  }

  get names(): readonly string[] {
    return this.topology.nodes.map(({ name }) => name);
  }

  /** Needs `hasRelay`. To the others, a node that it isolates looks like a machine that has lost power. */
  get relay(): Relay {
    return this.#relay!;
  }

  /** The embedded interface of a running node. */
  node(name: string): LocalNode {
    return this.#nodes.get(name)!;
  }

  url(name: string): string {
    return this.topology.nodes.find((node) => node.name === name)!.http!;
  }

  /** An HTTP client of this node alone. It is closed with the cluster. */
  async client(name: string, token?: string): Promise<CarillonWithAdmin> {
    const client = await open(this.url(name), token === undefined ? {} : { token });
    this.#clients.push(client);
    return client;
  }

  /** Starts a node, also one that has been stopped. Without the option `data`, it has then lost everything. */
  async open(name: string): Promise<void> {
    const relay = this.#relay;
    const nodes = this.topology.nodes.map((node) =>
      relay === null || node.name === name
        ? node
        : { ...node, link: `127.0.0.1:${relay.port(name, node.name)}` }
    );
    const node = await openNode({
      topology: { ...this.topology, nodes },
      self: name,
      keys: this.#ring.keys,
      privateKey: this.#ring.privateKeyOf(name),
      http: { host: "127.0.0.1", port: Number(new URL(this.url(name)).port) },
      ...this.#options.options?.(name),
    }, runtime);
    this.#nodes.set(name, node);
  }

  async ready(name: string): Promise<void> {
    const node = this.node(name);
    await node.ready(45_000);
    await until(
      `${name} knows that all nodes are upgraded`,
      async () => (await node.status()).commandLevel === 3,
    );
    await node.logs();
  }

  /** Stops nodes in an orderly way. */
  async stop(...names: readonly string[]): Promise<void> {
    await Promise.all(names.map((name) => this.#nodes.get(name)?.close()));
    for (const name of names) this.#nodes.delete(name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    this.#relay?.heal();
    await this.stop(...this.names);
    await this.#relay?.[Symbol.asyncDispose]();
  }
}
