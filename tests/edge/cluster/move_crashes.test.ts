/** The driver of a move loses power between two steps, and another node completes the move. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { startMove } from "../../../edge/cluster/changes/keys.ts";
import { Cluster } from "../../harness/cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";

const acceptors = ["n1", "n2", "n3"];
const topology = withMeta(parseTopology({
  nodes: acceptors.map((name) => ({ name })),
  groups: [{ name: "g1", acceptors, keys: [{ from: "", to: "m" }] }, {
    name: "g2",
    acceptors,
    keys: [{ from: "m" }],
  }],
}));

const steps = [
  "move: committed",
  "move: the entries are copied",
  "move: the source has handed over",
  "move: the target owns the keys",
  "move: the configuration names the new owner",
];

for (const step of sample(1, steps)) {
  test(`keys survive the loss of the driver at "${step}"`, async () => {
    await using cluster = await Cluster.start(topology, { durability: "sync", hasPageCache: true });
    await cluster.settled();
    await cluster.node(1).kv.put("a", "kept");
    await cluster.control(1).change(startMove("a", "b", "g2"), false);
    const { node: driver } = await cluster.pauseAt(step);
    cluster.cutPower(driver);
    const other = cluster.ids.find((node) => node !== driver)!;
    // The driver would have finished by then, and no other node has taken over yet.
    await cluster.sleep(50);
    expect(cluster.control(other).config().moves).toHaveLength(1);
    await until("the move has ended", () => cluster.control(other).config().moves!.length === 0);
    expect((await cluster.node(other).kv.get("a"))?.text()).toBe("kept");
    expect(cluster.at(other).stats().replicas.slice(0, 2).map(({ kv }) => kv?.entries)).toEqual([0, 1]);
  });
}

test(
  "a log survives the loss of the driver after the commit",
  reaching(["log move: resumed after its commit"], async () => {
    await using cluster = await Cluster.start(topology, { durability: "sync", hasPageCache: true });
    await cluster.settled();
    await cluster.node(1).log("audit").create({ group: "g1" });
    await cluster.node(1).log("audit").append("first");
    await cluster.control(1).moveLogs({ name: "audit" }, undefined, "g2", false);
    const { node: driver } = await cluster.pauseAt("log move: committed");
    cluster.cutPower(driver);
    const other = cluster.ids.find((node) => node !== driver)!;
    await until("the move has ended", () => cluster.control(other).config().pending.length === 0);
    const log = cluster.node(other).log("audit");
    await log.append("second");
    expect(await log.info()).toMatchObject({ group: "g2", first: 0, next: 2 });
  }),
);
