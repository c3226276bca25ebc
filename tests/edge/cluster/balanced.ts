/** A region with shards on virtual time, whose CPU time a test controls. */
import { ownerOf } from "../../../core/key_ranges.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import type { NewRegion } from "../../../edge/cluster/regions/arguments.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { heldAtLevel } from "../../harness/held.ts";
import { nodesIn } from "./regional.ts";

export const tenant = (at: number) => `fra/t${String(at).padStart(4, "0")}/`;

export class Balanced implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly #cpuSeconds: Map<string, number>;

  private constructor(cluster: Cluster, cpuSeconds: Map<string, number>) {
    this.cluster = cluster;
    this.#cpuSeconds = cpuSeconds;
  }

  /** The regions have no shards yet. */
  static async start(
    counts: Record<string, number>,
    options: ClusterOptions = {},
    heldLevel?: number,
  ): Promise<Balanced> {
    const regions = Object.keys(counts).map((name) => ({ name }));
    const cpuSeconds = new Map<string, number>();
    const held = heldLevel === undefined ? {} : heldAtLevel(heldLevel);
    let opening = "";
    const cluster = await Cluster.start(withMeta(parseCluster({ nodes: nodesIn(counts), regions })), {
      delayMs: () => 0.2,
      ...held,
      ...options,
      options(name) {
        opening = name;
        return options.options?.(name) ?? {};
      },
      runtime(runtime) {
        const name = opening;
        return {
          ...held.runtime?.(runtime) ?? runtime,
          resources: { ...runtime.resources, mainThreadSeconds: () => cpuSeconds.get(name) ?? 0 },
        };
      },
    });
    await cluster.settled(heldLevel);
    return new Balanced(cluster, cpuSeconds);
  }

  get node() {
    return this.cluster.node("fra-1");
  }

  get topology() {
    return this.node.components.topology;
  }

  ownerOf(key: string): string {
    return ownerOf(this.topology.groups, key)!.name;
  }

  async set(update: Omit<NewRegion, "prefix" | "group">): Promise<void> {
    await this.node.admin.setRegion("fra", update);
  }

  /** Returns the keys. */
  async write(tenants: number, keysEach: number): Promise<string[]> {
    const keys = Array.from(
      { length: tenants * keysEach },
      (_, at) => tenant(at % tenants) + Math.floor(at / tenants),
    );
    for (let at = 0; at < keys.length; at += 500) {
      await Promise.all(keys.slice(at, at + 500).map((key) => this.node.kv.put(key, key)));
    }
    return keys;
  }

  /** The number of the keys that each shard owns. */
  shares(keys: readonly string[]): Record<string, number> {
    const shares: Record<string, number> = {};
    for (const owner of keys.map((key) => this.ownerOf(key))) shares[owner] = (shares[owner] ?? 0) + 1;
    return shares;
  }

  /** Charges the nodes of the key's shard. */
  charge(key: string, seconds: number): void {
    for (const { id, name } of this.topology.nodes) {
      if (!ownerOf(this.topology.groups, key)!.learners.includes(id)) continue;
      this.#cpuSeconds.set(name, (this.#cpuSeconds.get(name) ?? 0) + seconds);
    }
  }

  async report(at = "fra-1") {
    return (await this.cluster.node(at).admin.balance())[0]!;
  }

  async until(what: string, condition: () => unknown, withinMs = 30_000): Promise<void> {
    for (let waitedMs = 0; !await condition(); waitedMs += 100) {
      if (waitedMs > withinMs) throw new Error(`Timed out: ${what}; ${JSON.stringify(await this.report())}`);
      await this.cluster.sleep(100);
    }
  }

  /** Resolves when this many shards own keys, and nothing is pending. */
  filled(shards: number): Promise<void> {
    return this.until(`${shards} shards are filled`, async () => {
      const { groups, pending, moves = [] } = await this.node.admin.config();
      const filled = groups.filter(({ name, keys }) => name.startsWith("fra") && keys.length > 0);
      return filled.length === shards && pending.length + moves.length === 0;
    });
  }

  /** The number of key moves so far. */
  get moves(): number {
    return (this.topology as { moves?: number }).moves ?? 0;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster[Symbol.asyncDispose]();
  }
}
