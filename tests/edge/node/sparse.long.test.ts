/** Nodes that have few groups and few links still reach, and know about, all others. On the virtual clock. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { farMs, nodesOf, prefixOf, quietMs, startRegions } from "../../harness/virtual_regions.ts";
import { exhaustiveTest, sample } from "../../harness/exhaustive.ts";

/** Regions 0 to 4 have the acceptors of the configuration group. Region 5 is a child of region 0. */
const regions = 6;
const roots = [1, 4, 7, 10, 13];

const suspectedBy = (cluster: Cluster, node: NodeId): NodeId[] =>
  cluster.running(node).view().peers.filter(({ suspected }) => suspected).map((peer) => peer.node).sort((
    a,
    b,
  ) => a - b);
const linksOf = (cluster: Cluster, node: NodeId): NodeId[] =>
  cluster.running(node).link!.stats().map(({ peer }) => peer).sort((a, b) => a - b);

/** Resolves to the body of the response. */
async function forward(cluster: Cluster, from: NodeId, to: NodeId, takesMs = 0): Promise<string> {
  cluster.running(to).requests.serveWith(async () => {
    await cluster.sleep(takesMs);
    return new Response(`from n${to}`);
  });
  const outgoing = { method: "GET", headers: {}, signal: new AbortController().signal };
  return await (await cluster.running(from).requests.send(to, "/", outgoing) as Response).text();
}

for (const driver of sample(1, ["auto", "udp", "h2"] as const)) {
  test(`a link over ${driver} opens for a request, lasts as long as that, and closes unnoticed`, async () => {
    await using cluster = await startRegions(2, driver);
    // The only node that does not vote in the configuration group.
    expect(linksOf(cluster, 6)).toEqual([4, 5]);
    expect(await forward(cluster, 6, 2, quietMs)).toBe("from n2");
    expect([linksOf(cluster, 6), linksOf(cluster, 2).includes(6)]).toEqual([[2, 4, 5], true]);
    for (let ms = 0; ms < quietMs; ms += 100) {
      await cluster.sleep(100);
      expect([suspectedBy(cluster, 6), suspectedBy(cluster, 2)]).toEqual([[], []]);
      const links = [6, 2].flatMap((node) => cluster.running(node).link!.stats());
      expect(links.filter(({ connectedSince, reason }) => connectedSince === null || /failed/.test(reason)))
        .toEqual([]);
    }
    expect([linksOf(cluster, 6), linksOf(cluster, 2).includes(6)]).toEqual([[4, 5], false]);
    expect(await forward(cluster, 2, 6)).toBe("from n6");
  });
}

test("a node knows all nodes and groups, and has the configuration promptly, whichever region is lost", async () => {
  await using cluster = await startRegions(regions);
  const { orderer } = cluster.running(18);
  const learnsIn = (writer: NodeId, value: string, readers: readonly NodeId[]): Promise<number> =>
    cluster.at(writer).cluster!.put("credential", value).then(() =>
      cluster.time(async () => {
        for (const node of readers) {
          const read = () => cluster.at(node).cluster!.get("credential", { consistency: "local" });
          while ((await read())?.text() !== value) await cluster.sleep(5);
        }
      })
    );
  expect(cluster.ids.map((node) => cluster.at(node).commandLevel())).toEqual(
    cluster.ids.map(() => currentLevel),
  );
  expect(cluster.running(18).view().groups.map(({ group }) => group)).toEqual([6]);
  expect(linksOf(cluster, 18)).toEqual([16, 17]);
  expect([suspectedBy(cluster, 18), orderer.coordinatorOf(3), orderer.coordinatorOf(metaId)]).toEqual([
    [],
    7,
    1,
  ]);
  // Entries are pushed down the tree. A heartbeat and a fetch for each hop would take longer.
  expect(await learnsIn(1, "issued", cluster.ids)).toBeLessThan(2 * farMs);

  await cluster.running(18).survey([11]);
  expect(cluster.running(18).view().peers.find(({ node }) => node === 11)!.rttMs).toBeGreaterThanOrEqual(
    2 * farMs,
  );
  await cluster.sleep(quietMs);

  // The parent of region 5 goes, and the coordinator of the configuration group with it.
  const heal = cluster.partition(nodesOf(0));
  const rest = cluster.ids.slice(3);
  for (let ms = 0; ms < 4_000; ms += 50) {
    await cluster.sleep(50);
    expect(rest.flatMap((node) => suspectedBy(cluster, node)).filter((node) => node > 3)).toEqual([]);
  }
  expect(rest.map((node) => suspectedBy(cluster, node))).toEqual(rest.map(() => nodesOf(0)));
  expect([orderer.coordinatorOf(1), orderer.outage(1)?.missing, orderer.outage(2)]).toEqual([
    0,
    nodesOf(0),
    null,
  ]);
  expect(await learnsIn(18, "revoked", rest)).toBeLessThan(2 * farMs);
  heal();
  await cluster.sleep(3_000);
  expect(cluster.ids.flatMap((node) => suspectedBy(cluster, node))).toEqual([]);
  await learnsIn(2, "issued again", cluster.ids);
});

exhaustiveTest(
  "without any acceptor of the configuration group, the other nodes stay connected and work",
  async () => {
    await using cluster = await startRegions(regions);
    cluster.isolate(roots);
    await cluster.sleep(7_000);
    const rest = cluster.ids.filter((node) => !roots.includes(node));
    expect(rest.map((node) => suspectedBy(cluster, node))).toEqual(rest.map(() => roots));
    expect(cluster.running(18).orderer.coordinatorOf(3)).toBe(8);
    expect(await cluster.at(9).kv.put(`${prefixOf(2)}key`, "value")).toMatchObject({ ok: true });
    expect(await forward(cluster, 18, 9)).toBe("from n9");
    const refusal = await cluster.at(18).cluster!.put("cluster", "changed").catch((error) => error);
    expect(refusal).toMatchObject({ code: "no-quorum", outcome: "none" });
  },
);
