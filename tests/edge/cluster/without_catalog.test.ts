/** Changes that depend on the list of logs, at a node without the group that holds this list. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";

/** The list stays in the first group for the first moments, or for good if n2 has no replica at all. */
const cases = [["in a new cluster", "n2"], ["at a node without replicas", "n1"]] as const;

for (const [where, second] of cases) {
  test(`logs follow the keys with their prefix ${where}`, async () => {
    const topology = withMeta(parseTopology({
      nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
      groups: [
        {
          name: "first",
          acceptors: ["n3", "n1", "n2"],
          learners: ["n3", "n1"],
          keys: [{ from: "", to: "m" }],
        },
        { name: "second", acceptors: [second], learners: [second], keys: [{ from: "m", to: null }] },
      ],
    }));
    await using cluster = await Cluster.start(topology, { delayMs: () => 5 });
    await cluster.node(1).log("a/events").create();
    expect(await cluster.node(2).admin.moveKeys("second", { prefix: "a/" }))
      .toMatchObject({ moves: [{ from: "a/" }], logMoves: [{ prefix: "a/" }] });
  });
}
