/** `recover` while nodes disagree about which of them are up. */
import { expect } from "bun:test";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { nodesOf, regionalTopology } from "../../harness/virtual_regions.ts";

const [survivor, cut, dead] = nodesOf(1);

async function partition(cluster: Cluster): Promise<void> {
  await cluster.settled();
  cluster.kill(dead!);
  cluster.cut([survivor!], [cut!]);
  await cluster.sleep(4_000);
}

slow.test("recover neither advises nor accepts the loss of a node that only the others of its group cannot reach", async () => {
  await using cluster = await Cluster.start(regionalTopology(3));
  await partition(cluster);
  const { stderr } = await cluster.carillon(1, ["recover"]);
  expect(stderr).not.toContain("--lose");
  expect(stderr).toMatch(/Cannot recover yet: n[45] is reachable/);
  const forced = await cluster.carillon(1, ["recover", "--lose", "n5,n6"]);
  expect([forced.stderr, cluster.control(survivor!).recovery.earlierSteps().forced]).toEqual([stderr, []]);

  cluster.kill(cut!);
  await cluster.sleep(4_000);
  expect((await cluster.carillon(1, ["recover"])).stderr).toContain("recover --lose n5,n6");
});

slow.test("recover at the survivor refuses to lose a node that the rest of the cluster reaches", async () => {
  await using cluster = await Cluster.start(regionalTopology(3));
  await partition(cluster);
  for (const lose of [[], ["--lose", "n5,n6"]]) {
    const { stderr } = await cluster.carillon(survivor!, ["recover", ...lose]);
    expect(stderr).toContain("Cannot recover yet: n5 is running and connected to n1");
  }
  expect(cluster.control(survivor!).recovery.earlierSteps().forced).toEqual([]);

  cluster.isolate([cut!]);
  expect((await cluster.carillon(survivor!, ["recover"])).stderr).toContain("recover --lose n5,n6");
});

slow.test("recover does not take a running node's failure to respond for a lost connection", async () => {
  await using cluster = await Cluster.start(regionalTopology(3));
  await partition(cluster);
  const recovering = cluster.carillon(survivor!, ["recover"]);
  await cluster.sleep(500);
  cluster.kill(cut!);
  expect((await recovering).stderr).toContain("Cannot recover yet: n5 was running a moment ago");
  expect((await cluster.carillon(survivor!, ["recover"])).stderr).toContain("recover --lose n5,n6");
});

slow.test("recover does not advise the loss of a node that connects while it waits for another", async () => {
  await using cluster = await Cluster.start(regionalTopology(1), {
    durability: "sync",
    segmentBytes: 1 << 18,
  });
  await cluster.settled();
  // It neither responds nor refuses the connection, so the command waits for it.
  cluster.pause("n3");
  await cluster.stop("n2");
  await cluster.sleep(6_000);
  const recovering = cluster.carillon("n1", ["recover"]);
  await cluster.sleep(300);
  await cluster.open("n2");
  const { stderr } = await recovering;
  expect(stderr).not.toContain("--lose");
  expect(stderr).toContain("Diagnosis: lost-minority");
});
