/** A group changes its acceptors while one that keeps its vote is down. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

const named = (ids: readonly number[]): string[] => ids.map((id) => `n${id}`);

slow.test.each([
  ["replaces one of two dead acceptors", [4, 5], [1, 2, 3, 6, 5], true],
  ["replaces a healthy acceptor beside a dead one", [5], [1, 2, 3, 6, 5], true],
  ["does not give up its last spare vote", [5], [1, 2, 3, 5], false],
  ["waits for a node that gains a vote", [5, 6], [1, 2, 3, 4, 6], false],
])("a group %s", async (_, down, wanted, takesEffect) => {
  const nodes = named([1, 2, 3, 4, 5, 6]).map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: named([1, 2, 3, 4, 5]), keys: [{}] }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
  });
  await cluster.settled();
  await cluster.sleep(1_000);
  cluster.kill(...down);
  await cluster.sleep(2_000);
  await cluster.node(1).admin.setGroup("main", { acceptors: named(wanted) });
  await cluster.sleep(2_000);
  expect(cluster.running(1).view().groups[0]!.epoch).toBe(takesEffect ? 1 : 0);
  if (!takesEffect) return;
  // The node votes as soon as it returns, so the group again survives two failures.
  await cluster.node(1).kv.put("a", "1");
  cluster.kill(2, 3);
  await cluster.open(5);
  await cluster.sleep(4_000);
  await cluster.node(5).kv.put("b", "2");
  expect((await cluster.node(5).kv.get("a"))?.text()).toBe("1");
});
