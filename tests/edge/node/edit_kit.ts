/** A cluster whose operator edits the configuration files. */
import { spyOn } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { runtime } from "#runtime";
import type { CarillonError } from "../../../core/errors.ts";
import type { Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { type ClusterInput, parseCluster } from "../../../edge/cluster/regions/input.ts";
import { checkedText, readCheckedText } from "../../../edge/formats/checked_text.ts";
import { FirstConfiguration } from "../../../edge/node/membership/first_configuration.ts";
import { gateOf } from "../../../services/call/gate.ts";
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

export const key = "user/ada";
export const rightAnswers = ["get: Ada", "scan: 1", "count: 1", "watch: put", "insert: false", "txn: false"];

export function fixture(name: string): string {
  return readFileSync(new URL(`../../data/${name}`, import.meta.url), "utf8").trim();
}

/** Changes the `members` file of a directory. A field that is undefined is removed. */
export function rewriteMembers(directory: string, fields: object): void {
  const found = readCheckedText(readFileSync(`${directory}/members`), runtime.crc32)!;
  writeFileSync(`${directory}/members`, checkedText({ ...found, ...fields }, runtime.crc32));
}

/** Nodes that start meanwhile neither store nor await a configuration. */
export function withoutFounding(): Disposable {
  const spies = [
    spyOn(FirstConfiguration.prototype, "start").mockImplementation(() => {}),
    spyOn(FirstConfiguration.prototype, "found").mockResolvedValue(),
  ];
  return { [Symbol.dispose]: () => spies.forEach((spy) => spy.mockRestore()) };
}

export class Site implements AsyncDisposable {
  cluster!: Cluster;
  /** The last reason for which each node has stopped. */
  readonly crashes = new Map<string, CarillonError>();
  #nodes: ClusterInput["nodes"] = [];

  static async start(count: number, file: File, options: ClusterOptions = {}): Promise<Site> {
    const site = await Site.open(count, file, options);
    await site.cluster.settled();
    return site;
  }

  /** A cluster that runs from its files, with the directories that 0.5.0 leaves. Its nodes are upgraded when they restart. */
  static async startFromFiles(count: number, file: File, options: ClusterOptions = {}): Promise<Site> {
    using _ = withoutFounding();
    const site = await Site.open(count, file, options);
    const { cluster } = site;
    for (const node of cluster.names) gateOf(cluster.at(node).context).open();
    await cluster.settled();
    await until(
      "the disks are confirmed",
      () => cluster.ids.every((node) => cluster.running(node).standing === "trusted"),
    );
    for (const node of cluster.names) rewriteMembers(cluster.directory(node), { isUnconfirmed: undefined });
    return site;
  }

  /** Does not wait for the cluster to form. */
  static async open(count: number, file: File, options: ClusterOptions = {}): Promise<Site> {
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

  /** What each way to read or write the key says at the node. All calls begin before it has heard from a peer. */
  async answersAt(name: string): Promise<string[]> {
    const node = this.cluster.node(name);
    const [{ kv }, range, options] = [node, { prefix: "user/" }, { timeoutMs: 3_000 }];
    const firstEvent = async (): Promise<string> => {
      const stop = new AbortController();
      void this.cluster.sleep(options.timeoutMs).then(() => stop.abort());
      for await (const { kind } of kv.watch(range, { signal: stop.signal })) return kind;
      throw new Error("The watch has ended");
    };
    const results = await Promise.allSettled([
      kv.get(key, options).then((entry) => `get: ${entry?.text()}`),
      kv.scan({ ...range, ...options }).then(({ entries }) => `scan: ${entries.length}`),
      kv.count({ ...range, ...options }).then(({ count }) => `count: ${count}`),
      firstEvent().then((kind) => `watch: ${kind}`),
      kv.insert(key, "another", options).then(({ ok }) => `insert: ${ok}`),
      node.txn().check(key, null).put(key, "another").put("z", "1").commit(options)
        .then(({ ok }) => `txn: ${ok}`),
    ]);
    return results.flatMap((result) => result.status === "fulfilled" ? result.value : []);
  }

  versionAt(node: string): number {
    return this.cluster.control(node).config().version;
  }

  async untilStored(...nodes: readonly string[]): Promise<void> {
    await until("the configuration is stored", () => nodes.every((node) => this.versionAt(node) > 0));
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
