/** The unvoted commands in the journals of 0.1.x drain before anything changes its owner. */
import { expect, spyOn } from "bun:test";
import { MultiGroupTracker } from "../../../core/group/legacy/tracker.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Admin } from "../../../edge/admin/api.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";

const changes: Readonly<Record<string, (admin: Admin) => Promise<unknown>>> = {
  "a key move": (admin) => admin.moveKeys("target", { prefix: "s" }),
  "a log move": (admin) => admin.moveLogs("target", { name: "log" }),
};

slow.test.each(Object.keys(changes))("%s waits for an unvoted transaction of other groups", async (name) => {
  const at = (node: string) => ({ acceptors: [node], learners: ["n1", "n2"] });
  const groups = [
    { name: "source", keys: [{ from: "s" }], ...at("n1") },
    { name: "near", keys: [{ to: "f" }], ...at("n1") },
    { name: "far", keys: [{ from: "f", to: "s" }], ...at("n2") },
    { name: "target", keys: [], ...at("n1") },
    // Gives the configuration group a third vote.
    { name: "other", keys: [], ...at("n3") },
  ];
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
  });
  await cluster.settled();
  const node = cluster.node("n1");
  await node.kv.put("s", "moves");
  await node.log("log").create({ group: "source" });
  const isDraining = (): boolean => cluster.running("n1").view().subscriptions.some((one) => one.isDraining);
  const isPending = (): boolean => cluster.control("n1").config().pending.length > 0;

  const mend = cluster.cut(["n2"], ["n1", "n3"]);
  {
    using _ = withoutVotes();
    node.txn().put("a", "").put("f", "").commit().catch(() => {});
    await until("one group has the transaction", isDraining);
  }
  await cluster.sleep(5_000);
  const before = cluster.at("n1").context.replicas.kv(4).replica.commands;
  await changes[name]!(node.admin);
  await cluster.sleep(5_000);
  const { commands } = cluster.at("n1").context.replicas.kv(4).replica;
  expect([commands - before, isPending()]).toEqual([0, true]);

  mend();
  await until("the change is complete", () => !isPending());
  expect(isDraining()).toBe(false);
});

slow.test("the removal of a group waits too", async () => {
  const groups = [{ name: "main" }, { name: "spare", keys: [] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }], groups })));
  await cluster.settled();
  const isPending = (): boolean => cluster.control("n1").config().pending.length > 0;
  {
    using _ = spyOn(MultiGroupTracker.prototype, "hasFrom").mockReturnValue(true);
    await cluster.node("n1").admin.removeGroup("spare");
    await cluster.sleep(5_000);
    expect(isPending()).toBe(true);
  }
  await until("the group is removed", () => !isPending());
});
