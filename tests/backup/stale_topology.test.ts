/** A backup at a node that has yet to learn of a new group, to which keys have moved. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { ConfigStore } from "../../edge/cluster/config_store.ts";
import { withMeta } from "../../edge/cluster/document.ts";
import { catalogMoved } from "../harness/catalog.ts";
import { Cluster } from "../harness/cluster.ts";
import { until } from "../harness/until.ts";

async function stale() {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "old", acceptors: ["n3"], keys: [{ from: "" }] }, {
    name: "other",
    acceptors: ["n3"],
  }];
  const topology = withMeta(parseTopology({ nodes, groups }));
  const meta = { ...topology.meta!, acceptors: [1, 2, 3], q1: 2, q2: 2 };
  const cluster = await Cluster.start({ ...topology, meta }, { durability: "sync" });
  await cluster.settled();
  await catalogMoved(cluster.at("n3"));
  const { kv, admin } = cluster.node("n1");
  for (const key of ["a", "z"]) await kv.put(key, key);
  await cluster.sleep(1_000);
  {
    // Its watch of the configuration is late.
    using _ = spyOn(ConfigStore.prototype, "start").mockReturnValue();
    await cluster.restart(["n3"]);
  }
  await cluster.ready();
  await cluster.sleep(1_000);
  await admin.addGroup("new", { acceptors: ["n1"], learners: ["n1", "n2"] });
  await admin.moveKeys("new", { from: "m" });
  await until(
    "n3 has handed the keys over",
    () => cluster.at("n3").context.replicas.kv(1).machine.moves.moving.length > 0,
  );
  await until("the new group has them", () => cluster.control("n1").config().groups[2]!.keys.length > 0);
  expect(cluster.control("n3").config().groups).toHaveLength(2);
  return cluster;
}

test("a whole backup has the keys of that group", async () => {
  await using cluster = await stale();
  const backup = await cluster.at("n3").backup({});
  const keys = (await Array.fromAsync(backup.entries())).flat().map(({ key }) => key);
  backup.close();
  expect([keys.sort(), backup.missing]).toEqual([["a", "z"], undefined]);
});

test("without the configuration group, a partial one lists them as missing", async () => {
  await using cluster = await stale();
  cluster.kill("n1", "n2");
  const backup = await cluster.at("n3").backup({ partial: true });
  backup.close();
  expect(backup.missing?.keys).toEqual([{ group: "old", start: { key: "m" } }]);
});
