/** A node leaves only when no group needs it any more. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { replaceNode } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

slow.test("a group's only acceptor stays a member until its successor knows that it has taken over", async () => {
  const topology = withMeta(parseTopology({
    nodes: [1, 2, 3, 4].map((id) => ({ name: `n${id}` })),
    groups: [
      { name: "main", acceptors: ["n1", "n2", "n3"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "side", acceptors: ["n4"], learners: ["n3"], keys: [{ from: "m" }] },
    ],
  }));
  await using cluster = await Cluster.start(topology, {
    delayMs: (from, to) => from === 4 && to === 3 ? 100 : 1,
  });
  await cluster.settled();
  const epochAt = (node: number) =>
    cluster.running(node).view().groups.find(({ group }) => group === 2)!.epoch;
  const members = () => cluster.control(1).config().nodes.length;
  await cluster.control(1).change(replaceNode("n4", "n3"), false);
  await until("n4 has ended its epoch", () => epochAt(4) > 0);
  const heal = cluster.cut([3], [4]);
  await cluster.sleep(3_000);
  expect([epochAt(3), members()]).toEqual([0, 4]);
  heal();
  await until("n4 is removed", () => members() === 3);
  expect(await cluster.node(3).kv.put("z", "1")).toMatchObject({ ok: true });
});
