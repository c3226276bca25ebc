/** With `async`, all nodes lose power right after one of them has written a checkpoint. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { CheckpointStore } from "../../../../edge/storage/checkpoints/store.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";

const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });

/** n1 has a checkpoint with the key "lost". n2 and n3 lose its writes, and continue without n1. */
async function loseCheckpointedWrite(cluster: Cluster): Promise<void> {
  await cluster.node(1).kv.put("kept", "1");
  await cluster.sleep(3_000);
  // The first write after a pause renews the ceiling, and its decision is recorded with that.
  for (const value of ["1", "2"]) await cluster.node(1).kv.put("lost", value);
  await cluster.node(1).components.checkpoints.makeAll();
  expect(cluster.node(1).components.checkpoints.stats().made).toBe(1);
  cluster.cutPower(1, 2, 3);
  await cluster.open(2, 3);
  await cluster.ready(2, 3);
  await cluster.node(2).kv.put("later", "1");
  expect(await cluster.node(2).kv.get("lost")).toBeNull();
}

/** n1 hears from the others before it has read its checkpoint. Resolves to the keys at each node. */
async function reopenSlowly(cluster: Cluster): Promise<string[][]> {
  const { open } = CheckpointStore.prototype;
  using _ = spyOn(CheckpointStore.prototype, "open").mockImplementation(
    async function (this: CheckpointStore, replicas) {
      await cluster.sleep(3_000);
      await open.call(this, replicas);
    },
  );
  await cluster.open(1);
  await cluster.ready();
  await cluster.node(2).kv.put("last", "1");
  await until("n1 has the last write", () => cluster.node(1).kv.get("last", local).catch(() => null));
  await cluster.sleep(100);
  const pages = await Promise.all(
    cluster.ids.map((id) => cluster.node(id).kv.scan({ prefix: "", ...local })),
  );
  return pages.map(({ entries }) => entries.map(({ key }) => key));
}

const local = { consistency: "local" } as const;
const agreed = Array(3).fill(["kept", "last", "later"]);

slow.test("the journal has what a checkpoint covers, so the node rolls the write back and reports it", async () => {
  await using cluster = await Cluster.start(topology, { durability: "async", hasPageCache: true });
  await loseCheckpointedWrite(cluster);
  expect(await reopenSlowly(cluster)).toEqual(agreed);
  expect(cluster.running(1).view().groups[0]!.abandoned).toMatchObject({ commands: 2 });
});

test("a checkpoint that is ahead of the journal, as in earlier releases, is dropped if the group has decided otherwise", async () => {
  await using cluster = await Cluster.start(topology, { durability: "async", hasPageCache: true });
  cluster.running(1).checkpointing.syncDecided = () => Promise.resolve();
  await loseCheckpointedWrite(cluster);
  expect(await reopenSlowly(cluster)).toEqual(agreed);
  expect(cluster.notices).toContainEqual(expect.stringMatching(/^n1: Checkpoint .* is deleted/));
});
