/** A cluster whose operator edits the configuration files. */
import { expect } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { reasonOf } from "../../../core/reasons.ts";
import type { Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

export type File = Partial<ClusterInput>;

export const whole: File = { groups: [{ name: "main", keys: [{}] }] };

export function splitAt(bound: string, main = {}, second = {}): File {
  return {
    groups: [{ name: "main", keys: [{ to: bound }], ...main }, {
      name: "second",
      keys: [{ from: bound }],
      ...second,
    }],
  };
}

export class Site implements AsyncDisposable {
  cluster!: Cluster;
  /** The last reason for which each node has stopped. */
  readonly crashes = new Map<string, CarillonError>();
  #nodes: ClusterInput["nodes"] = [];

  static async start(count: number, file: File, options: ClusterOptions = {}): Promise<Site> {
    const site = new Site();
    site.#nodes = file.nodes ?? Array.from({ length: count }, (_, at) => ({ name: `n${at + 1}` }));
    site.cluster = await Cluster.start(site.#parsed(file), {
      durability: "sync",
      delayMs: () => 1,
      segmentBytes: 1 << 18,
      ...options,
      options: (name) => ({
        ...options.options?.(name),
        onCrash: (error) => void site.crashes.set(name, error as CarillonError),
      }),
    });
    site.#nodes = site.cluster.topology.nodes;
    await site.cluster.settled();
    await site.cluster.sleep(500);
    return site;
  }

  /** Kills the nodes, so that their last writes are only in the journal. Resolves to the refusal of a start, if any. */
  async edit(
    file: File,
    nodes = this.cluster.names,
    meanwhile?: (directory: string) => void,
  ): Promise<CarillonError | undefined> {
    Object.assign(this.cluster, { topology: this.#parsed(file) });
    for (const node of nodes) this.crashes.delete(node);
    return await this.cluster.restart(nodes, meanwhile).then(
      () => undefined,
      (error: CarillonError) => error,
    );
  }

  async refusalOf(node: string): Promise<CarillonError> {
    return (await until(`${node} refuses`, () => this.crashes.get(node)))!;
  }

  read(node: string, key: string): Promise<string> {
    return this.cluster.node(node).kv.get(key, { timeoutMs: 1_000 }).then(
      (entry) => entry?.text() ?? "absent",
      () => "unavailable",
    );
  }

  async follow(refusal: unknown): Promise<void> {
    for (const command of reasonOf(refusal)!.next!.split(" && ")) {
      const { code, stderr } = await this.cluster.carillon("n1", command.split(" ").slice(1));
      expect([command, code, code && stderr]).toEqual([command, 0, 0]);
    }
  }

  async ownerOf(key: string): Promise<string | undefined> {
    const { groups } = await this.cluster.node("n1").status();
    return groups.find(({ keys }) => keys.some(({ from, to }) => from <= key && (to === null || key < to)))
      ?.name;
  }

  async goals(node: string): Promise<string[]> {
    return (await this.cluster.node(node).components.agent.unmet.gather()).unmet.map(({ kind }) => kind);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster[Symbol.asyncDispose]();
  }

  #parsed(file: File): Topology {
    return withMeta(parseCluster({ ...file, nodes: this.#nodes }));
  }
}
