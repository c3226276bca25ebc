/** A group that waits for the copy of an unvoted command is excused only once no node has that copy. */
import { expect, spyOn } from "bun:test";
import { Group } from "../../../core/group/group.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Cluster } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";
import { TrimmedCopies } from "./trimmed_copies.ts";

const cases = [
  { name: "a copy that is retained excuses nothing", replicas: ["n1"], retained: 1 << 20, isStuck: false },
  { name: "a trimmed copy blocks the only replica", replicas: ["n1"], retained: 0, isStuck: true },
  { name: "a replica that has read it excuses nothing", replicas: ["n1", "n2"], retained: 0, isStuck: false },
];

slow.test.each(cases)("$name", async ({ replicas, retained, isStuck }) => {
  expect(await afterMiss(replicas, retained)).toEqual({ isDraining: isStuck, isExcused: isStuck });
});

slow.test(
  "the only replica continues after the copy is trimmed",
  expectedFailure("trimmed-copy-blocks-group", /still waits/, async () => {
    expect((await afterMiss(["n1"], 0)).isDraining, "it still waits").toBe(false);
  }),
);

async function afterMiss(replicas: readonly string[], retained: number) {
  const names = ["n1", "n2", "n3"];
  const groups = [
    { name: "near", keys: [{ to: "f" }], acceptors: ["n1"], learners: replicas },
    { name: "far", keys: [{ from: "f" }], acceptors: ["n2"], learners: names },
  ];
  using copies = new TrimmedCopies();
  await using cluster = await Cluster.start(
    parseTopology({ nodes: names.map((name) => ({ name })), groups }),
    {
      durability: "sync",
      limits: { retainBytes: retained, retainEntries: retained, sparseIndexEvery: 2 },
    },
  );
  await cluster.settled();
  const blocksGroup = (): boolean =>
    copies.blocksGroup(new Map(cluster.ids.map((id) => [id, cluster.running(id).wholeView()])));
  const isDraining = (): boolean => cluster.running("n1").view().subscriptions.some((one) => one.isDraining);

  {
    // `far` misses the timestamp, and n1 does not see that.
    const deaf = new Set([1, 2]);
    const { receive } = Group.prototype;
    using _deaf = spyOn(Group.prototype, "receive").mockImplementation(function (this: Group, from, message) {
      if (this.id !== 2 || !deaf.has(this.context.self)) receive.call(this, from, message);
    });
    {
      using _ = withoutVotes();
      cluster.node("n1").txn().put("a", "").put("f", "").commit().catch(() => {});
      await until("one group has the transaction", isDraining);
    }
    await cluster.sleep(500);
    deaf.delete(2);
    await cluster.sleep(2_000);
    expect(blocksGroup()).toBe(false);
    for (let round = 0; round < 3; round++) {
      for (let put = 0; put < 5; put++) await cluster.node("n2").kv.put("g", "");
      await cluster.sleep(2_000);
      for (const name of ["n2", "n3"]) await cluster.node(name).components.checkpoints.makeAll();
    }
  }
  await cluster.sleep(20_000);
  return { isDraining: isDraining(), isExcused: blocksGroup() };
}
