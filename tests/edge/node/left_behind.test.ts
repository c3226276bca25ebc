/** A node whose disk is full, and which its groups have left behind, passes on the calls that need no space. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Entry } from "../../../services/api.ts";
import { Cluster } from "../../harness/cluster.ts";

test("transactions read and delete through other nodes, but nothing is stored", async () => {
  const acceptors = ["n1", "n2", "n3"];
  const topology = withMeta(parseTopology({
    nodes: acceptors.map((name) => ({ name })),
    groups: [
      { name: "low", acceptors, keys: [{ from: "", to: "m" }] },
      { name: "high", acceptors, keys: [{ from: "m", to: null }] },
    ],
  }));
  await using cluster = await Cluster.start(topology, { segmentBytes: 256 << 10 });
  await cluster.sleep(4_000);
  const { disks, orderer } = cluster.running(3);
  orderer.full = true;
  disks.setFull(true);
  await cluster.at(1).kv.put("filler", new Uint8Array(200 << 10));
  await cluster.sleep(1_000);
  expect([orderer.isLeftBehind(1), orderer.isLeftBehind(2)]).toEqual([true, true]);
  await cluster.at(1).txn().put("a", "1").put("z", "2").commit();

  const node = cluster.at(3);
  const read = await node.txn().get("a").get("z").commit();
  expect(read.ok && read.results.map((result) => (result as { entry: Entry }).entry.text())).toEqual([
    "1",
    "2",
  ]);
  await expect(node.txn().delete("a").put("z", "3").commit()).rejects.toMatchObject({
    code: "disk-full",
    outcome: "none",
  });
  await expect(node.multicast(["low", "high"], "message")).rejects.toMatchObject({ code: "disk-full" });
  expect(await node.txn().checkValue("a", "1").delete("b").commit()).toMatchObject({ ok: true });
  expect(await node.txn().checkValue("a", "1").delete("a").delete("z").commit()).toMatchObject({
    ok: true,
    results: [{ existed: true }, { existed: true }],
  });
  expect(await cluster.at(1).kv.getMany(["a", "z"])).toEqual([null, null]);
});
