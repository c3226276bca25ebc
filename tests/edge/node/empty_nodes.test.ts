/** When empty nodes may begin a cluster, and what they say until then. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology, type Topology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { clusterStatus } from "../../../edge/health/status.ts";
import { adoptDirectory } from "../../../edge/storage/journal/superblock.ts";
import { Decider } from "../../../services/replica/legacy/decider.ts";
import { failure } from "../../harness/failure.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { regionalTopology } from "../../harness/virtual_regions.ts";

const acceptors = ["n1", "n2", "n3"];
const start = (topology: Topology): Promise<Cluster> =>
  Cluster.start(topology, { delayMs: () => 1, durability: "sync" });

/** `regions` has a letter for each node. */
function oneGroup(regions: string, roles: { acceptors: string[]; learners?: string[] }): Topology {
  return withMeta(parseTopology({
    nodes: [...regions].map((region, at) => ({ name: `n${at + 1}`, region })),
    groups: [{ name: "main", ...roles, keys: [{ from: "", to: null }] }],
  }));
}

async function refusal(cluster: Cluster): Promise<string> {
  return (await failure(cluster.at(1).kv.put("0", "new", { timeoutMs: 3_000 }))).message;
}

slow.test.each([
  ["all nodes", { acceptors }],
  ["the acceptors", { acceptors, learners: acceptors }],
])("a wiped region that is cut off does not begin again, with replicas on %s", async (_, roles) => {
  await using cluster = await start(oneGroup("aaabb", roles));
  await cluster.at(1).kv.put("0", "old");
  await cluster.sleep(500);
  const heal = cluster.partition([1, 2, 3]);
  await cluster.restart([1, 2, 3], wipe);
  expect(await refusal(cluster)).toContain("start or reconnect a node of another region (n4 or n5)");
  heal();
  await cluster.sleep(6_000);
  expect(await refusal(cluster)).toContain("carillon recover");
  if ("learners" in roles) return;
  expect((await cluster.at(4).kv.get("0", { consistency: "local" }))?.text()).toBe("old");
});

slow.test.each(["aaaa", "aaabb"])("a new cluster in the regions %s begins without n4", async (regions) => {
  await using cluster = await start(oneGroup(regions, { acceptors, learners: acceptors }));
  cluster.isolate([4]);
  await cluster.at(1).kv.put("0", "new");
});

slow.test("errors and readiness name the acceptor of another group that a new cluster waits for", async () => {
  const topology = regionalTopology(2);
  await using cluster = await start(topology);
  cluster.isolate([5]);
  expect(await refusal(cluster)).toContain("start or reconnect n5");
  await cluster.sleep(10_000);
  expect(await refusal(cluster)).toMatch(/has no coordinator: .* start or reconnect n5/);
  for (const self of [1, 6]) {
    const view = cluster.running(self).wholeView();
    const { notReady } = clusterStatus({ self, topology, view, now: { mono: 0, wall: 0 } } as never);
    expect(notReady).toContainEqual(expect.stringMatching(/start or reconnect n5$/));
  }
});

slow.test("a delegated transaction says that wiped nodes have lost their data", async () => {
  await using cluster = await start(regionalTopology(2));
  const commit = () => cluster.at(1).txn().put("0", "a").put("1", "b").commit();
  await cluster.sleep(3_000);
  await commit();
  await cluster.restart([4, 5, 6], wipe);
  await cluster.sleep(5_000);
  expect((await failure(commit())).message).toContain(
    "the data of n4, n5, n6 is lost; nothing was written; try: carillon recover",
  );
});

async function adopt(directory: string): Promise<void> {
  const disk = await runtime.openDisk(directory);
  await adoptDirectory({ disk, crc32: runtime.crc32, entropy: () => 7 }, await disk.list());
}

async function damage(directory: string): Promise<void> {
  const disk = await runtime.openDisk(directory);
  for (const name of await disk.list()) if (name.startsWith("journal-")) await disk.remove(name);
}

slow.test.each([
  ["adopted", adopt, ["n1"]],
  ["damaged", damage, acceptors],
])("a journal that is %s stays as trusted as it was", async (_, change, acceptors) => {
  await using cluster = await start(oneGroup("aaa", { acceptors }));
  await cluster.at(1).kv.put("0", "old");
  await cluster.sleep(1_000);
  cluster.isolate([1]);
  for (const standing of ["trusted", "unconfirmed"] as const) {
    // A missing segment is noticed only once the superblock names it.
    await cluster.sleep(1_500);
    await cluster.restart([1], change);
    expect([cluster.running(1).recovery.lost, cluster.running(1).standing]).toEqual([true, standing]);
    await cluster.restart([1], wipe);
  }
});

slow.test("a wiped sole acceptor whose directory is adopted waits for a recovery", async () => {
  await using cluster = await start(oneGroup("aa", { acceptors: ["n1"] }));
  await cluster.at(1).kv.put("0", "old");
  for (const change of [wipe, adopt]) {
    await cluster.sleep(1_000);
    await cluster.restart([1], change);
  }
  await cluster.sleep(3_000);
  expect(await refusal(cluster)).toContain("carillon recover");
  await cluster.control(2).recovery.recover(["n1"]);
  await cluster.sleep(3_000);
  expect((await cluster.at(1).kv.get("0"))?.text()).toBe("old");
});

slow.test("a region that is wiped before its turn in an upgrade does not begin again", async () => {
  await using cluster = await start(regionalTopology(2));
  await cluster.sleep(3_000);
  await cluster.at(4).kv.put("1", "old");
  // Earlier releases register no journals.
  await cluster.at(1).cluster!.deleteRange({ prefix: "journals/" });
  await cluster.sleep(1_000);
  await cluster.restart([1]);
  await cluster.sleep(3_000);
  expect((await cluster.at(1).cluster!.get("journals/4"))?.text()).toBe("earlier");
  await cluster.restart([4, 5, 6], wipe);
  await cluster.sleep(5_000);
  expect((await failure(cluster.at(4).kv.get("1"))).message).toContain("carillon recover");
  await cluster.restart([2]);
  await cluster.sleep(3_000);
  expect(cluster.running(2).standing).toBe("trusted");
});

test("the groups of a new cluster vote on its very first transaction", async () => {
  // Without votes, replicas may decide it differently after a recovery.
  using unvoted = spyOn(Decider.prototype, "of");
  await using cluster = await start(withMeta(parseTopology({
    nodes: acceptors.map((name) => ({ name })),
    groups: [{ name: "a", acceptors, keys: [{ to: "1" }] }, { name: "b", acceptors, keys: [{ from: "1" }] }],
  })));
  await Promise.all(cluster.ids.map((node) => cluster.at(node).txn().put("0", "").put("1", "").commit()));
  expect(unvoted.mock.calls.filter(([, operations]) => operations.length > 1)).toHaveLength(0);
});
