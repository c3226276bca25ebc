/** Conflicting multi-group commands between regions whose nodes have only their own group, in virtual time. */
import { expect, test } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import type { Services } from "../../../services/services.ts";
import { Cluster } from "../../harness/cluster.ts";
import { farMs, prefixOf } from "../../harness/virtual_regions.ts";

type Act = (client: Services, regions: readonly number[]) => Promise<unknown>;

/** Region N has one node, whose id is N + 1. */
async function startRegions(count: number): Promise<Cluster> {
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
  const cluster = await Cluster.start(withMeta(topology), { delayMs: (a, b) => a === b ? 0 : farMs });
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

test("commands without conditions do not wait for each other's votes", async () => {
  await using cluster = await startRegions(4);
  for (const region of [0, 1, 2, 3]) await cluster.at(1).log(`l${region}`).create({ group: `r${region}` });
  const offsets: number[] = [];
  const append: Act = async (client, regions) => {
    const parts = await client.append(regions.map((region) => `l${region}`), ["record"]);
    if (regions.includes(1)) offsets.push(parts[regions.indexOf(1)]!.first);
  };
  const put: Act = (client, [a, b]) =>
    client.txn().put(`${prefixOf(a!)}hot`, "a").put(`${prefixOf(b!)}hot`, "b").commit();
  // In a ring, conflicts lead to a group with which a region shares no command.
  const ring = [[0, 1], [1, 2], [2, 3], [3, 0]];
  for (const act of [multicast, append, put]) {
    await paced(cluster, ring, 1, 0, act);
    // One after the other, they would take 50 times the one-way delay.
    expect(Math.max(...await paced(cluster, ring, 25, 10, act))).toBeLessThan(20 * farMs);
  }
  expect(offsets.sort((a, b) => a - b)).toEqual(Array.from({ length: 52 }, (_, at) => at));
});

test("no vote is early while a chain of conflicts leads to a command that a group lacks", async () => {
  await using cluster = await startRegions(5);
  const chain = [[3, 4], [2, 3], [1, 2], [0, 1]];
  await paced(cluster, chain, 1, 0, multicast);
  await cluster.sleep(500);
  const mend = cluster.partition([5]);
  let completed = 0;
  const sent = chain.map(async (pair, at) => {
    await cluster.sleep(5 * at);
    await multicast(cluster.at(pair[0]! + 1), pair);
    completed++;
  });
  await cluster.sleep(900);
  expect(completed).toBe(0);
  // The second group has not voted, so the first has no decision.
  const parked = cluster.at(1).replicas.flatMap(({ parking }) => [...parking.all]);
  expect(parked.map(({ decision, outcome }) => [decision, outcome])).toEqual([[null, null]]);
  mend();
  await Promise.all(sent);
});

test("too many sums on one key are refused as an overload, and no group is reported as missing", async () => {
  await using cluster = await startRegions(3);
  const errors: CarillonError[] = [];
  const sum: Act = (client, [a, b]) =>
    client.txn().sum(`${prefixOf(a!)}n`).sum(`${prefixOf(b!)}n`).commit().catch((error) =>
      errors.push(error)
    );
  // The queue takes four seconds.
  const queue = paced(cluster, [[0, 1]], 100, 0, sum);
  await cluster.sleep(3_200);
  // At a node with the first group, and at one without it.
  await Promise.all([queue, sum(cluster.at(1), [0, 1]), sum(cluster.at(3), [0, 1])]);
  expect(new Set(errors.map(({ code, outcome }) => `${code} ${outcome}`))).toEqual(
    new Set(["overloaded none"]),
  );
  expect(errors[0]!.message).toContain("faster than their groups can exchange votes");
  await cluster.sleep(500);
  await sum(cluster.at(1), [0, 1]);
  expect((await cluster.at(1).kv.get(`${prefixOf(0)}n`))!.text()).toBe("101");
});
