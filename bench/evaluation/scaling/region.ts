/** One region with `shards = "auto"` that starts with three nodes, and grows by invitations alone. */
import { CarillonError } from "../../../core/errors.ts";
import { type CarillonWithAdmin, open } from "../../../mod.ts";
import { freePorts, RealCluster, RealNode } from "../../../tests/harness/real_cluster.ts";
import { callAll } from "../../load/callers.ts";

export const tenants = 240;
export const keys = 50 * tenants;
export const valueBytes = 100;

const name = "fra";
const value = "v".repeat(valueBytes);
/** For the new shards to be created and filled. */
const growthMsMax = 300_000;

export interface Host {
  readonly dir: string;
  /** Starts a Carillon node. */
  readonly command: readonly string[];
}

export const operations = ["put", "get"] as const;
export type Operation = typeof operations[number];

/** Keys, and the nodes that have them. */
export interface Shard {
  readonly keys: readonly string[];
  readonly urls: readonly string[];
}

/** Consecutive keys are of distant tenants, so any few hundred calls cover all shards evenly. */
export const allKeys: readonly string[] = Array.from({ length: keys }, (_, number) => {
  const tenant = number * 149 % tenants;
  return `${name}/t${String(tenant).padStart(3, "0")}/${Math.floor(number / tenants)}`;
});

export async function call({ kv }: CarillonWithAdmin, operation: Operation, key: string): Promise<void> {
  if (operation === "put") await kv.put(key, value);
  else if (await kv.get(key) === null) throw new Error(`Cannot measure: the key ${key} is lost`);
}

export class Region implements AsyncDisposable {
  readonly #cluster: RealCluster;
  readonly #command: readonly string[];
  readonly #client: CarillonWithAdmin;

  private constructor(cluster: RealCluster, command: readonly string[], client: CarillonWithAdmin) {
    this.#cluster = cluster;
    this.#command = command;
    this.#client = client;
  }

  /** Writes the keys to three nodes, invites the others, and waits until the region has rearranged itself. */
  static async start({ dir, command }: Host, size: number): Promise<Region> {
    await using stack = new AsyncDisposableStack();
    const policy = `[regions.${name}]\nshards = "auto"`;
    const cluster = stack.use(
      await RealCluster.start({ parent: dir, command, regions: [name, name, name], groups: [policy] }),
    );
    const region = new Region(cluster, command, stack.use(await open(cluster.nodes[0]!.url)));
    await callAll(keys, (number) => retried(() => call(region.#client, "put", allKeys[number]!)), 256);
    while (cluster.nodes.length < size) await region.#invite();
    await region.#settled();
    stack.move();
    return region;
  }

  get nodes(): readonly RealNode[] {
    return this.#cluster.nodes;
  }

  async shards(): Promise<Shard[]> {
    const { regions = [], groups } = await retried(() => this.#client.admin.config());
    return regions.find((region) => region.name === name)!.groups.map((shard) => {
      const { keys: ranges, acceptors } = groups.find((group) => group.name === shard)!;
      return {
        keys: allKeys.filter((key) =>
          ranges.some(({ from, to }) => key >= from && (to === null || key < to))
        ),
        urls: this.nodes.filter(({ name }) => acceptors.includes(name)).map(({ url }) => url),
      };
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#client.close();
    await this.#cluster[Symbol.asyncDispose]();
  }

  async #invite(): Promise<void> {
    const { nodes, directory } = this.#cluster;
    const node = new RealNode(
      `n${nodes.length + 1}`,
      await freePorts(2) as [number, number],
      directory,
      this.#command,
    );
    const [http, link] = [`127.0.0.1:${node.httpPort}`, `127.0.0.1:${node.linkPort}`];
    const { invitation } = await retried(() =>
      this.#client.admin.inviteNode(node.name, { region: name, link, http: node.url })
    );
    node.args = ["--node.data", node.directory, "--listen.http", http, "--listen.link", link];
    node.env = { CARILLON_INVITATION: invitation! };
    nodes.push(node);
    node.start();
    await node.ready();
  }

  async #settled(): Promise<void> {
    const { admin } = this.#client;
    const shards = Math.floor(this.nodes.length / 3);
    for (const end = performance.now() + growthMsMax;; await Bun.sleep(1_000)) {
      const { pending, moves = [] } = await retried(() => admin.config());
      const sizes = (await this.shards()).map(({ keys }) => keys.length);
      if (pending.length + moves.length === 0 && sizes.length === shards && !sizes.includes(0)) return;
      if (performance.now() < end) continue;
      const reports = (await admin.balance()).map(({ description }) => description);
      throw new Error(
        `Cannot measure ${this.nodes.length} nodes: after ${growthMsMax / 1_000} s, the shards have ${
          sizes.join(", ")
        } keys. ${reports.join(" ")}`,
      );
    }
  }
}

/** A region that is changing, on a busy machine, may refuse a call for a moment. */
export async function retried<T>(act: () => Promise<T>): Promise<T> {
  for (let tries = 1;; tries++) {
    try {
      return await act();
    } catch (error) {
      if (!(error instanceof CarillonError && error.retryable) || tries === 20) throw error;
      await Bun.sleep(500);
    }
  }
}
