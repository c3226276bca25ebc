/** A cluster of the previous release in which one region has most nodes. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { fastestCommand, RealCluster } from "../harness/real_cluster.ts";
import { restart } from "../harness/regions.ts";
import { until } from "../harness/until.ts";

const release = "604251765";

needsRelease(release)(
  "3, 1 and 1 nodes upgrade one by one, and end with one acceptor in each region",
  async () => {
    await using older = await OlderRelease.of(release);
    await using cluster = await RealCluster.start({
      nodes: 5,
      regions: ["a", "a", "a", "b", "c"],
      command: older.command,
    });
    await using client = await open(cluster.nodes.map(({ url }) => url));
    await client.kv.put("before", "kept");
    for (const node of cluster.nodes) await restart(node, fastestCommand());
    expect((await client.kv.get("before"))?.text()).toBe("kept");
    await until(
      "the configuration group has one acceptor in each region",
      async () =>
        /^n[123],n4,n5$/.test((await client.status()).configurationGroup!.acceptors.toSorted().join()),
      60_000,
    );
  },
  240_000,
);
