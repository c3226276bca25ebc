/** A state check may come before the probes that find diverged logs. It must leave such a difference to the core. */
import { expect, spyOn } from "bun:test";
import { History } from "../../../../core/group/history.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";

async function start(stateCheckMs: number, more: object = {}): Promise<Cluster> {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2", "n3"], keys: [{}] }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "async",
    hasPageCache: true,
    options: () => ({ checkpoints: { stateCheckMs } }),
    ...more,
  });
  await cluster.settled();
  await cluster.node("n1").kv.put("key", "synced");
  await cluster.sleep(5_000);
  return cluster;
}

async function writeUnsynced(cluster: Cluster, times: number): Promise<void> {
  const { disk } = cluster.machine("n1");
  disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
  disk.slowMs = 60_000;
  for (let turn = 0; turn < times; turn++) await cluster.node("n1").kv.put("key", "lost");
}

async function loseEntry({ isTransferLate }: { readonly isTransferLate: boolean }): Promise<void> {
  await using cluster = await start(100);
  const values = (key: string): Promise<(string | undefined)[]> =>
    Promise.all(
      cluster.names.map(async (name) =>
        (await cluster.node(name).kv.get(key, { consistency: "local" }))?.text()
      ),
    );
  await writeUnsynced(cluster, 1);
  for (const name of cluster.names) await cluster.node(name).kv.get("key");
  {
    using _probes = spyOn(History.prototype, "onProbe").mockImplementation(() => {});
    using find = spyOn(Exchange.prototype, "find");
    if (isTransferLate) find.mockResolvedValue(null);
    cluster.cutPower("n1");
    cluster.machine("n1").disk.slowMs = 0;
    const heal = cluster.partition(["n1"]);
    await cluster.open("n1");
    await cluster.sleep(2_000);
    expect(await values("key")).toEqual(["synced", "lost", "lost"]);
    heal();
    await cluster.sleep(5_000);
  }
  await cluster.sleep(10_000);
  expect(await values("key")).toEqual(["synced", "synced", "synced"]);
  await cluster.node("n2").kv.put("key", "later");
  expect((await cluster.node("n3").kv.get("key"))?.text()).toBe("later");
}

slow.test("replicas with entries that the only acceptor has lost do not outvote it", () =>
  loseEntry({ isTransferLate: false }));

slow.test("replicas that roll back get a checkpoint from the acceptor whose state differed", () =>
  loseEntry({ isTransferLate: true }));

slow.test("a state check repairs a replica whose log has parted too many starts ago for the probes", async () => {
  await using cluster = await start(1_000, { delayMs: () => 5 });
  await cluster.stop("n2");
  await writeUnsynced(cluster, 2);
  await cluster.node("n3").kv.get("key");
  cluster.cutPower("n1");
  cluster.machine("n1").disk.slowMs = 0;
  const heal = cluster.partition(["n3"]);
  for (const name of ["n1", "n2"]) await cluster.open(name);
  await cluster.sleep(4_000);
  // As many slots as were lost, so that n3 can continue with the new entries.
  await Promise.all(["a", "b"].map((key) => cluster.node("n1").kv.put(key, "new")));
  for (let starts = 0; starts < 2; starts++) {
    await cluster.restart(["n1"]);
    await cluster.sleep(4_000);
  }
  {
    using _probes = spyOn(History.prototype, "onProbe").mockImplementation(() => {});
    heal();
    const decided = (name: string) => cluster.running(name).view().groups[0]!.decided;
    while (decided("n3") !== decided("n1")) await cluster.sleep(10);
    await cluster.sleep(300);
  }
  await cluster.sleep(60_000);
  expect((await cluster.node("n3").kv.get("key"))?.text()).toBe("synced");
});
