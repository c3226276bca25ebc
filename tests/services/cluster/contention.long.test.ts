/** Conflicting multi-group commands between regions whose nodes have only their own group, in virtual time. */
import { expect, spyOn, test } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { formatPosition } from "../../../core/position.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Txn, TxnResult } from "../../../services/api.ts";
import type { Parked } from "../../../services/machines/parking/parked.ts";
import { Copies } from "../../../services/move/keys/copies.ts";
import type { Services } from "../../../services/services.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { farMs, prefixOf } from "../../harness/virtual_regions.ts";

type Act = (client: Services, regions: readonly number[]) => Promise<unknown>;

/** Region N has one node, whose id is N + 1. */
async function startRegions(count: number, complete = withMeta): Promise<Cluster> {
  const regions = Array.from({ length: count }, (_, region) => region);
  const topology = parseTopology({
    nodes: regions.map((region) => ({ name: `n${region + 1}` })),
    groups: regions.map((region) => ({
      name: `r${region}`,
      acceptors: [`n${region + 1}`],
      learners: [`n${region + 1}`],
      keys: [{
        from: region === 0 ? "" : prefixOf(region),
        to: region + 1 < count ? prefixOf(region + 1) : null,
      }],
    })),
  });
  const cluster = await Cluster.start(complete(topology), { delayMs: (a, b) => a === b ? 0 : farMs });
  await cluster.sleep(4_000);
  return cluster;
}

/** Each pair's first region sends `count` commands to the pair, one every `everyMs`. */
function paced(
  cluster: Cluster,
  pairs: readonly (readonly number[])[],
  count: number,
  everyMs: number,
  act: Act,
): Promise<number[]> {
  return Promise.all(pairs.flatMap((pair) =>
    Array.from({ length: count }, async (_, at) => {
      await cluster.sleep(at * everyMs);
      return await cluster.time(() => act(cluster.at(pair[0]! + 1), pair));
    })
  ));
}

const multicast: Act = (client, regions) => client.multicast(regions.map((region) => `r${region}`), "m");
const put: Act = (client, [a, b]) =>
  client.txn().put(`${prefixOf(a!)}hot`, "a").put(`${prefixOf(b!)}hot`, "b").commit();

function parkedAt(cluster: Cluster, node: number): Parked[] {
  return cluster.at(node).replicas.flatMap(({ parking }) => [...parking.all]);
}

test("commands without conditions do not wait for each other's votes", async () => {
  await using cluster = await startRegions(4);
  for (const region of [0, 1, 2, 3]) await cluster.at(1).log(`l${region}`).create({ group: `r${region}` });
  const offsets: number[] = [];
  const append: Act = async (client, regions) => {
    const parts = await client.append(regions.map((region) => `l${region}`), ["record"]);
    if (regions.includes(1)) offsets.push(parts[regions.indexOf(1)]!.first);
  };
  // In a ring, conflicts lead to a group with which a region shares no command.
  const ring = [[0, 1], [1, 2], [2, 3], [3, 0]];
  for (const act of [multicast, append, put]) {
    await paced(cluster, ring, 1, 0, act);
    // One after the other, they would take 50 times the one-way delay.
    expect(Math.max(...await paced(cluster, ring, 25, 10, act))).toBeLessThan(8 * farMs);
  }
  expect(offsets.sort((a, b) => a - b)).toEqual(Array.from({ length: 52 }, (_, at) => at));
});

test.each([false, true])(
  "nothing is decided while a chain of conflicts leads to a command that a group lacks (through local writes: %p)",
  async (isThroughLocal) => {
    await using cluster = await startRegions(5);
    const chain = [[3, 4], [2, 3], [1, 2], [0, 1]];
    await paced(cluster, chain, 1, 0, put);
    await cluster.sleep(500);
    const mend = cluster.partition([5]);
    let completed = 0;
    const sent = chain.map(async (pair, at) => {
      await cluster.sleep(20 * at);
      const client = cluster.at(pair[0]! + 1);
      const written = put(client, pair).then(() => completed++);
      // Just after the transaction's timestamp.
      await cluster.sleep(farMs + 10);
      await Promise.all([written, isThroughLocal && client.kv.put(`${prefixOf(pair[0]!)}hot`, "local")]);
    });
    await cluster.sleep(900);
    expect(completed).toBe(0);
    // The first group has both votes, but the second names a predecessor.
    const parked = parkedAt(cluster, 1).filter(({ participants }) => participants.length > 0);
    expect(parked.map(({ decision, outcome }) => [decision, outcome])).toEqual([[null, null]]);
    mend();
    await Promise.all(sent);
  },
);

test("a message that waits for a lost group stops no other group's messages", async () => {
  await using cluster = await startRegions(3, withArbiters);
  await paced(cluster, [[0, 1], [0, 2]], 1, 0, multicast);
  cluster.partition([3, ...arbiters]);
  multicast(cluster.at(1), [0, 2]).catch(() => {});
  await cluster.sleep(250);
  expect(await cluster.time(() => multicast(cluster.at(1), [0, 1]))).toBeLessThan(3.4 * farMs);
  await cluster.sleep(3_000);
  expect(await cluster.time(() => multicast(cluster.at(2), [1]))).toBeLessThan(5);
  expect(cluster.at(1).blocked()).toMatchObject([{ by: ["r2"], messages: true }]);
});

const transfer = (client: Services, [a, b]: readonly number[]): Txn =>
  (client.txn() as Txn).sum(`${prefixOf(a!)}n`, -1).sum(`${prefixOf(b!)}n`, 1);

test("transfers between hot keys take about two round trips at 1 000 a second, also while a third region is lost", async () => {
  await using cluster = await startRegions(3, withArbiters);
  for (const region of [0, 1]) await cluster.at(1).log(`l${region}`).create({ group: `r${region}` });
  const audited: Act = (client, pair) =>
    transfer(client, pair).check(`${prefixOf(pair[0]!)}frozen`, null).append("l0", "").append("l1", "")
      .commit();
  await audited(cluster.at(1), [0, 1]);
  await put(cluster.at(1), [0, 2]);
  cluster.partition([3, ...arbiters]);
  put(cluster.at(1), [0, 2]).catch(() => {});
  const times = (await paced(cluster, [[0, 1]], 1_000, 1, audited)).sort((a, b) => a - b);
  expect(times[500]).toBeLessThan(4.5 * farMs);
  expect(times.at(-1)).toBeLessThan(7 * farMs);
  expect((await cluster.at(1).kv.get(`${prefixOf(0)}n`))!.text()).toBe("-1001");
  expect((await cluster.at(2).log("l1").read({ from: 0, limit: 1 })).tail).toBe(1_001);
});

test("transfers among the hot keys of four regions do not queue up", async () => {
  await using cluster = await startRegions(4);
  const ring = [[0, 1], [1, 2], [2, 3], [3, 0]];
  const act: Act = (client, pair) => transfer(client, pair).commit();
  await paced(cluster, ring, 1, 0, act);
  // Long enough for followers to renew.
  const times = await paced(cluster, ring, 150, 20, act);
  // At first, links have to be opened to the groups that are followed.
  expect(Math.max(...times)).toBeLessThan(12 * farMs);
  expect(Math.max(...times.filter((_, at) => at % 150 > 25))).toBeLessThan(5 * farMs);
});

test("a hot key moves without losing or repeating a transfer, and those that it refuses form no queue", async () => {
  await using cluster = await startRegions(3);
  const act: Act = (client, pair) => transfer(client, pair).commit();
  await act(cluster.at(1), [0, 1]);
  const times = paced(cluster, [[0, 1]], 400, 10, act);
  await cluster.sleep(300);
  using copied = spyOn(Copies.prototype, "add");
  using rounds = spyOn(Copies.prototype, "settle");
  await cluster.node(1).admin.moveKeys("r2", { from: `${prefixOf(1)}n`, to: `${prefixOf(1)}o` });
  expect(Math.max(...await times)).toBeLessThan(2_000);
  // Each round copies only the key's last change.
  expect(copied.mock.calls.length).toBeWithin(1, rounds.mock.calls.length + 1);
  expect(cluster.control(1).config().moves).toEqual([]);
  expect((await cluster.at(3).kv.get(`${prefixOf(1)}n`))!.text()).toBe("401");
});

test("a queue of transactions that must fail is refused at once", async () => {
  await using cluster = await startRegions(2);
  const keys = [0, 1].map((region) => `${prefixOf(region)}hot`);
  const { position } = await put(cluster.at(1), [0, 1]) as TxnResult;
  let applied = 0;
  const swap: Act = async (client) => {
    const txn = keys.reduce((all, key) => all.check(key, position).put(key, ""), client.txn() as Txn);
    if ((await txn.commit()).ok) applied++;
  };
  expect(Math.max(...await paced(cluster, [[0, 1]], 64, 1, swap))).toBeLessThan(9.5 * farMs);
  expect(applied).toBe(1);
  // These do not replace what they check, so the entry node orders them all while the writer is undecided.
  const { position: checked } = await put(cluster.at(1), [0, 1]) as TxnResult;
  const follow: Act = (client) =>
    keys.reduce((all, key) => all.check(key, checked).put(`${key}/seen`, ""), client.txn() as Txn).commit();
  const [, followers] = await Promise.all([
    put(cluster.at(1), [0, 1]),
    paced(cluster, [[0, 1]], 64, 1, follow),
  ]);
  expect(Math.max(...followers)).toBeLessThan(7 * farMs);
  // A put has written these numbers, so the first attempts lack them.
  for (const region of [0, 1]) await cluster.at(region + 1).kv.put(`${prefixOf(region)}n`, { json: 100 });
  const times = await paced(cluster, [[0, 1]], 64, 1, (client, pair) => transfer(client, pair).commit());
  expect(Math.max(...times)).toBeLessThan(14 * farMs);
  expect((await cluster.at(2).kv.get(`${prefixOf(1)}n`))!.text()).toBe("164");
});

test("a vote is certain only if every outcome of the earlier writes gives it", async () => {
  await using cluster = await startRegions(2);
  const node = cluster.at(1);
  const key = (name: string): string => prefixOf(0) + name;
  const txn = (): Txn => (node.txn() as Txn).put(`${prefixOf(1)}far`, "");
  await node.log("log").create({ group: "r0" });
  const { position: old } = await txn().put(key("a"), "").commit();
  const { position: current } = await txn().put(key("a"), "").sum(key("n"), 2 ** 53 - 10).commit();
  await cluster.sleep(200);
  cluster.partition([2]);
  const votesOn = async (...all: Txn[]): Promise<(boolean | null)[]> => {
    for (const one of all) {
      one.commit().catch(() => {});
      await cluster.sleep(1);
    }
    await cluster.sleep(farMs + 20);
    const { parking } = node.replicas.find(({ name }) => name === "r0")!;
    return [...parking.all].slice(-all.length).map((parked) =>
      parking.certainVotes.of(parked)?.isYes ?? null
    );
  };
  const first = txn().put(key("a"), "").put(key("b"), "").sum(key("n"), 5).append("log", "");
  expect(await votesOn(first)).toEqual([true]);
  const parked = formatPosition(parkedAt(cluster, 1)[0]!.position);
  const cases: [Txn, boolean | null][] = [
    [txn().check(key("a"), old).put(key("c"), ""), false],
    // The only earlier writer cannot commit.
    [txn().check(key("c"), null), true],
    [txn().check(key("a"), current), null],
    [txn().check(key("a"), parked), null],
    [txn().check(key("b"), null), null],
    [txn().get(key("a")), null],
    [txn().put(key("a"), "").get(key("a")), true],
    [txn().sum(key("b"), 1), null],
    [txn().sum(key("n"), 4), true],
    [txn().sum(key("fraction"), 0.25), true],
    [txn().sum(key("fraction"), 9.99), true],
    // With a fraction, this might not be exact.
    [txn().sum(key("fraction"), 1e15), null],
    [txn().append("log", ""), true],
    // The steps of a move write ranges too.
    [txn().deleteRange({ prefix: key("range/") }), true],
    [txn().put(key("range/a"), ""), null],
  ];
  expect(await votesOn(...cases.map(([one]) => one))).toEqual(cases.map(([, vote]) => vote));
  expect(await votesOn(txn().sum(key("n"), 1))).toEqual([null]);
  const late = votesOn(txn().append("log", ""));
  // The append has a timestamp in the future, so the deletion precedes it.
  await cluster.sleep(5);
  node.log("log").delete({ insist: true }).catch(() => {});
  expect(await late).toEqual([null]);
});

test("reads of a key that another node writes are refused as an overload, and no group is reported as missing", async () => {
  await using cluster = await startRegions(3);
  const errors: CarillonError[] = [];
  const keys = [0, 1].map((region) => `${prefixOf(region)}n`);
  const onBoth = (step: (txn: Txn, key: string) => Txn): Act => (client) =>
    keys.reduce(step, client.txn() as Txn).commit({ timeoutMs: 30_000 }).then(
      () => true,
      (error) => void errors.push(error),
    );
  const read = onBoth((txn, key) => txn.get(`${key}/text`).put(`${key}/seen`, ""));
  let sums = 0;
  const sum: Act = async (client, pair) =>
    await onBoth((txn, key) => txn.sum(key).put(`${key}/text`, ""))(client, pair) && sums++;
  // The readers' node has none of their groups, so it sees no writer and does not pace them.
  await Promise.all([paced(cluster, [[2]], 350, 18, read), paced(cluster, [[0]], 350, 18, sum)]);
  expect(new Set(errors.map(({ code, outcome }) => `${code} ${outcome}`))).toEqual(
    new Set(["overloaded none"]),
  );
  expect(errors[0]!.message).toContain("faster than their groups can exchange votes");
  await cluster.sleep(500);
  expect(await read(cluster.at(1), [])).toBe(true);
  expect((await cluster.at(1).kv.get(keys[0]!))!.text()).toBe(`${sums}`);
});
