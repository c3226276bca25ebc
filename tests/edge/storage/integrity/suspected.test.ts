/** A node that has rolled back one group withholds its other replicas until their state has been compared. */
import { expect, spyOn } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { Integrity } from "../../../../edge/storage/integrity/integrity.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { slow } from "../../../harness/slow.ts";

interface Suspecting extends AsyncDisposable {
  readonly cluster: Cluster;
  /** As if n1 had rolled back another group. */
  suspect(): void;
  isWithheld(): boolean;
}

/** Only n1 votes, so the group keeps its quorum without the other replicas. `unchecked` have no state checks. */
async function start(learners: readonly string[], unchecked: readonly string[] = []): Promise<Suspecting> {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: ["n1"], learners, keys: [{}] }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })), {
    durability: "sync",
    options: (name) => unchecked.includes(name) ? { checkpoints: { stateCheckMs: 0 } } : {},
  });
  await cluster.settled();
  await cluster.node("n1").kv.put("key", "value");
  const health = spyOn(Integrity.prototype, "health");
  cluster.node("n1").components.checkpoints.states();
  const integrity = health.mock.contexts[0] as Integrity;
  health.mockRestore();
  return {
    cluster,
    suspect: () => integrity.onDiverged(99),
    isWithheld: () => cluster.at("n1").replicas.find(({ name }) => name === "main")!.withheld !== null,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

slow.test("a suspected replica is withheld for as long as no peer can confirm it", async () => {
  await using test = await start(["n1", "n2"]);
  const heal = test.cluster.partition(["n2"]);
  test.suspect();
  await test.cluster.sleep(12_000);
  expect(test.isWithheld()).toBe(true);
  heal();
  await test.cluster.sleep(3_000);
  expect(test.isWithheld()).toBe(false);
});

slow.test("a suspected replica stays withheld after a restart, until it is confirmed", async () => {
  await using test = await start(["n1", "n2"]);
  const { cluster } = test;
  const restart = async (): Promise<void> => {
    await cluster.sleep(100);
    cluster.kill("n1");
    await cluster.open("n1");
  };
  cluster.kill("n2");
  test.suspect();
  await restart();
  await cluster.sleep(3_000);
  expect(test.isWithheld()).toBe(true);
  await cluster.open("n2");
  await cluster.sleep(3_000);
  expect(test.isWithheld()).toBe(false);
  cluster.kill("n2");
  await restart();
  expect(test.isWithheld()).toBe(false);
});

slow.test("a majority confirms a suspected replica, without waiting for a silent peer", async () => {
  await using test = await start(["n1", "n2", "n3"]);
  test.cluster.pause("n2");
  test.suspect();
  expect(test.isWithheld()).toBe(true);
  await test.cluster.sleep(100);
  expect(test.isWithheld()).toBe(false);
});

for (const learners of [["n1", "n3"], ["n1"]]) {
  slow.test(`the check of a suspected replica follows a change of the replicas to ${learners}`, async () => {
    await using test = await start(["n1", "n2"]);
    // n2 stays reachable, and does not respond, like a node that has dropped its replica.
    const notes = spyOn(Integrity.prototype, "onNote").mockImplementation(() => {});
    try {
      test.suspect();
      await test.cluster.sleep(500);
    } finally {
      notes.mockRestore();
    }
    test.cluster.pause("n2");
    await test.cluster.node("n3").admin.setGroup("main", { learners });
    await test.cluster.sleep(3_000);
    expect(test.isWithheld()).toBe(false);
  });
}

slow.test("a suspected replica does not wait for peers whose checks are disabled", async () => {
  await using test = await start(["n1", "n2"], ["n2"]);
  test.suspect();
  await test.cluster.sleep(500);
  expect(test.isWithheld()).toBe(false);
});
