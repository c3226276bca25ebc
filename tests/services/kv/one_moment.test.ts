/** Listings and `getMany` show one moment. n1 alone votes in `eu` and n2 in `us`; n3 replicates both, and n4 neither. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Entry, Kv, ScanOptions } from "../../../services/api.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";

const keys = ["a1", "a2", "a3", "z1", "z2", "z3"];

async function start(merge: "ts" | "rr" = "ts"): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    merge,
    ...merge === "rr" && { skipRate: 100, skipIntervalMs: 20 },
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }, { name: "n4" }],
    groups: [
      { name: "eu", keys: [{ to: "m" }], acceptors: ["n1"], learners: ["n1", "n3"] },
      { name: "us", keys: [{ from: "m" }], acceptors: ["n2"], learners: ["n2", "n3"] },
    ],
  }));
  const delayMs = (from: number, to: number): number => from === 2 || to === 2 ? 40 : 3;
  const cluster = await Cluster.start(topology, { delayMs, serviceLimits: { historyBytes: 64 << 10 } });
  await cluster.settled();
  for (const key of keys) await cluster.node(3).kv.put(key, { json: 100 });
  return cluster;
}

const sumOf = (entries: readonly (Entry | null)[]): number =>
  entries.reduce((sum, entry) => sum + (entry?.json<number>() ?? 0), 0);

/** `meanwhile` runs after the entry with the index `after`. */
async function listed(
  kv: Kv,
  options: ScanOptions,
  meanwhile: () => Promise<unknown>,
  after = 0,
): Promise<number> {
  const entries: Entry[] = [];
  for await (const entry of kv.list({ limit: 2, end: "zz", ...options })) {
    if (entries.push(entry) === after + 1) await meanwhile();
  }
  return sumOf(entries);
}

slow.test.each(["ts", "rr"] as const)(
  "under %s, the pages of a listing miss later writes, unless it is live or weak",
  async (merge) => {
    await using cluster = await start(merge);
    const { kv } = cluster.node(4);
    const cases: [ScanOptions, number][] = [
      [{}, 0],
      [{ consistency: "linearizable" }, 0],
      [{ live: true }, 1],
      [{ consistency: "local" }, 1],
    ];
    for (const [options, seen] of cases) {
      const before = sumOf(await kv.getMany(keys));
      const write = (): Promise<unknown> => kv.increment("z3").then(() => cluster.sleep(500));
      expect(await listed(kv, options, write), JSON.stringify(options)).toBe(before + seen);
    }
  },
);

slow.test("a page that explicitly asks to be linearizable is current, as a mirror needs", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(3);
  const { cursor } = await kv.scan({ limit: 5 });
  await kv.put("z3", { json: 7 });
  expect(sumOf((await kv.scan({ cursor: cursor! })).entries)).toBe(100);
  expect(sumOf((await kv.scan({ cursor: cursor!, consistency: "linearizable" })).entries)).toBe(7);
});

slow.test("a listing holds the history of groups that it has not reached, and says what to do once that has ended", async () => {
  await using cluster = await start();
  const { kv } = cluster.node(4);
  const churn = async (): Promise<void> => {
    await cluster.sleep(200);
    for (let round = 0; round < 20; round++) await kv.put("zz", new Uint8Array(20_000));
  };
  expect(await listed(kv, { limit: 1 }, churn, 1)).toBe(600);
  const abandoned = (): Promise<void> => cluster.sleep(100_000).then(churn);
  const error = await failure(listed(kv, {}, abandoned));
  expect([error.code, error.message]).toEqual(["compacted", expect.stringContaining("{ live: true }")]);
  expect(await listed(kv, { live: true }, abandoned)).toBe(600);
});

slow.test.each([3, 4])("getMany at n%d never shows part of a transaction", async (node) => {
  await using cluster = await start();
  let isOver = false;
  const writing = (async () => {
    for (let round = 0; !isOver; round++) {
      await cluster.node(1).txn().sum("a1", -10).sum("z1", 10).commit();
      // A missing key has no version that would show the transaction.
      const [from, to] = round % 2 === 0 ? ["a2", "z4"] : ["z4", "a2"];
      await cluster.node(1).txn().delete(from).put(to, { json: 100 }).commit();
      // Otherwise every read would wait for the same transaction in both groups.
      await cluster.sleep(round * 23 % 100);
    }
  })();
  const sums = async (live: boolean): Promise<number[]> => {
    const seen = new Set<number>();
    for (let round = 0; round < 60; round++) {
      seen.add(sumOf(await cluster.node(node).kv.getMany([...keys, "z4"], { live })));
      await cluster.sleep(7);
    }
    return [...seen];
  };
  expect(await sums(false)).toEqual([600]);
  expect(await sums(true), "the test can tear a read").not.toEqual([600]);
  isOver = true;
  await writing;
});
