/** A purge succeeds without a replica that is cut off, and names it. */
import { expect } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";

slow.test("a purge names the replicas that have not confirmed it", async () => {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  const { kv } = await cluster.client("n1");
  for (const value of ["old", "new"]) await kv.put("k", value);
  const heal = cluster.isolate(["n3"]);
  expect((await kv.purge({ key: "k" })).unconfirmed).toEqual(["n3"]);
  expect(await cluster.carillon("n1", ["kv", "purge", "k"])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("may serve the old values until they catch up: n3"),
  });
  heal();
  await cluster.sleep(5_000);
  expect(await kv.purge({ key: "k" })).not.toHaveProperty("unconfirmed");
});
