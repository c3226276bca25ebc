/** A majority of the acceptors is permanently lost, and the recovery is interrupted between its two steps. */
import { expect, test } from "bun:test";
import { carillon, clusterConfig, put, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

/** Resolves to the survivor, which is now the only acceptor. The lost nodes are still listed. */
async function halfRecovered({ nodes }: RealCluster): Promise<RealNode> {
  const [left, ...lost] = nodes as [RealNode, RealNode, RealNode];
  await Promise.all(lost.map((node) => node.kill()));
  await until("they are missed", async () => (await carillon(left, "recover")).code === 4);
  expect((await fetch(`${left.url}/v1/recovery?lost=n2,n3`, { method: "POST" })).status).toBe(200);
  await until("the survivor accepts writes", () => put(left, "alone", "yes").then(() => true, () => false));
  return left;
}

test("an interrupted recovery can be repeated", async () => {
  await using cluster = await RealCluster.start();
  const n1 = await halfRecovered(cluster);
  expect(await carillon(n1, "recover --lose n1")).toMatchObject({ code: 2 });
  expect(await succeed(n1, "recover --lose n2,n3")).toBe("The cluster continues without n2, n3\n");
  const { nodes, groups } = await clusterConfig(n1);
  expect([nodes.map(({ name }) => name), groups[0]!.acceptors]).toEqual([["n1"], ["n1"]]);
}, 60_000);

test(
  "after an interrupted recovery, a group does not claim to have acceptors that it waits for",
  async () => {
    await using cluster = await RealCluster.start();
    const n1 = await halfRecovered(cluster);
    expect((await fetch(`${n1.url}/v1/nodes/n2`, { method: "DELETE" })).status).toBe(200);
    // An epoch change that wrongly took effect would precede this write in the log.
    await until(
      "the node has adopted the change",
      async () =>
        (await (await fetch(`${n1.url}/v1/groups`)).json()).groups[0].acceptors.includes("n2") === false,
    );
    await put(n1, "later", "yes");
    expect((await clusterConfig(n1)).pending).toContain(
      "group main waits until n1, n3 are all online and caught up",
    );
    expect(await succeed(n1, "nodes remove n3")).toBe("Removed node n3\n");
    expect((await clusterConfig(n1)).groups[0]!.acceptors).toEqual(["n1"]);
  },
  60_000,
);
