/** `recover` while nodes disagree about which of them are up. */
import { expect, test } from "bun:test";
import { Cluster } from "../../harness/cluster.ts";
import { nodesOf, regionalTopology } from "../../harness/virtual_regions.ts";

test("recover neither advises nor accepts the loss of a node that only the others of its group cannot reach", async () => {
  await using cluster = await Cluster.start(regionalTopology(3));
  await cluster.settled();
  const [survivor, cut, dead] = nodesOf(1);
  cluster.kill(dead!);
  cluster.cut([survivor!], [cut!]);
  await cluster.sleep(4_000);
  const { stderr } = await cluster.carillon(1, ["recover"]);
  expect(stderr).not.toContain("--lose");
  expect(stderr).toMatch(/Cannot recover yet: n[45] is reachable/);
  const forced = await cluster.carillon(1, ["recover", "--lose", "n5,n6"]);
  expect([forced.stderr, cluster.control(survivor!).earlierSteps().forced]).toEqual([stderr, []]);

  cluster.kill(cut!);
  await cluster.sleep(4_000);
  expect((await cluster.carillon(1, ["recover"])).stderr).toContain("recover --lose n5,n6");
});
