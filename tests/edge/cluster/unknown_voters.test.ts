/** A node returns to a configuration group whose quorum consists of nodes that have joined meanwhile. */
import { expect } from "bun:test";
import { reaching } from "../../harness/marks.ts";
import { clusterConfig, join, newMachine, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

slow.test(
  "a node learns the configuration although it knows too few of its voters",
  reaching(["configuration: a node returns to voters that it does not know"], async () => {
    await using cluster = await RealCluster.start({
      regions: ["fra", "fra", "fra"],
      groups: ['[regions.fra]\nshards = 1\nreplaceAfter = "1s"'],
    });
    const [n1, n2] = cluster.nodes as [RealNode, RealNode];
    await until("n1 has stored the configuration", async () => (await clusterConfig(n1)).version > 0);
    await succeed(n1, "regions set fra --balance off");
    await n1.kill();
    for (const name of ["n4", "n5", "n6"]) await join(n2, await newMachine(cluster, name), { region: "fra" });
    await until("five others vote", async () => {
      const { configurationGroup, pending } = await clusterConfig(n2);
      return configurationGroup!.acceptors.toSorted().join() === "n2,n3,n4,n5,n6" && pending.length === 0;
    });
    n1.start();
    await until(
      "n1 knows all nodes",
      () => clusterConfig(n1).then(({ nodes }) => nodes.length === 6, () => false),
      10_000,
    );
    await put(n1, "a", "1");
    expect(await succeed(n2, "kv get a")).toBe("1");
  }),
);
