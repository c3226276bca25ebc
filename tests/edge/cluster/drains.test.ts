/** A drained node hands its groups over. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { reaching } from "../../harness/marks.ts";
import { until } from "../../harness/until.ts";

test(
  "a drained node hands a group back to its previous coordinator, once that is undrained",
  reaching(["election: a drain ends a cooldown"], async () => {
    await using cluster = await Cluster.start(
      withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })),
    );
    await cluster.settled();
    const { admin } = cluster.node("n1");
    const group = () => cluster.running("n1").view().groups[0]!;
    const coordinates = (node: number) => until(`n${node} coordinates`, () => group().coordinator === node);
    await coordinates(1);
    cluster.running("n1").orderer.handover(group().group, 2);
    await coordinates(2);

    for (const name of ["n1", "n2"]) await admin.drainNode(name);
    await cluster.sleep(1_000);
    const { promised } = group();
    await cluster.sleep(1_000);
    expect(group().promised).toBe(promised);

    const other = 3 - group().coordinator;
    await admin.undrainNode(`n${other}`);
    expect(await cluster.time(() => coordinates(other))).toBeLessThan(2_000);
  }),
);
