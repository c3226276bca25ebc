/** A replica that gets heartbeats but no entries knows its lag, and other replicas serve its calls meanwhile. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { addressOf, VirtualCluster } from "../../harness/virtual_cluster.ts";

test("calls avoid lagging replicas, however near they are, until these have caught up", async () => {
  // n2 and n3 are far replicas of n1's group. n4 is beside them, and has none.
  const topology = withMeta(parseTopology({
    nodes: [1, 2, 3, 4].map((id) => ({
      name: `n${id}`,
      region: id === 1 ? "fra" : "sin",
      link: addressOf(id),
    })),
    groups: [{
      name: "fra",
      acceptors: ["n1"],
      learners: ["n1", "n2", "n3"],
      keys: [{ from: "", to: null }],
    }],
  }));
  const cluster = await VirtualCluster.start(topology, (from, to) => from === 1 || to === 1 ? 40 : 1);
  const behind = () => cluster.node(2).view().groups[0]!.behind!;
  const link = cluster.node(1).link!;
  const send = link.send.bind(link);
  await cluster.run(async () => {
    await cluster.sleep(4_000);
    await cluster.at(1).log("l").create();
    await cluster.at(2).kv.put("k", "old");
    link.send = ({ to, message }) =>
      "group" in message && message.group === 1 ? undefined : send({ to, message });
    await cluster.at(1).kv.put("k", "new");
    await cluster.at(1).log("l").append("record");
    await cluster.sleep(3_000);
    expect([behind().entries, Math.round(behind().ms / 1_000)]).toEqual([2, 3]);

    expect((await cluster.at(2).kv.get("k", { consistency: "local" }))!.text()).toBe("old");
    for (const node of [cluster.at(2), cluster.at(4)]) {
      expect((await node.kv.get("k"))!.text()).toBe("new");
      expect((await node.kv.scan({ prefix: "k" })).entries.map((entry) => entry.text())).toEqual(["new"]);
      expect(await node.kv.count({ prefix: "k" })).toMatchObject({ count: 1 });
      expect((await node.log("l").read()).records).toHaveLength(1);
      expect(await node.logs()).toMatchObject([{ name: "l" }]);
      expect(await node.txn().get("k").put("a", "1").commit()).toMatchObject({ ok: true });
      expect(await node.kv.put("b", "1")).toMatchObject({ ok: true });
    }

    link.send = send;
    await cluster.sleep(10_000);
    expect([behind(), cluster.node(2).orderer.laggingGroups()!.size]).toEqual([{ entries: 0, ms: 0 }, 0]);
  });
});
