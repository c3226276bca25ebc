/** Replicas that need a checkpoint while the configuration names no peer that could have one. The node must not stop. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { setGroup } from "../../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { removeGroup } from "../../../../edge/cluster/changes/removal.ts";
import { Cluster, wipe } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";

async function start(learners: string[]): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
    groups: [{ name: "main", keys: [{ from: "" }] }, { name: "side", acceptors: ["n1"], learners, keys: [] }],
  }));
  const cluster = await Cluster.start(topology, { durability: "sync" });
  await cluster.settled();
  return cluster;
}

const sideAt = (cluster: Cluster, node: number) =>
  cluster.at(node).replicas.find(({ name }) => name === "side");

test(
  "a replica that the node has given up is not restored, before or after its group is removed",
  reaching(["checkpoint transfer: the replica has been given up"], async () => {
    await using cluster = await start(["n1", "n2"]);
    const { topology } = cluster.running(2).orderer;
    const replica = sideAt(cluster, 2)!;
    await cluster.control(1).change(setGroup("side", { learners: ["n1"] }), false);
    await until("n2 is no learner", () => !topology.groups[1]!.learners.includes(2));
    expect(sideAt(cluster, 2)).toBe(replica);
    replica.lose();
    await until("n2 has dropped the replica", () => sideAt(cluster, 2) === undefined);
    await cluster.control(1).change(removeGroup("side"), false);
    await until("the group is removed", () => topology.groups.length === 1);
    replica.lose();
    expect(await cluster.node(2).kv.put("a", "1")).toMatchObject({ ok: true });
    expect(cluster.notices.filter((notice) => notice.includes("checkpoint"))).toEqual([]);
  }),
);

slow.test(
  "a wiped node whose file names no other replica waits for a checkpoint",
  reaching(["checkpoint transfer: a wiped node knows no other replica"], async () => {
    await using cluster = await start(["n1"]);
    const all = [...cluster.names];
    await cluster.control(1).change(setGroup("side", { acceptors: all, learners: all }), false);
    await until(
      "all nodes vote",
      () =>
        cluster.ids.every((id) =>
          cluster.running(id).view().groups.some(({ epoch, isUnsettled }) => epoch > 0 && !isUnsettled)
        ),
    );
    await cluster.node(2).multicast(["side"], "a");
    const heal = cluster.isolate([1]);
    await cluster.restart([1], wipe);
    const waiting = cluster.pauseAt("checkpoint transfer: a wiped node knows no other replica");
    sideAt(cluster, 1)!.lose();
    (await waiting).resume();
    heal();
    await cluster.node(2).components.checkpoints.makeAll();
    await until("n1 has a checkpoint", () => sideAt(cluster, 1)?.isLost === false);
  }),
);
