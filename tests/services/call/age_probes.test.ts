/** What the background quorum reads must not cost. freshness.test.ts shows their use. */
import { expect } from "bun:test";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

slow.test("the probes of an idle cluster write nothing, and open no link", async () => {
  const regions = ["fra", "iad", "sin"];
  const nodes = regions.flatMap((region) => [1, 2].map((n) => ({ name: region + n, region })));
  const topology = withMeta(parseCluster({ nodes, regions: regions.map((name) => ({ name })) }));
  await using cluster = await Cluster.start(topology, {
    durability: "sync",
    hasPageCache: true,
    delayMs: () => 1,
  });
  await cluster.settled();
  await cluster.node("fra1").kv.put("fra/a", "");
  const during = async (ms: number) => {
    const pairs = new Set<string>();
    cluster.onArrival((from, to) => pairs.add(`${from} ${to}`));
    await cluster.sleep(ms);
    const statuses = await Promise.all(cluster.ids.map((node) => cluster.node(node).status()));
    return {
      pairs,
      written: statuses.map(({ journalBytes, groups }) => [
        journalBytes,
        groups.map(({ decided }) => decided),
      ]),
    };
  };
  // The links that the start has needed close meanwhile.
  await cluster.sleep(22_000);
  const before = await during(2_000);
  expect(before.pairs.size).toBeLessThan(nodes.length * (nodes.length - 1));
  expect(await during(10_000)).toEqual(before);
});
