/** Calls that name several logs, at a node that has no catalog because that is still in the first group. */
import { expect, spyOn, test } from "bun:test";
import { CatalogMove } from "../../../services/log/catalog_move.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { regionalTopology } from "../../harness/virtual_regions.ts";

slow.test("transactions and appends at a node without the first group succeed before the catalog has moved", async () => {
  const moves = new Set<CatalogMove>();
  using held = spyOn(CatalogMove.prototype, "start").mockImplementation(function (this: CatalogMove) {
    moves.add(this);
  });
  await using cluster = await Cluster.start(regionalTopology(2), { delayMs: () => 1 });
  await cluster.sleep(2_000);
  await cluster.at(1).log("l").create();
  const far = cluster.at(4);
  const calls = Promise.allSettled([far.txn().append("l", "a").commit(), far.append(["l"], ["b"])]);
  await cluster.sleep(200);
  held.mockRestore();
  for (const move of moves) move.start();
  expect((await calls).map(({ status }) => status)).toEqual(["fulfilled", "fulfilled"]);
});

test("in a cluster with one group, a node without a replica forwards them", async () => {
  const topology = regionalTopology(2);
  await using cluster = await Cluster.start({ ...topology, groups: topology.groups.slice(0, 1) }, {
    delayMs: () => 1,
  });
  await cluster.sleep(2_000);
  const far = cluster.at(4);
  await far.log("l").create();
  expect(await far.txn().append("l", "a").commit()).toMatchObject({ results: [{ offset: 0 }] });
  expect(await far.append(["l"], ["b"])).toMatchObject([{ first: 1 }]);
  expect(await far.append(["none"], ["b"]).catch((error) => error)).toMatchObject({ code: "not-found" });
});
