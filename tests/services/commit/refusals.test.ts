/** Which writes a healthy region refuses, and from when, while commands with a lost region are parked there. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { orderParts } from "../../../services/call/order.ts";
import { outageMs } from "../../../services/call/outages.ts";
import { blockedMs } from "../../../services/commit/stalls.ts";
import { kvService } from "../../../services/machines/command.ts";
import { encodeReadLock } from "../../../services/machines/kv/command.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

/** n1, n2 and n3 order the keys that begin with a, b and c. n2 has just failed, after the arbiter. */
async function withLostRegion(): Promise<Cluster> {
  const names = ["n1", "n2", "n3"];
  const groups = [{ to: "b" }, { from: "b", to: "c" }, { from: "c" }].map((range, index) => (
    { name: "abc"[index]!, acceptors: [names[index]!], learners: names, keys: [range] }
  ));
  const topology = withArbiters(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  const cluster = await Cluster.start(topology, { delayMs: () => 20 });
  await cluster.sleep(4_000);
  await cluster.at(1).txn().put("a", "").put("b", "").put("c", "").commit();
  cluster.kill(...arbiters);
  await cluster.sleep(2 * outageMs);
  cluster.isolate([2]);
  return cluster;
}

function transact(cluster: Cluster): void {
  cluster.at(1).txn().put("a-held", "").put("b", "").commit().catch(() => {});
}

function lockAllKeys(cluster: Cluster, groups: readonly number[]): void {
  const bytes = encodeReadLock([{ from: "", to: null }]);
  const lock = { service: kvService, group: 1, groups, bytes, hasCommitVotes: true, what: () => "scan" };
  orderParts(cluster.at(1).context, { ...lock, options: undefined }, groups).catch(() => {});
}

/** Starts a put every 10 ms, and returns when the first that failed was started. */
async function firstRefusalMs(cluster: Cluster, key: string, forMs: number): Promise<number> {
  const puts: Promise<number>[] = [];
  for (let atMs = 0; atMs < forMs; atMs += 10) {
    const put = cluster.at(1).kv.put(key, "");
    puts.push(put.then(() => Infinity, ({ outcome }) => outcome === "none" ? atMs : Infinity));
    await cluster.sleep(10);
  }
  return Math.min(...await Promise.all(puts));
}

test("a read lock whose expiry is logged late blocks no write", async () => {
  await using cluster = await withLostRegion();
  const { orderer } = cluster.running(1);
  const propose = orderer.propose.bind(orderer);
  orderer.propose = (...args) => void cluster.sleep(600).then(() => propose(...args));
  cluster.running(3).orderer.propose = () => {};
  lockAllKeys(cluster, [1, 2]);
  expect(await firstRefusalMs(cluster, "a-free", 2_000)).toBe(Infinity);
});

slow.test("a read lock that is ordered behind a blocked transaction blocks no other key", async () => {
  await using cluster = await withLostRegion();
  transact(cluster);
  await cluster.sleep(blockedMs - 50);
  // The lock is accepted before the transaction counts as blocked, and ordered afterwards.
  const { multiGroup } = cluster.running(1).orderer;
  const propose = multiGroup.propose.bind(multiGroup);
  multiGroup.propose = (...args) => {
    multiGroup.propose = propose;
    void cluster.sleep(200).then(() => propose(...args));
  };
  lockAllKeys(cluster, [1, 3]);
  expect(await firstRefusalMs(cluster, "a-free", 2_000)).toBe(Infinity);
  expect(await firstRefusalMs(cluster, "a-held", 10)).toBe(0);
});

slow.test("a busy key is refused as soon as its transaction is blocked, but no earlier if timestamps jump", async () => {
  await using cluster = await withLostRegion();
  transact(cluster);
  await cluster.sleep(400);
  // As after a crash.
  const { multiGroup } = cluster.running(1).orderer;
  multiGroup.observe(multiGroup.clock().stamp + 2_000_000);
  expect(400 + await firstRefusalMs(cluster, "a-held", 1_500)).toBeWithin(blockedMs, blockedMs + 400);
});
