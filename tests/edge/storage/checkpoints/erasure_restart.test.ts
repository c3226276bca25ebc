/** An erasure that begins again after a restart, before the node knows every group in its journal. */
import { expect, spyOn } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { ConfigEntries } from "../../../../edge/cluster/store/config_entries.ts";
import { ConfigFile } from "../../../../edge/cluster/store/config_file.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { hurried, kindsWith, pendingAt } from "./erasure_kit.ts";

slow.test("an erasure ends although its first purge has missed a group", async () => {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] }));
  await using cluster = await Cluster.start(topology, { durability: "sync", options: hurried() });
  await cluster.settled();
  await cluster.sleep(1_000);
  const { kv, admin } = cluster.node("n1");
  await kv.put("tenant/a", "PURGED-VALUE");
  await kv.delete("tenant/a");
  await kv.purge({ prefix: "tenant/" });
  {
    // The nodes vote in a new group, and crash before they have saved the configuration.
    using _ = spyOn(ConfigFile.prototype, "save").mockResolvedValue();
    await admin.addGroup("new", { acceptors: ["n1", "n2"] });
    await cluster.sleep(1_000);
    cluster.kill("n1", "n2");
  }
  const learning = Promise.withResolvers<void>();
  const { load } = ConfigEntries.prototype;
  using _ = spyOn(ConfigEntries.prototype, "load").mockImplementation(
    function (this: ConfigEntries, ...args) {
      return learning.promise.then(() => load.apply(this, args));
    },
  );
  await cluster.open("n1");
  const waitsFor = () => pendingAt(cluster, "n1")?.waitsFor;
  await until(
    "n1 has begun to replace its journal",
    () => waitsFor() === "checkpoints of other nodes",
    30_000,
  );
  await cluster.sleep(1_000);
  expect(cluster.control("n1").config().groups).toHaveLength(1);
  learning.resolve();
  await cluster.open("n2");
  await until("the erasure has ended", () => waitsFor() === undefined, 30_000);
  expect(kindsWith(cluster, "PURGED-VALUE", "n1")).toEqual([]);
});
