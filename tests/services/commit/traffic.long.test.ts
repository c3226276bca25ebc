/** What cross-region commands cost on a perfect network: whole nodes in virtual time, each with its own region's group. */
import { expect, spyOn, test } from "bun:test";
import { Outbox } from "../../../core/outbox.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { Prng } from "../../sim/prng.ts";

const roundTripMs = 80;

/** Each region has `size` nodes and one group. */
async function start(regions: readonly string[], size: number, complete = withMeta): Promise<Cluster> {
  const regionOf = (node: number): string => regions[Math.floor((node - 1) / size)]!;
  const nodes = Array.from({ length: size * regions.length }, (_, index) => ({
    name: `n${index + 1}`,
    region: regionOf(index + 1),
  }));
  const groups = regions.map((name, index) => {
    const names = nodes.filter(({ region }) => region === name).map((node) => node.name);
    const keys = [{ from: index === 0 ? "" : name, to: regions[index + 1] ?? null }];
    return { name, keys, acceptors: names, learners: names, proposers: names };
  });
  const cluster = await Cluster.start(complete(parseTopology({ nodes, groups })), {
    delayMs: (a, b) => regionOf(a) === regionOf(b) ? 0.2 : roundTripMs / 2,
  });
  await cluster.settled();
  await cluster.sleep(3_000);
  return cluster;
}

/** Calls at random times, and returns the sorted latencies. */
async function paced(
  cluster: Cluster,
  { perSecond, count }: { readonly perSecond: number; readonly count: number },
  call: (turn: number) => Promise<unknown>,
): Promise<number[]> {
  const [prng, times] = [new Prng(perSecond), [] as Promise<number>[]];
  for (let turn = 0; turn < count; turn++) {
    times.push(cluster.time(() => call(turn)));
    await cluster.sleep(prng.range(0, 2_000 / perSecond));
  }
  return (await Promise.all(times)).sort((a, b) => a - b);
}

function percentile(sorted: readonly number[], share: number): number {
  return sorted[Math.floor(share * sorted.length)]!;
}

let keys = 0;

function transaction(cluster: Cluster, node: number): Promise<unknown> {
  return cluster.at(node).txn().put(`a/${++keys}`, "").put(`b/${keys}`, "").commit();
}

test("a lone command causes at most 72 packets", async () => {
  await using cluster = await start(["a", "b"], 3);
  let packets = 0;
  cluster.onArrival(() => packets++);
  const perSecond = async (act: () => unknown): Promise<number> => {
    packets = 0;
    for (let turn = 0; turn < 4; turn++) await Promise.all([act(), cluster.sleep(1_000)]);
    return packets / 4;
  };
  // Links are opened and measured, and nodes that have only met at the start stop exchanging heartbeats.
  for (let round = 0; round < 3; round++) await perSecond(() => transaction(cluster, 2));
  const idle = await perSecond(() => {});
  expect(await perSecond(() => transaction(cluster, 2)) - idle).toBeLessThanOrEqual(72);
  expect(await perSecond(() => cluster.at(2).multicast(["a", "b"], "")) - idle).toBeLessThanOrEqual(72);
}, 60_000);

test("no command is missed at any rate, local puts are not delayed, and load shares packets", async () => {
  await using cluster = await start(["a", "b"], 3);
  await Promise.all(cluster.ids.map((node) => transaction(cluster, node)));
  await cluster.sleep(1_000);
  using misses = spyOn(Outbox.prototype, "miss");
  let packets = 0;
  cluster.onArrival(() => packets++);
  const puts = () =>
    paced(cluster, { perSecond: 100, count: 50 }, (turn) => cluster.at(1 + turn % 3).kv.put("a/local", ""));
  const undisturbed = percentile(await puts(), 0.9);
  for (const [perSecond, count] of [[1, 4], [10, 12], [50, 30], [500, 200], [2_000, 1_000]] as const) {
    packets = 0;
    const [times, local] = await Promise.all([
      paced(cluster, { perSecond, count }, (turn) => transaction(cluster, 1 + turn % 6)),
      perSecond === 50 ? puts() : null,
    ]);
    expect({ perSecond, misses: misses.mock.calls }).toEqual({ perSecond, misses: [] });
    expect(percentile(times, 0.5)).toBeLessThanOrEqual(1.75 * roundTripMs);
    if (local !== null) expect(percentile(local, 0.9)).toBeLessThan(undisturbed + 1);
    if (perSecond === 2_000) expect(packets / count).toBeLessThan(8);
  }
}, 120_000);

test.each([[[1, 4]], [[1, 2, 3, 4, 5, 6]]])(
  "sudden load on hot keys through nodes %j is not missed",
  async (nodes) => {
    await using cluster = await start(["a", "b"], 3);
    await Promise.all(nodes.map((node) => transaction(cluster, node)));
    await cluster.sleep(1_000);
    using misses = spyOn(Outbox.prototype, "miss");
    // The links are in slow start, and each gets several times its first window in a round trip.
    const receipt = "x".repeat(100 * nodes.length);
    const transfer = (node: number) =>
      cluster.at(node).txn().sum("a/n", -1).sum("b/n", 1).put("a/last", receipt).put("b/last", receipt)
        .commit();
    const [callers, turns] = [300, 4];
    const tookMs = await cluster.time(() =>
      Promise.all(Array.from({ length: callers }, async (_, caller) => {
        for (let turn = 0; turn < turns; turn++) await transfer(nodes[caller % nodes.length]!);
      }))
    );
    expect(misses.mock.calls.length).toBe(0);
    expect(1_000 * callers * turns / tookMs).toBeGreaterThan(1_000);
  },
  120_000,
);

test("a transaction that waits for a lost region does not slow appends between the other two", async () => {
  await using cluster = await start(["a", "b", "c"], 1, withArbiters);
  for (const [index, name] of ["a", "b"].entries()) {
    await cluster.at(index + 1).log(`${name}/l`).create({ group: name });
  }
  const appends = () =>
    paced(
      cluster,
      { perSecond: 100, count: 150 },
      (turn) => cluster.at(1 + turn % 2).append(["a/l", "b/l"], ["x"]),
    );
  const withC = () => cluster.at(1).txn().put("a/k", "").put("c/k", "").commit({ timeoutMs: 2_000 });
  await Promise.all([withC(), transaction(cluster, 1), transaction(cluster, 2)]);
  const before = percentile(await appends(), 0.5);
  cluster.isolate([3, ...arbiters]);
  expect(await withC().catch((error) => error)).toMatchObject({ outcome: "unknown" });
  expect(cluster.at(1).blocked()).toHaveLength(1);
  expect(percentile(await appends(), 0.5)).toBeLessThan(1.2 * before);
}, 60_000);
