/** Tenants with a home region each, on real nodes in three regions. All costs are the CPU time of all nodes. */
import { rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { rangesMaxHeader } from "../../edge/cluster/document/range_lists.ts";
import {
  CarillonError,
  type CarillonWithAdmin,
  type ClusterConfig,
  open,
  type Placement,
} from "../../mod.ts";
import type { RealNode } from "../../tests/harness/real_cluster.ts";
import { Regions } from "../../tests/harness/regions.ts";
import { until } from "../../tests/harness/until.ts";
import { callAll } from "../load/callers.ts";
import { progress } from "../report/results.ts";
import { percentile, sum } from "../report/statistics.ts";
import { cpuMeter, cpuSeconds, memoryBytes } from "../systems/processes.ts";

/** The last one begins with all tenants' keys. */
const homes = ["fra", "iad", "sin"] as const;
const keysEach = 3;
const value = "v".repeat(100);
const patient = { timeoutMs: 600_000 };
/** Concurrent calls. A move takes seconds between regions, and a cluster allows 1024 unfinished jobs. */
const placers = 768;
const triesMax = 10;

type Client = CarillonWithAdmin & Placement;

export interface TenantsOptions {
  readonly command: readonly string[];
  readonly parent: string;
  /** In each region. */
  readonly nodesEach: number;
}

/** Scatters the tenants, so that later ones lie between earlier ones. */
function prefixOf(tenant: number): string {
  return `tenant/${(Math.imul(tenant, 0x9e3779b1) >>> 0).toString(16).padStart(8, "0")}/`;
}

/** The ranges that a group has once this many tenants are placed, in TOML. */
function keysOf(home: string, tenants: number): string {
  const starts: [from: string, home: string][] = [
    ["", homes[0]],
    ...homes.slice(1).map((name): [string, string] => [`${name}/`, name]),
  ];
  const last = homes.at(-1)!;
  for (let tenant = 0; tenant < tenants; tenant++) {
    const [prefix, its] = [prefixOf(tenant), homes[tenant % homes.length]!];
    if (its !== last) starts.push([prefix, its], [`${prefix.slice(0, -1)}0`, last]);
  }
  starts.sort(([a], [b]) => a < b ? -1 : 1);
  const ranges = starts.flatMap(([from, owner], at) =>
    owner !== home
      ? []
      : `{ from = "${from}"${at + 1 < starts.length ? `, to = "${starts[at + 1]![0]}"` : ""} }`
  );
  return `[${ranges.join(", ")}]`;
}

/** The calls of one tenant, whose home is Frankfurt. `n` counts them. */
export const calls = {
  put: ({ kv }: Client, prefix: string, n: number) => kv.put(`${prefix}${n % keysEach}`, value, patient),
  scan: ({ kv }: Client, prefix: string) => kv.scan({ prefix, ...patient }),
  async watch({ kv }: Client, prefix: string): Promise<void> {
    for await (const change of kv.watch({ prefix })) if (change.kind === "caught-up") return;
  },
};

export class Tenants implements AsyncDisposable {
  /** The number of tenants that have been placed. */
  size = 0;
  #filled = 0;
  readonly #options: TenantsOptions;
  readonly #regions: Regions;
  /** One for each home. */
  readonly #clients: readonly Client[];

  private constructor(options: TenantsOptions, regions: Regions, clients: readonly Client[]) {
    this.#options = options;
    this.#regions = regions;
    this.#clients = clients;
  }

  /** `configured` tenants have their home from the configuration file. The groups then have no record of their moves. */
  static async start(options: TenantsOptions, configured = 0): Promise<Tenants> {
    const regions = await Regions.start(homes, {
      ...options,
      isSparse: true,
      keysOf: (home) => keysOf(home, configured),
    });
    const clients = await Promise.all(homes.map((home) => open(regions.nodesOf(home).map(({ url }) => url))));
    return Object.assign(new Tenants(options, regions, clients), { size: configured });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()));
    await this.#regions[Symbol.asyncDispose]();
  }

  /** Places tenants as a program would, and then gives each its keys, and every tenth a log. */
  async growTo(size: number): Promise<void> {
    await this.#placeUpTo(size);
    const first = this.#filled;
    await callAll(this.size - first, async (n) => {
      const [client, prefix] = [this.#clients[(first + n) % homes.length]!, prefixOf(first + n)];
      await Promise.all(Array.from({ length: keysEach }, (_, key) => calls.put(client, prefix, key)));
      if ((first + n) % 10 !== 0) return;
      const log = client.log(`${prefix}events`);
      await log.create();
      await log.append(value, patient);
    }, 256);
    this.#filled = this.size;
  }

  /** Restarts all nodes. Returns their CPU seconds until all are ready, and the resident bytes of each a little later. */
  async restart(): Promise<{ readonly seconds: number; readonly bytes: readonly number[] }> {
    for (const node of this.#nodes) node.signal("SIGTERM");
    await Promise.all(this.#nodes.map((node) => node.exited()));
    for (const node of this.#nodes) node.start();
    await this.#regions.cluster.ready(patient.timeoutMs);
    const seconds = cpuSeconds(this.#nodes.map(({ pid }) => pid));
    for (const client of this.#clients) {
      await until(
        "the configuration can be read",
        () => client.locate(prefixOf(0)).catch(() => null),
        60_000,
      );
    }
    await Bun.sleep(3_000);
    return { seconds, bytes: this.#nodes.map(({ pid }) => memoryBytes([pid]).rss) };
  }

  /** The CPU seconds of saving a backup, including the command's. */
  async backUp(): Promise<{ readonly file: string; readonly backup: number; readonly bytes: number }> {
    const file = join(this.#options.parent, `${this.size}.carillon`);
    rmSync(file, { force: true });
    return { file, backup: await this.#command("backup", "save", file), bytes: statSync(file).size };
  }

  /** The CPU seconds of restoring a backup into a new cluster, including the command's. */
  async restoringCost(): Promise<number> {
    const { file } = await this.backUp();
    await using empty = await Tenants.start(this.#options);
    const restore = await empty.#command("backup", "restore", file);
    const last = this.#filled - 1;
    const [client, prefix] = [empty.#clients[0]!, prefixOf(last)];
    const found = [(await client.locate(prefix)).region, (await calls.scan(client, prefix)).entries.length];
    if (found.join() !== [homes[last % homes.length], keysEach].join()) {
      throw new Error(
        `Cannot measure a restore: it has left ${prefix} in ${found[0]}, with ${found[1]} keys`,
      );
    }
    return restore;
  }

  /** The CPU seconds of one of `count` calls. */
  async cost(name: keyof typeof calls, count: number): Promise<number> {
    const used = this.#meter();
    await callAll(count, (n) => calls[name](this.#clients[0]!, prefixOf(0), n));
    return used() / count;
  }

  /** The CPU seconds of placing one of `count` more empty tenants, including the cleanup. */
  async placingCost(count: number): Promise<number> {
    const used = this.#meter();
    const { moved } = await this.#placeUpTo(this.size + count);
    return used() / moved;
  }

  /** Places `count` more empty tenants, at most `perSecond`, while another tenant writes. */
  async placingRate(
    count: number,
    perSecond: number,
  ): Promise<Record<"perSecond" | "quietMs" | "busyMs", number>> {
    const began = performance.now();
    const placing = this.#placeUpTo(this.size + count, perSecond);
    const busyMs = await this.#p99Until(placing);
    const quietMs = await this.#p99Until(Bun.sleep(performance.now() - began));
    return { perSecond: (await placing).perSecond, quietMs, busyMs };
  }

  /** The CPU seconds of putting one of `count` keys, and of moving it to another region. */
  async movingCost(count: number): Promise<Record<"put" | "move", number>> {
    const client = this.#clients[0]!;
    const measure = async (prefix: string, keys: number): Promise<Record<"put" | "move", number>> => {
      const putting = this.#meter();
      await callAll(keys, (n) => client.kv.put(`${prefix}${n}`, value, patient), 512);
      const put = putting() / keys;
      const moving = this.#meter();
      await client.place(prefix, "iad", patient);
      await this.#movesEnded();
      return { put, move: moving() / keys };
    };
    await measure("fra/warm/", Math.ceil(count / 4));
    return await measure("fra/bulk/", count);
  }

  get #nodes(): readonly RealNode[] {
    return this.#regions.cluster.nodes;
  }

  #meter(): () => number {
    const meters = this.#nodes.map(({ pid }) => cpuMeter(pid));
    return () => sum(meters.map((used) => used()));
  }

  /** Only tenants that move count, and they begin at most at the rate `limit`. */
  async #placeUpTo(size: number, limit = Infinity): Promise<Record<"moved" | "perSecond", number>> {
    const [first, began] = [this.size, performance.now()];
    const endedAt: number[] = [];
    let begun = 0;
    await callAll(size - first, async (n) => {
      const home = (first + n) % homes.length;
      if (home < homes.length - 1) {
        await Bun.sleep(Math.max(0, began + 1_000 * begun++ / limit - performance.now()));
      }
      const { from } = await placeAgain(this.#clients[home]!, prefixOf(first + n), homes[home]!);
      if (from.length > 0) endedAt.push(performance.now());
      if ((first + n + 1) % 5_000 === 0) progress(`${first + n + 1} tenants`);
    }, placers);
    this.size = Math.max(first, size);
    await this.#movesEnded();
    // From the first completion, so that the latency of one does not count.
    return {
      moved: endedAt.length,
      perSecond: 1_000 * (endedAt.length - 1) / (endedAt.at(-1)! - endedAt[0]!),
    };
  }

  /** Includes their cleanup. Listing all ranges at each poll would cost more than the moves. */
  async #movesEnded(): Promise<void> {
    await until("the moves have ended", async () => {
      await Bun.sleep(100);
      const response = await fetch(`${this.#nodes[0]!.url}/v1/config`, {
        headers: { [rangesMaxHeader]: "1" },
      });
      const { moves = [], logMoves = [], moveJobs = [] } = await response.json() as ClusterConfig;
      return response.ok && moves.length + logMoves.length + moveJobs.length === 0;
    }, patient.timeoutMs);
  }

  /** Of the puts of a tenant in the group that all others leave, in milliseconds. */
  async #p99Until(end: Promise<unknown>): Promise<number> {
    const home = homes.length - 1;
    const latencies: number[] = [];
    let isOver = false;
    const write = async (): Promise<void> => {
      for (; !isOver; await Bun.sleep(20 * Math.random())) {
        const sentAt = performance.now();
        await calls.put(this.#clients[home]!, prefixOf(home), latencies.length);
        latencies.push(performance.now() - sentAt);
      }
    };
    await Promise.all([end.finally(() => isOver = true), write(), write()]);
    return percentile(latencies, 0.99);
  }

  async #command(...args: string[]): Promise<number> {
    const used = this.#meter();
    const child = Bun.spawn([...this.#options.command, ...args, "--url", this.#nodes[0]!.url], {
      stdio: ["ignore", "ignore", "pipe"],
    });
    const [code, stderr] = await Promise.all([child.exited, new Response(child.stderr).text()]);
    if (code !== 0) throw new Error(`Cannot run carillon ${args.join(" ")}: ${stderr}`);
    return used() + Number(child.resourceUsage()!.cpuTime.total) / 1e6;
  }
}

/** On a busy machine, reading the configuration may time out. The repeated work counts. */
async function placeAgain(client: Client, prefix: string, home: string): ReturnType<Client["place"]> {
  for (let tries = 1;; tries++) {
    try {
      return await client.place(prefix, home, patient);
    } catch (error) {
      if (!(error instanceof CarillonError && error.retryable) || tries === triesMax) throw error;
    }
  }
}
