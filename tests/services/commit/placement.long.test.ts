/** Transactions at a node that loses and regains the replica of one of their groups. Whole nodes in virtual time. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { setGroup } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";

const topology = withMeta(parseTopology({
  nodes: [{ name: "n1" }, { name: "n2" }],
  groups: [
    { name: "fra", acceptors: ["n1"], keys: [{ to: "i" }] },
    { name: "iad", acceptors: ["n2"], keys: [{ from: "i" }] },
  ],
}));

test("a transaction follows a change of placement, and is applied once", async () => {
  await using cluster = await Cluster.start(topology, { delayMs: () => 5 });
  const node = cluster.at(1);
  await node.kv.put("fra/check", "x");
  let isChanging = true;
  const transact = async (keys: readonly string[], pauseMs: number): Promise<void> => {
    let commits = 0;
    for (; isChanging; commits++) {
      const txn = keys.reduce((txn, key) => txn.sum(key, 1), node.txn());
      if (keys.length > 1) txn.checkValue("fra/check", "x");
      expect(await txn.commit()).toMatchObject({ ok: true });
      await cluster.sleep(pauseMs);
    }
    for (const key of keys) expect((await node.kv.get(key))!.json()).toBe(commits);
  };
  const clients = [1, 2, 3].map((n) => transact([`fra/${n}`, `iad/${n}`], n));
  const change = async (): Promise<void> => {
    for (const learners of [["n2"], ["n1", "n2"], ["n2"], ["n1", "n2"]]) {
      await cluster.control(2).change(setGroup("iad", { learners }), false);
      while (node.replicas.some(({ home }) => home === 2) !== learners.includes("n1")) {
        await cluster.sleep(10);
      }
      await cluster.sleep(600);
    }
    isChanging = false;
  };
  await Promise.all([...clients, transact(["iad/alone"], 1), change()]);
});
