/** Neither a node nor the command takes a partition for a loss, if any report shows the difference. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Peers } from "../../../services/call/peers/peers.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

const three = ["n1", "n2", "n3"];
const majority = ["n2", "n3"];
const refused = { code: "bad-request", outcome: "none", facts: { because: { kind: "still-connected" } } };

/** n4 has no role in `main`. */
async function start(
  more: { name: string; acceptors: string[]; learners: string[] }[] = [],
  token?: string,
): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: [...three, "n4"].map((name) => ({ name })),
    groups: [{ name: "main", acceptors: ["n2", "n3", "n1"], learners: three, keys: [{}] }, ...more],
  }));
  const options = () => token === undefined ? {} : { token };
  const cluster = await Cluster.start(topology, {
    delayMs: () => 2,
    durability: "sync",
    segmentBytes: 1 << 18,
    options,
  });
  await cluster.settled();
  await cluster.node(1).kv.put("x", "old");
  await cluster.sleep(1_000);
  return cluster;
}

const outcomeOf = (call: Promise<unknown>): Promise<unknown> => call.catch((error) => error);

/** Peers fail the first `count` requests for a report. */
function failingReports(count: number): Disposable {
  const { call } = Peers.prototype;
  return spyOn(Peers.prototype, "call").mockImplementation(
    function (this: Peers, ...given: Parameters<typeof call>) {
      const fails = given[0].name === "recovery.report" && count-- > 0;
      return fails ? Promise.reject(new CarillonError("timeout", "Cannot ask")) : call.apply(this, given);
    } as typeof call,
  );
}

slow.test(
  "a node forces no group while a peer reaches the lost nodes",
  reaching(["recovery: a report shows that a node is not lost"], async () => {
    await using cluster = await start();
    const heal = cluster.cut([1], majority);
    await cluster.sleep(4_000);
    await cluster.node(2).kv.put("x", "new");
    for (const { admin } of [cluster.node(1), await cluster.client(1)]) {
      expect(await outcomeOf(admin.forceRecovery(majority))).toMatchObject(refused);
      expect(await outcomeOf(admin.finishRecovery(majority))).toMatchObject(refused);
      expect((await admin.recoveryStatus()).diagnosis).toMatchObject({ kind: "partition", nodes: ["n1"] });
    }
    heal();
    await cluster.sleep(4_000);
    expect((await cluster.node(1).kv.get("x"))?.text()).toBe("new");
  }),
);

slow.test("that also holds if the peer does not respond at first", async () => {
  await using cluster = await start([], "a-root-token-of-sufficient-length");
  cluster.cut([1], majority);
  await cluster.sleep(4_000);
  using _spy = failingReports(2);
  expect(await outcomeOf(cluster.node(1).admin.forceRecovery(majority))).toMatchObject(refused);
});

slow.test("a peer dials the lost nodes if it knows of them only through the node that asks", async () => {
  await using cluster = await start();
  cluster.cut([1], majority);
  await cluster.sleep(4_000);
  const isMisled = (): boolean =>
    cluster.running(4).view().peers.filter(({ suspected }) => suspected).length === 2;
  await until("n4 believes n1", isMisled);
  expect(await outcomeOf(cluster.node(1).admin.finishRecovery(majority))).toMatchObject(refused);
});

test("a peer that gives no report cannot prevent a recovery", async () => {
  await using cluster = await start();
  cluster.kill(...majority);
  await cluster.sleep(4_000);
  using _spy = failingReports(Infinity);
  expect((await cluster.node(1).admin.forceRecovery(majority)).groups).toContain("main");
});

slow.test("a node neither gives up a group nor removes a node that its peers reach", async () => {
  await using cluster = await start([{ name: "far", acceptors: ["n4"], learners: ["n4"] }]);
  const { admin } = cluster.node(1);
  for (const [lost, giveUp] of [["n4", ["far"]], ["n3", undefined]] as const) {
    const heal = cluster.cut([1], [lost]);
    await cluster.sleep(4_000);
    await cluster.running(1).survey();
    expect(await outcomeOf(admin.finishRecovery([lost], { giveUp }))).toMatchObject(refused);
    heal();
  }
});

slow.test("recover at a node that is cut off neither proposes nor accepts the loss of a serving majority", async () => {
  await using cluster = await start();
  cluster.isolate([1]);
  await cluster.sleep(4_000);
  for (const flags of [[], ["--lose", "n2,n3,n4", "--force"]]) {
    const { stderr } = await cluster.carillon(1, ["recover", ...flags]);
    expect(stderr).toContain("group main has a quorum there");
    expect(stderr).not.toContain("--lose");
  }
  expect(cluster.control(1).recovery.earlierSteps().forced).toEqual([]);
});

slow.test("an interrupted recovery is finished although the lost nodes serve again", async () => {
  await using cluster = await start();
  cluster.kill(...majority);
  await cluster.sleep(4_000);
  await cluster.node(1).admin.forceRecovery(majority);
  cluster.partition(majority);
  await cluster.open(...majority);
  await cluster.ready(...majority);
  expect(await cluster.carillon(1, ["recover", "--lose", "n2,n3"])).toMatchObject({ code: 0 });
  expect(cluster.control(1).config().nodes.map(({ name }) => name)).toEqual(["n1", "n4"]);
});

slow.test("after a force in a partition, both sides are told of the other, and neither choice is advised", async () => {
  await using cluster = await start();
  cluster.isolate([1]);
  await cluster.sleep(4_000);
  await cluster.node(1).admin.forceRecovery([...majority, "n4"]);
  await cluster.node(2).kv.put("x", "new");
  for (const node of [1, 2]) {
    const { stderr } = await cluster.carillon(node, ["recover"]);
    expect(stderr).toMatch(
      /contested-recovery: .* at n1, but n2 is serving too.*--abandon.*Only to .*--lose n2,n3,n4/,
    );
    expect(stderr).not.toMatch(/try: .*--(lose|abandon)|nothing is lost/);
  }
  expect((await cluster.carillon(2, ["doctor"])).stdout).toStartWith("✗\toutage\tan unfinished recovery");
});

slow.test("a broken link is a partition, even if it stops no group", async () => {
  await using cluster = await start();
  cluster.cut([1], [3]);
  await cluster.sleep(4_000);
  expect((await cluster.carillon(1, ["recover"])).stderr).toContain("partitioned: n1 cannot reach n3");
});

slow.test("a group that has never begun is not said to have data at risk", async () => {
  await using cluster = await start();
  cluster.isolate([4]);
  await cluster.node(1).admin.addGroup("side", { acceptors: ["n4"], learners: ["n4"] });
  cluster.kill(4);
  await cluster.sleep(4_000);
  const { stderr } = await cluster.carillon(1, ["recover"]);
  expect(stderr).toContain("Group side has yet to begin");
  expect(stderr).not.toContain("Data is at risk");
});
