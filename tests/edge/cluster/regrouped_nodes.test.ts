/** A node that gains or loses a replica still serves its other groups. */
import { expect, spyOn } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Peers } from "../../../services/call/peers/peers.ts";
import { Cluster } from "../../harness/cluster.ts";
import { expectedFailure } from "../../harness/expected_failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";

async function start(): Promise<Cluster> {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  const groups = [
    { name: "near", keys: [{ to: "m" }], acceptors: ["n2"], learners: ["n2"] },
    { name: "far", keys: [{ from: "m" }], acceptors: ["n1"], learners: ["n1", "n2"] },
  ];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), { durability: "sync" });
  await cluster.settled();
  return cluster;
}

slow.test(
  "a restart does not need a dropped replica for a transaction without votes",
  expectedFailure("replay-needs-dropped-replica", /it still waits/, async () => {
    await using cluster = await start();
    {
      using _ = withoutVotes();
      await cluster.node("n2").txn().check("z", null).put("a", "1").put("z", "1").commit();
    }
    expect(await cluster.carillon("n2", ["groups", "set", "far", "--learners", "n1"])).toMatchObject({
      code: 0,
    });
    await until("the change is complete", () => cluster.control("n2").config().pending.length === 0);
    cluster.kill("n1");
    await cluster.restart(["n2"]);
    await cluster.sleep(20_000);
    const { subscriptions } = cluster.running("n2").view();
    expect(subscriptions.some(({ isDraining }) => isDraining), "it still waits").toBe(false);
  }),
);

slow.test(
  "a backup tries again if a replica's node changes its groups while the backup opens",
  expectedFailure("regrouped-node-fails-backup", /has no quorum/, async () => {
    await using cluster = await start();
    const text = "Cannot continue this stream: this node now replicates different groups";
    using _ = spyOn(Peers.prototype, "open").mockRejectedValueOnce(
      new CarillonError("unreachable", text, { retryable: true }),
    );
    await cluster.at("n2").backup({ partial: false });
  }),
);
