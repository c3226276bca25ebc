/** In a cluster with one group, a node without a replica has no catalog of logs. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { inventoryOf } from "../../../services/dispatch/inventory/inventory.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

slow.test("it reports usage and queues as a replica does, and names no hidden log", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({
    nodes: [{ name: "a" }, { name: "b" }],
    groups: [{ name: "main", acceptors: ["a"], learners: ["a"], keys: [{ from: "" }] }],
  })));
  await cluster.settled();
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  expect(await b.usage("t/")).toMatchObject({ keys: 0, logs: 0 });
  await a.kv.put("t/1/key", "value");
  for (const name of ["t/1/a", "t/2/a", "t/2/b", "t/2/c", "t/3/a"]) {
    await a.log(name).create({ consumers: ["c"] });
  }
  expect(await b.usage("t/1/")).toEqual({ ...await a.usage("t/1/"), keys: 1, logs: 1 });
  expect(await b.largest("t/*/", { by: "logs", limit: 1 })).toMatchObject({
    prefixes: [{ prefix: "t/2/", logs: 3 }],
  });
  expect((await b.queues({ prefix: "t/2/" })).consumers).toHaveLength(3);

  const tenant = inventoryOf(cluster.at("b").context, {
    reads: (log) => !log.startsWith("t/2/"),
    covers: () => false,
  });
  const first = await tenant.queues({ limit: 2 });
  expect(first).toMatchObject({ consumers: [{ log: "t/1/a" }], cursor: "t/1/a" });
  expect(await tenant.queues({ limit: 2, cursor: first.cursor! })).toMatchObject({
    consumers: [{ log: "t/3/a" }],
  });
  expect(await tenant.usage("t/1/")).toMatchObject({ keys: 1, omitsLogs: true });
});
