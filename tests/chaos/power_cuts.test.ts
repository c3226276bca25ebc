/**
 * All nodes lose power under load, again and again, on disks that lose, tear or keep each unsynced sector. No operator helps.
 * TEST_EXHAUSTIVE=1 makes 100 cuts.
 */
import { expect } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";
import { isExhaustive } from "../harness/exhaustive.ts";
import { testSeed } from "../harness/seed.ts";
import { slow } from "../harness/slow.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";
import { Prng } from "../sim/prng.ts";

onVirtualTime();

const cuts: number = isExhaustive ? 100 : 3;
const writersPerNode = 2;
const timeoutMs = 900_000;

slow.test(
  `${cuts} power cuts of all nodes, some with one node away, lose no acknowledged write`,
  async () => {
    await using site = await Site.start("sync");
    for (let cut = 0; cut < cuts; cut++) {
      // In turn: all return; one has failed earlier, and stays away; one fails with the others, and stays away.
      const away = cut % 3 === 0 ? [] : [site.prng.pick(site.cluster.names)];
      await site.cutUnderLoad(cut % 3 === 1 ? away : []);
      const present = site.cluster.names.filter((name) => !away.includes(name));
      await site.restart(present);
      expect(await site.lostAt([site.prng.pick(present)]), `cut ${cut}, TEST_SEED=${testSeed}`).toEqual([]);
      await site.put(present[0]!);
      await site.restart(away);
    }
    expect(await site.lostAt(site.cluster.names)).toEqual([]);
    expect(site.acknowledged.size).toBeGreaterThan(20 * cuts);
    if (isExhaustive) console.log(`${cuts} cuts lost none of ${site.acknowledged.size} writes`);
  },
  timeoutMs,
);

slow.test("the control: with async, such cuts lose acknowledged writes", async () => {
  await using site = await Site.start("async");
  await site.put("n1");
  expect(await site.lostAt(["n1"])).toEqual([]);
  let lost: string[] = [];
  for (let cut = 0; cut < 30 && lost.length === 0; cut++) {
    await site.cutUnderLoad([]);
    await site.restart(site.cluster.names);
    lost = await site.lostAt(["n1"]);
  }
  expect(lost).not.toEqual([]);
  if (isExhaustive) console.log(`async lost ${lost.length} of ${site.acknowledged.size} writes`);
}, timeoutMs);

class Site implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly prng: Prng = new Prng(testSeed);
  /** Each key is written once. */
  readonly acknowledged = new Map<string, string>();
  #writes = 0;

  private constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  static async start(durability: "sync" | "async"): Promise<Site> {
    console.log(`TEST_SEED=${testSeed}`);
    const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }));
    // With small files, cuts also meet checkpoints, trims and new segments.
    const cluster = await Cluster.start(topology, {
      durability,
      hasPageCache: true,
      segmentBytes: 256 << 10,
      options: () => ({ checkpoints: { everyBytes: 128 << 10 } }),
    });
    for (const { disk } of cluster.names.map((name) => cluster.machine(name))) {
      disk.faults = { syncMinMs: 2, syncTypicalMs: 5, torn: 0.3, whole: 0.3 };
    }
    await cluster.settled();
    return new Site(cluster);
  }

  async put(node: string): Promise<void> {
    const key = `key/${this.#writes++}`;
    const value = key.padEnd(this.prng.chance(0.05) ? 6_000 : 200, ".");
    await this.cluster.node(node).kv.put(key, value);
    this.acknowledged.set(key, value);
  }

  /** `early`: these lose power first, while the others continue. */
  async cutUnderLoad(early: readonly string[]): Promise<void> {
    const { cluster, prng } = this;
    const running = new Set(cluster.names);
    const write = async (node: string): Promise<void> => {
      while (running.has(node)) {
        await this.put(node).catch(() => {});
        await cluster.sleep(prng.between(1, 10));
      }
    };
    // The calls at a node that has lost power never settle.
    for (const node of running) for (let writer = 0; writer < writersPerNode; writer++) void write(node);
    for (const nodes of [early, cluster.names.filter((name) => !early.includes(name))]) {
      if (nodes.length > 0) await cluster.sleep(prng.between(100, 1_200));
      // Unlike this, `cutPower` tears nothing.
      cluster.kill(...nodes);
      for (const node of nodes) {
        running.delete(node);
        cluster.machine(node).disk.losePower();
      }
    }
  }

  async restart(nodes: readonly string[]): Promise<void> {
    await this.cluster.open(...nodes);
    if (nodes.length > 0) await this.cluster.ready(...nodes);
  }

  /** The acknowledged keys that one of the nodes lacks, or has with another value. */
  async lostAt(nodes: readonly string[]): Promise<string[]> {
    const lost = new Set<string>();
    for (const node of nodes) {
      const found = new Map<string, string>();
      for await (const entry of this.cluster.node(node).kv.list({ prefix: "key/" })) {
        found.set(entry.key, entry.text());
      }
      for (const [key, value] of this.acknowledged) if (found.get(key) !== value) lost.add(key);
    }
    return [...lost];
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster[Symbol.asyncDispose]();
  }
}
