/** Keys move to a new group and back, while one node's replica of the configuration is stalled. */
import { expect } from "bun:test";
import { hasGroup, metaId, parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import type { Kv } from "../../services/api.ts";
import { Cluster } from "../harness/cluster.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";
import { allowSlowReplicas } from "../world/slow_replicas.ts";

/** Each returns what it finds about the key `k`, which was "old" at the position and became "new" in the other group. */
const lookbacks: Record<string, (kv: Kv, position: string) => Promise<string | undefined>> = {
  async "a watch"(kv, after) {
    for await (const change of kv.watch({}, { after })) if (change.kind === "put") return change.entry.text();
  },
  "a get": async (kv, at) => (await kv.get("k", { at }))?.text(),
  "a scan": async (kv, at) => (await Array.fromAsync(kv.list({ at })))[0]?.text(),
};

for (const [name, lookBack] of Object.entries(lookbacks)) {
  slow.test(`${name} waits for a former owner that its node has yet to learn of, and does not take it for removed`, async () => {
    await using cluster = await Cluster.start(
      withMeta(parseTopology({
        nodes: ["n1", "n2", "n3", "n4"].map((name) => ({ name })),
        groups: [{ name: "main", acceptors: ["n1", "n2", "n3"], learners: ["n1", "n4"], keys: [{}] }],
      })),
      { delayMs: () => 1 },
    );
    await cluster.settled();
    const { admin, kv } = cluster.node("n1");
    const move = async (group: string): Promise<void> => {
      await admin.moveKeys(group, { prefix: "k" });
      await until("the keys have moved", async () => (await admin.config()).moves?.length === 0);
    };
    const { position } = await cluster.node("n1").txn().put("k", "old").commit();
    const machine = cluster.machine("n4");
    using cleanup = new DisposableStack();
    cleanup.defer(allowSlowReplicas(machine.loop));
    machine.stalledGroups.push(metaId);
    await admin.addGroup("other", { acceptors: ["n1"], learners: ["n1"] });
    await move("other");
    await kv.put("k", "new");
    await move("main");
    expect(hasGroup(cluster.node("n4").components.topology, 2)).toBe(false);

    const found = lookBack(cluster.node("n4").kv, position).catch((error: Error) => error.message);
    await cluster.sleep(1_000);
    machine.stalledGroups.pop();
    expect(await found).toBe(name === "a watch" ? "new" : "old");
  });
}
