/** A restart after a group's removal must not need that group. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";

test(
  "a node restarts after the removal of a group that took part in a transaction without votes",
  reaching(["group removal: a node has checkpointed the other groups"], async () => {
    const groups = [
      { name: "main", keys: [{ from: "", to: "m" }] },
      { name: "spare", keys: [{ from: "m", to: null }] },
    ];
    await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }], groups })), {
      durability: "sync",
      hasPageCache: true,
    });
    await cluster.settled();
    const node = cluster.node("n1");
    const completed = () =>
      until("the change is complete", () => cluster.control("n1").config().pending.length === 0);
    {
      using _ = withoutVotes();
      await node.txn().check("z", null).put("a", "1").put("z", "1").commit();
    }
    await node.admin.moveKeys("main", { from: "m" });
    await completed();
    await node.admin.removeGroup("spare");
    await completed();

    await cluster.restart(["n1"]);
    for (const key of ["a", "z"]) expect((await cluster.node("n1").kv.get(key))?.text()).toBe("1");
  }),
);
