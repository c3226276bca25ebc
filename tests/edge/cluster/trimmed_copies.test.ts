/** A group finishes an unvoted command of 0.1.x although the other group has trimmed its copy. */
import { expect, spyOn } from "bun:test";
import { Group } from "../../../core/group/group.ts";
import { MultiGroupTracker } from "../../../core/group/legacy/tracker.ts";
import { parseTopology } from "../../../core/topology.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";

const cases = [
  { name: "a retained copy that missed the timestamp", replicas: ["n1"], retained: 1 << 20, isKept: false },
  { name: "a trimmed copy that missed the timestamp", replicas: ["n1"], retained: 0, isKept: false },
  { name: "a trimmed copy that kept the timestamp", replicas: ["n1", "n2"], retained: 0, isKept: true },
  {
    name: "a trimmed copy that another replica has read",
    replicas: ["n1", "n2"],
    retained: 0,
    isKept: false,
  },
];

slow.test.each(cases)("$name decides the command", async ({ replicas, retained, isKept }) => {
  const names = ["n1", "n2", "n3"];
  const groups = [
    { name: "near", keys: [{ to: "f" }], acceptors: ["n1"], learners: replicas },
    { name: "far", keys: [{ from: "f" }], acceptors: ["n2"], learners: names },
  ];
  await using cluster = await Cluster.start(
    parseTopology({ nodes: names.map((name) => ({ name })), groups }),
    {
      durability: "sync",
      limits: { retainBytes: retained, retainEntries: retained, sparseIndexEvery: 2 },
    },
  );
  await cluster.settled();
  const isDraining = (): boolean => cluster.running("n1").view().subscriptions.some((one) => one.isDraining);
  // `far` passes a kept command only if a node has read both copies. That node must not tell n1.
  const { onTrace } = MultiGroupTracker.prototype;
  using _mute = spyOn(MultiGroupTracker.prototype, "onTrace").mockImplementation(
    function (this: MultiGroupTracker, from, trace) {
      if (!isKept || trace.group !== 1) onTrace.call(this, from, trace);
    },
  );

  {
    // n1 does not see the log of `far`, which misses the timestamp if n2 is deaf too.
    const deaf = new Set(isKept ? [1] : [1, 2]);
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
    for (let round = 0; round < 3; round++) {
      for (let put = 0; put < 5; put++) await cluster.node("n2").kv.put("g", "");
      await cluster.sleep(2_000);
      for (const name of ["n2", "n3"]) await cluster.node(name).components.checkpoints.makeAll();
    }
  }
  await cluster.sleep(20_000);
  expect(isDraining(), "it still waits").toBe(false);
  const found = await Promise.all(["a", "f"].map((key) => cluster.node("n1").kv.get(key)));
  // A proposer that reads the late copy tries again.
  const isApplied = isKept || retained > 0;
  expect(found.map((entry) => entry !== null)).toEqual([isApplied, isApplied]);
});
