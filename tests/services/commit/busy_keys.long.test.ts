/** Bursts of multi-group transactions on one key, between regions that are 88 ms apart. */
import { expect, test } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Txn } from "../../../services/api.ts";
import { Cluster } from "../../harness/cluster.ts";

const roundTripMs = 88;

/** n1, n2 and n3 have the keys that begin with a, b and c. */
async function startRegions(count: 2 | 3): Promise<Cluster> {
  const names = ["n1", "n2", "n3"].slice(0, count);
  const groups = names.map((name, at) => ({
    name: "abc"[at]!,
    acceptors: [name],
    learners: [name],
    keys: [{ from: at === 0 ? "" : "abc"[at]!, to: at + 1 < count ? "abc"[at + 1]! : null }],
  }));
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  const cluster = await Cluster.start(topology, { delayMs: (a, b) => a === b ? 0 : roundTripMs / 2 });
  await cluster.settled();
  for (const id of cluster.ids) await cluster.at(id).txn().sum("a", 0).sum("b", 0).commit();
  return cluster;
}

const sum = (txn: Txn): Txn => txn.sum("a").sum("b");
/** Reads of counters need not wait for each other, so it reads other keys. */
const sell = (txn: Txn): Txn => sum(txn.get("a1").get("b1").put("a1", "").put("b1", ""));

/** Sends them all at once, and counts how they end. */
async function burst(
  cluster: Cluster,
  count: number,
  build: (txn: Txn, at: number) => Txn,
  { nodes = 1, timeoutMs = 10_000 } = {},
): Promise<Record<string, number>> {
  const ends: Record<string, number> = {};
  await Promise.all(Array.from({ length: count }, async (_, at) => {
    const end = await build(cluster.at(1 + at % nodes).txn() as Txn, at).commit({ timeoutMs })
      .then(() => "ok", ({ code, outcome }: CarillonError) => `${code} ${outcome}`);
    ends[end] = (ends[end] ?? 0) + 1;
  }));
  return ends;
}

test.each([[1, 10_000], [3, 10_000], [3, 2_000]])(
  "a burst commits what fits into the timeout, and leaves no queue (%d entry nodes, %d ms)",
  async (nodes, timeoutMs) => {
    await using cluster = await startRegions(3);
    const ending = burst(cluster, 1_000, sell, { nodes, timeoutMs });
    await cluster.sleep(timeoutMs / 3);
    expect(await cluster.time(() => cluster.at(1).kv.get("a"))).toBeLessThan(timeoutMs / 8 + 8 * roundTripMs);
    const { ok = 0, ...others } = await ending;
    expect(others).toEqual({ "overloaded none": 1_000 - ok });
    // The key is busy for as long as they may wait.
    expect(ok).toBeGreaterThan(0.8 * timeoutMs / 2 / roundTripMs);
    expect(await cluster.time(() => cluster.at(1).kv.get("a"))).toBeLessThan(2 * roundTripMs);
    expect((await cluster.at(1).kv.get("a"))!.text()).toBe(`${ok}`);
  },
);

test.each<[string, (txn: Txn, at: number) => Txn]>([
  ["sums", sum],
  ["sums that return their result", (txn) => sum(txn).get("a")],
  ["appends", (txn) => txn.append("log", "").put("b", "")],
  ["reads of a key that none writes", (txn, at) => txn.get("a").put(`b${at}`, "")],
  ["reads and writes of different keys", (txn, at) => txn.get(`a${at}`).put(`a${at}`, "").put(`b${at}`, "")],
])("a burst of %s is not paced", async (_, build) => {
  await using cluster = await startRegions(2);
  await cluster.at(1).log("log").create({ group: "a" });
  const ms = await cluster.time(async () =>
    expect(await burst(cluster, 1_000, build)).toEqual({ ok: 1_000 })
  );
  expect(ms).toBeLessThan(8 * roundTripMs);
});

test.each<[string, (txn: Txn, at: number) => Txn]>([
  [
    "reads between writes",
    (txn, at) => at % 2 === 0 ? txn.put("a", "").put("b", "") : txn.get("a").get("b").put("b2", ""),
  ],
  [
    "checks that fail in one group",
    (txn) => txn.check("a1", null).put("a1", "").check("b", null).put("b2", ""),
  ],
  ["range deletions", (txn) => txn.deleteRange({ prefix: "a/" }).deleteRange({ prefix: "b/" })],
])("a burst of %s leaves no call in doubt", async (_, build) => {
  await using cluster = await startRegions(2);
  const { ok = 0, "overloaded none": refused = 0 } = await burst(cluster, 1_000, build);
  expect(ok + refused).toBe(1_000);
});

test("a client that retries the refused ones is left in doubt about none but the last", async () => {
  await using cluster = await startRegions(2);
  const client = await cluster.client(1);
  const outcomes = await Promise.all(
    Array.from(
      { length: 300 },
      () => sell(client.txn() as Txn).commit().then(() => "ok", ({ outcome }) => outcome),
    ),
  );
  // A retry may be ordered with less than a round trip left.
  expect(outcomes.filter((outcome) => outcome === "unknown").length).toBeLessThan(10);
});

test("once a checked key has changed, the others fail together", async () => {
  await using cluster = await startRegions(2);
  const insert = (txn: Txn): Txn => txn.check("a1", null).put("a1", "").sum("b");
  expect(await cluster.time(() => burst(cluster, 1_000, insert, { nodes: 2 }))).toBeLessThan(
    10 * roundTripMs,
  );
  expect((await cluster.at(2).kv.get("b"))!.text()).toBe("1");
});

test("reads of a key that another node keeps writing form no queue", async () => {
  await using cluster = await startRegions(2);
  const times: Promise<number>[] = [];
  const reads: Promise<unknown>[] = [];
  for (let count = 0; count < 200; count++) {
    times.push(cluster.time(() => cluster.at(2).txn().put("a", "").put("b", "").commit()));
    reads.push(burst(cluster, 1, (txn) => txn.get("a").get("b").put("b2", "")));
    await cluster.sleep(15);
  }
  expect(Math.max(...await Promise.all(times))).toBeLessThan(2_000);
  await Promise.all(reads);
});

test("those that wait behind a blocked transaction learn of the outage", async () => {
  await using cluster = await startRegions(2);
  await cluster.sleep(500);
  cluster.partition([2]);
  const ends = await burst(cluster, 200, sell);
  expect(ends).toEqual({ "no-quorum none": 198, "timeout unknown": 2 });
});

test("a waiting transaction that is cancelled has no effect, and keeps no place", async () => {
  await using cluster = await startRegions(2);
  const controller = new AbortController();
  const first = burst(cluster, 2, sell);
  const cancelled = Array.from(
    { length: 5 },
    () => sell(cluster.at(1).txn() as Txn).commit({ signal: controller.signal }).catch((error) => error),
  );
  await cluster.sleep(10);
  controller.abort();
  for (const error of await Promise.all(cancelled)) {
    expect(error).toMatchObject({ code: "cancelled", outcome: "none" });
  }
  expect([await burst(cluster, 5, sell), await first]).toEqual([{ ok: 5 }, { ok: 2 }]);
  expect((await cluster.at(1).kv.get("a"))!.text()).toBe("7");
});
