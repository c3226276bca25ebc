/** A state check may come before the probes that find diverged logs. It must leave such a difference to the core. */
import { expect, spyOn } from "bun:test";
import { History } from "../../../../core/group/history.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Exchange } from "../../../../edge/storage/checkpoints/exchange.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";

async function loseEntry({ isTransferLate }: { readonly isTransferLate: boolean }): Promise<void> {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: ["n1"], learners: ["n1", "n2", "n3"], keys: [{}] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "async",
    hasPageCache: true,
    options: () => ({ checkpoints: { stateCheckMs: 100 } }),
  });
  const values = (key: string): Promise<(string | undefined)[]> =>
    Promise.all(
      cluster.names.map(async (name) =>
        (await cluster.node(name).kv.get(key, { consistency: "local" }))?.text()
      ),
    );
  await cluster.settled();
  await cluster.node("n1").kv.put("key", "synced");
  await cluster.sleep(5_000);
  const { disk } = cluster.machine("n1");
  disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
  disk.slowMs = 60_000;
  await cluster.node("n1").kv.put("key", "lost");
  for (const name of cluster.names) await cluster.node(name).kv.get("key");
  {
    using _probes = spyOn(History.prototype, "onProbe").mockImplementation(() => {});
    using find = spyOn(Exchange.prototype, "find");
    if (isTransferLate) find.mockResolvedValue(null);
    cluster.cutPower("n1");
    disk.slowMs = 0;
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
